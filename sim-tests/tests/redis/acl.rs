//! Users that `ACL SETUSER` makes.

use super::counts::on;
use super::*;

/// Checks the first word of the reply to each command. That of any success is `OK`.
async fn check(redis: &mut Connection, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let reply = ask(redis, line).await;
        let word = match &reply {
            Reply::Error(text) => text.split(' ').next(),
            _ => Some("OK"),
        };
        assert_eq!(word, Some(*expected), "{line}: {reply:?}");
    }
}

#[simulated::test]
async fn rules_hold_on_every_server_and_in_transactions_scripts_and_the_rust_client() {
    on(2, |cluster| async move {
        let (mut admin, mut app) = (proxy(1).await, proxy(2).await);
        check(
            &mut admin,
            &[(
                "acl setuser app on >first ~* &n* +@all -@dangerous -append",
                "OK",
            )],
        )
        .await;
        sleep(Duration::from_secs(1)).await;
        check(
            &mut app,
            &[
                ("auth second", "ERR"),
                ("auth app second", "WRONGPASS"),
                ("auth app first", "OK"),
                ("set a 1", "OK"),
                ("flushall", "NOPERM"),
                ("publish news m", "OK"),
                ("publish other m", "NOPERM"),
                ("acl setuser app +@all", "NOPERM"),
                ("eval return(redis.call('append','a','b')) 1 a", "NOPERM"),
                ("multi", "OK"),
                ("flushdb", "NOPERM"),
                ("exec", "EXECABORT"),
            ],
        )
        .await;
        let native = kv_client::Client::builder(cluster.ctrlers())
            .login("app", "first")
            .build()
            .expect("addresses");
        assert_eq!(
            native.get(b"a").await.expect("it may read"),
            Some("1".into())
        );
        assert!(native.append(b"a", b"b").await.is_err());

        check(&mut admin, &[("acl setuser app >second <first -get", "OK")]).await;
        sleep(Duration::from_secs(1)).await;
        check(
            &mut app,
            &[
                ("get a", "NOPERM"),
                ("strlen a", "OK"),
                ("auth app first", "WRONGPASS"),
                ("auth app second", "OK"),
            ],
        )
        .await;
        check(
            &mut admin,
            &[
                ("acl setuser app off", "OK"),
                ("auth app second", "WRONGPASS"),
                ("acl setuser default -@admin", "ERR"),
            ],
        )
        .await;
        app.send(&commands("blpop a 0")).await.expect("it is open");
        assert_eq!(
            ask(&mut admin, "acl deluser app nobody").await,
            Reply::Integer(1)
        );
        let end = async { while app.reply().await.is_ok() {} };
        let closed = tokio::time::timeout(Duration::from_secs(1), end).await;
        closed.expect("the connection of a removed user is closed");
    })
    .await;
}
