//! Users and rights among faults. TLS is tested on real sockets.

use ctrler::access::password::hash;
use ctrler_client::users::{User, Users};
use ctrler_client::{ClientError, level};
use kv_client::{Client, WriteError};
use kv_redis::Reply;
use sim_tests::sim::faults::{between, reliable, unreliable};
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::redis::{Connection, command, redis_address};
use sim_tests::sim::{KvCluster, KvOptions, RedisPort};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::clock::now;
use world::disk::SimDiskOptions;
use world::net::credentials::Login;
use world::net::{CallError, Hello, Limits, Link};

const LONG: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);
/// A hash of "word" of the cheapest kind.
const CHEAP: &str =
    "$argon2id$v=19$m=8,t=1,p=1$Y7nDTSl5bhismYRCZ/7Dhw$23gk4elDoJQZaVQugLqjNXOH9yV3haWRe/DuVhJPkXI";
const MEMBERS: [(u64, u64); 6] = [(1, 1), (1, 2), (1, 3), (2, 1), (2, 2), (2, 3)];

/// Runs `test` on a cluster of two groups with the users root, an admin, and ann, who writes `a`.
/// Both have the password "word".
async fn with_users<F: Future<Output = ()> + Send>(
    test: impl FnOnce(KvCluster) -> F + Send + 'static,
) {
    with_users_and(small, test).await;
}

/// The same with other options of the replicas.
async fn with_users_and<F: Future<Output = ()> + Send>(
    adjust: fn(&mut raft::replica::Options),
    test: impl FnOnce(KvCluster) -> F + Send + 'static,
) {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(adjust),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let at = cluster.clone();
    let body = async move {
        let hash = hash(b"word").expect("a hash");
        change(&at, |users| {
            for (name, grant) in [("root", "admin"), ("ann", "write=a")] {
                let user = User::new(Some(hash.clone()), [grant.parse().expect("a grant")]);
                users.by_name.insert(name.to_owned(), user);
            }
        })
        .await;
        sleep(SECOND).await;
        test(at).await;
    };
    cluster.nodes.run(body).await;
    cluster.nodes.finish().await;
}

/// A client of the controllers with all rights.
fn operator(cluster: &KvCluster) -> ctrler_client::Client {
    ctrler_client::Client::new(cluster.ctrlers(), Arc::new(Hello::server))
}

/// Makes a change that may be made twice.
async fn change(cluster: &KvCluster, change: impl Fn(&mut Users)) {
    let (operator, change) = (operator(cluster), |users: &mut Users| {
        change(users);
        Ok(())
    });
    while operator.change_users(change, LONG).await.is_err() {}
}

async fn grant(cluster: &KvCluster, grant: &str) {
    change(cluster, |users| {
        let ann = users.by_name.get_mut("ann").expect("a user");
        ann.grants = [grant.parse().expect("a grant")].into();
    })
    .await;
}

async fn connect(group: u64, node: u64) -> Connection {
    let address = redis_address(RedisPort::Proxy, group, node);
    loop {
        match Connection::open(&address).await {
            Ok(connection) => return connection,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// The first word of the error, or "OK".
async fn ask(connection: &mut Connection, line: &str) -> String {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let text = match connection
        .exchange(&[command(&words)], LONG)
        .await
        .remove(0)
    {
        Ok(Reply::Error(text)) => text,
        Ok(_) => "OK".to_owned(),
        Err(failure) => return format!("{failure:?}"),
    };
    text.split(' ').next().unwrap_or_default().to_owned()
}

#[simulated::test]
async fn a_change_reaches_every_open_connection_within_a_second() {
    with_users(async |cluster| {
        let mut connections = Vec::new();
        for member in MEMBERS {
            let mut connection = connect(member.0, member.1).await;
            assert_eq!(ask(&mut connection, "auth ann word").await, "OK");
            assert_eq!(ask(&mut connection, "set a 1").await, "OK");
            connections.push(connection);
        }
        // Whichever controller a server waits at may be the one that is lost.
        for (node, right, reply) in [
            (1, "read=a", "NOPERM"),
            (2, "write", "OK"),
            (3, "read", "NOPERM"),
        ] {
            cluster.nodes.isolate(cluster.key(0, node));
            sleep(5 * SECOND).await;
            grant(&cluster, right).await;
            sleep(SECOND).await;
            for connection in &mut connections {
                assert_eq!(ask(connection, "set a 2").await, reply);
            }
            cluster.nodes.rejoin(cluster.key(0, node));
            sleep(5 * SECOND).await;
        }
        let other = hash(b"other").expect("a hash");
        change(&cluster, |users| {
            users.by_name.get_mut("ann").expect("a user").hash = Some(other.clone());
        })
        .await;
        sleep(SECOND).await;
        for connection in &mut connections {
            let end = timeout(Duration::from_millis(1), connection.reply()).await;
            assert!(matches!(end, Ok(Err(_))), "it is not closed: {end:?}");
        }
        let mut again = connect(1, 1).await;
        assert_eq!(ask(&mut again, "auth ann word").await, "WRONGPASS");
    })
    .await;
}

#[simulated::test]
async fn a_disk_that_hangs_holds_up_no_change_of_rights() {
    with_users(async |cluster| {
        let mut connection = connect(1, 1).await;
        assert_eq!(ask(&mut connection, "auth ann word").await, "OK");
        let disk = cluster.nodes.disk(cluster.key(1, 1));
        let sound = disk.options();
        disk.set_options(SimDiskOptions {
            latency: (LONG, LONG),
            ..sound.clone()
        });
        for right in ["read=a", "read=b"] {
            grant(&cluster, right).await;
            sleep(SECOND).await;
        }
        assert_eq!(ask(&mut connection, "get a").await, "NOPERM");
        disk.set_options(sound);
    })
    .await;
}

#[simulated::test]
async fn without_controllers_a_server_keeps_its_users_and_a_new_one_serves_no_keys() {
    with_users(async |cluster| {
        grant(&cluster, "read=a").await;
        sleep(SECOND).await;
        cluster.kill_group(0);
        cluster.start_joining(1, 7);
        for member in MEMBERS {
            cluster.nodes.restart(cluster.key(member.0, member.1));
            let mut connection = connect(member.0, member.1).await;
            assert_eq!(ask(&mut connection, "get a").await, "NOAUTH");
            assert_eq!(ask(&mut connection, "auth ann word").await, "OK");
            assert_eq!(ask(&mut connection, "set a 1").await, "NOPERM");
        }
        for _ in 0..2 {
            let reply = ask(&mut connect(1, 7).await, "get a").await;
            assert!(
                reply.contains("has not heard from the controllers"),
                "{reply}"
            );
            cluster.nodes.restart(cluster.key(1, 7));
        }
        cluster.start_group(0);
        sleep(5 * SECOND).await;
        assert_eq!(ask(&mut connect(1, 7).await, "get a").await, "NOAUTH");
    })
    .await;
}

#[simulated::test]
async fn admins_who_change_users_at_once_lose_no_change_and_make_none_twice() {
    with_users(async |cluster| {
        unreliable();
        let admin = async |operator: ctrler_client::Client, admin: u32| {
            let mut done = Vec::new();
            for name in (0..8).map(|n| format!("user-{admin}-{n}")) {
                let add = |users: &mut Users| {
                    let copy = users.by_name["ann"].clone();
                    match users.by_name.insert(name.clone(), copy) {
                        Some(_) => Err("it exists".to_owned()),
                        None => Ok(()),
                    }
                };
                match operator.change_users(add, LONG).await {
                    Ok(_) => done.push(name),
                    Err(ClientError::Unknown(_)) => {}
                    Err(error) => panic!("{name}: {error}"),
                }
            }
            done
        };
        let admins: Vec<_> = (0..4)
            .map(|n| world::sync::spawn(admin(operator(&cluster), n)))
            .collect();
        let mut done = Vec::new();
        for admin in admins {
            done.extend(admin.await.expect("it ends"));
        }
        reliable();
        // The state is loaded again, from the store and from the log.
        cluster.kill_group(0);
        cluster.start_group(0);
        let users = operator(&cluster).users(LONG).await.expect("the users");
        assert!(done.len() >= 8, "{done:?}");
        done.retain(|name| !users.by_name.contains_key(name));
        assert!(done.is_empty(), "lost: {done:?}");
    })
    .await;
}

#[simulated::test]
async fn a_write_that_is_refused_for_a_revoked_right_has_no_effect() {
    with_users(async |cluster| {
        let client = |name| {
            let builder = Client::builder(cluster.ctrlers()).timeout(LONG);
            builder.login(name, "word").build().expect("a client")
        };
        let (ann, at) = (client("ann"), cluster.clone());
        unreliable();
        let flipping = world::sync::spawn(async move {
            for right in ["read=a", "write=a"].into_iter().cycle() {
                sleep(between(100, 1500)).await;
                grant(&at, right).await;
            }
        });
        let (mut done, mut refused) = (Vec::new(), Vec::new());
        while done.len() < 30 || refused.len() < 30 {
            let token = format!("<{}>", done.len() + refused.len());
            match ann.append(b"a", token.as_bytes()).await {
                Ok(_) => done.push(token),
                Err(WriteError::Invalid(_)) => refused.push(token),
                Err(error) => panic!("{token}: {error}"),
            }
            sleep(between(0, 50)).await;
        }
        flipping.abort();
        reliable();
        let value = client("root").get(b"a").await.expect("a value");
        assert_eq!(value.unwrap_or_default(), done.concat());
    })
    .await;
}

#[simulated::test]
async fn guesses_take_turns_and_a_pool_waits_neither_for_them_nor_for_an_old_password() {
    with_users(async |_| {
        let log_in = |line: &str| {
            let line = line.to_owned();
            world::sync::spawn(async move {
                let reply = ask(&mut connect(1, 1).await, &line).await;
                (reply, now())
            })
        };
        let began = now();
        let guesses = (0..10).map(|n| log_in(&format!("auth root guess-{n}")));
        let stale = (0..50).map(|_| log_in("auth ann old-word"));
        let guesses: Vec<_> = guesses.chain(stale).collect();
        let pool: Vec<_> = (0..100).map(|_| log_in("auth ann word")).collect();
        sleep(Duration::from_millis(100)).await;
        let right = log_in("auth root word");
        for login in pool {
            let (reply, at) = login.await.expect("it ends");
            assert!(
                reply == "OK" && at - began < SECOND,
                "{reply} after {:?}",
                at - began
            );
        }
        for guess in guesses {
            assert_eq!(guess.await.expect("it ends").0, "WRONGPASS");
        }
        let (reply, at) = right.await.expect("it ends");
        assert!(
            reply == "OK" && at - began >= 2 * SECOND,
            "{reply} after {:?}",
            at - began
        );
    })
    .await;
}

/// Adds users whose password is "word".
async fn add_tenants(cluster: &KvCluster, numbers: std::ops::Range<usize>) {
    change(cluster, |users| {
        for number in numbers.clone() {
            let user = User::new(Some(CHEAP.into()), ["write=a".parse().expect("a grant")]);
            users.by_name.insert(format!("site{number}"), user);
        }
    })
    .await;
    sleep(SECOND).await;
}

/// A figure of `INFO stats`.
async fn figure(connection: &mut Connection, name: &str) -> usize {
    let asked = [command(&[b"info", b"stats"])];
    let info = format!("{:?}", connection.exchange(&asked, LONG).await);
    let (_, rest) = info.split_once(&format!("{name}:")).expect("the figure");
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next();
    digits.and_then(|text| text.parse().ok()).expect("a number")
}

#[simulated::test]
async fn a_change_of_one_user_among_a_thousand_writes_little_and_forgets_no_password() {
    let usual = |_: &mut raft::replica::Options| {};
    with_users_and(usual, async |cluster| {
        add_tenants(&cluster, 0..1000).await;
        let mut root = connect(1, 1).await;
        for line in ["auth site7 word", "auth root word"] {
            assert_eq!(ask(&mut root, line).await, "OK");
        }
        let disks = Vec::from_iter(cluster.all().into_iter().map(|key| cluster.nodes.disk(key)));
        let written = || Vec::from_iter(disks.iter().map(|disk| disk.stats().bytes_written));
        let before = written();
        for number in 0..5 {
            let lines = [
                format!("acl setuser site{number} ~b*"),
                format!("acl deluser site1{number}"),
            ];
            for line in lines {
                assert_eq!(ask(&mut root, &line).await, "OK");
            }
        }
        sleep(SECOND).await;
        // The table has 100 kB. A server that got it would save it.
        for (after, before) in written().into_iter().zip(before) {
            assert!(after - before < 50_000, "{} bytes", after - before);
        }
        assert_eq!(ask(&mut connect(1, 1).await, "auth site7 word").await, "OK");
        assert_eq!(figure(&mut root, "acl_passwords_hashed").await, 2);

        cluster.kill_group(0);
        cluster.nodes.restart(cluster.key(2, 1));
        let mut tenant = connect(2, 1).await;
        assert_eq!(ask(&mut tenant, "auth site14 word").await, "WRONGPASS");
        assert_eq!(ask(&mut tenant, "auth site4 word").await, "OK");
        assert_eq!(ask(&mut tenant, "acl whoami").await, "OK");
    })
    .await;
}

#[simulated::test]
async fn impatient_clients_of_both_protocols_log_in_behind_a_long_backlog() {
    const TENANTS: usize = 30;
    // Too few for the connections that clients have given up.
    let few = |options: &mut raft::replica::Options| options.limits.max_connections = 75;
    with_users_and(few, async |cluster| {
        add_tenants(&cluster, 0..2 * TENANTS).await;
        let mut root = connect(1, 1).await;
        assert_eq!(ask(&mut root, "auth root word").await, "OK");
        // Together the hashes take as long as those of a thousand users.
        let disk = cluster.nodes.disk(cluster.key(1, 1));
        let sound = disk.options();
        disk.set_options(SimDiskOptions {
            latency: (SECOND / 3, SECOND / 3),
            ..sound.clone()
        });
        let on_redis = async |number: usize| loop {
            let (mut connection, name) = (connect(1, 1).await, format!("site{number}"));
            let login = [
                command(&[b"auth", name.as_bytes(), b"word"]),
                command(&[b"client", b"setname", b"a"]),
            ];
            if let Ok(replies) = timeout(5 * SECOND, connection.exchange(&login, LONG)).await {
                let is_ok =
                    |reply: &Result<Reply, _>| matches!(reply, Ok(ok) if *ok == Reply::ok());
                return assert!(replies.iter().all(is_ok), "{replies:?}");
            }
            drop(connection);
            sleep(SECOND / 10).await;
        };
        let native = async |number: usize, address: String| {
            let hello = Arc::new(move || {
                let (mut hello, name) = (Hello::client(), format!("site{number}"));
                let password = "word".into();
                hello.credentials.login = Login::User { name, password };
                hello
            });
            let link = Link::new(
                &address,
                Limits::default(),
                hello,
                Arc::new(|_: &Hello| Ok(())),
            );
            while let Err(error) = link.call(level::CHANNEL, Default::default(), LONG).await {
                assert!(!matches!(error, CallError::Refused { .. }), "{error}");
            }
        };
        let mut clients = Vec::new();
        for number in 0..TENANTS {
            clients.extend([number; 2].map(|number| world::sync::spawn(on_redis(number))));
            clients.push(world::sync::spawn(native(
                TENANTS + number,
                cluster.address(1, 1),
            )));
        }
        sleep(3 * SECOND).await;
        // It is served meanwhile.
        assert!(figure(&mut root, "acl_passwords_waiting").await > TENANTS);
        for client in clients {
            client.await.expect("it gets in");
        }
        let hashed = figure(&mut root, "acl_passwords_hashed").await;
        assert_eq!(hashed, 1 + 2 * TENANTS);
        disk.set_options(sound);
    })
    .await;
}

#[simulated::test]
async fn a_removed_controller_lets_in_a_later_user_and_sends_it_on() {
    with_users(|cluster| async move {
        let removal = raft_api::MemberChange::Remove(1);
        while operator(&cluster)
            .change_members(removal.clone(), LONG)
            .await
            .is_err()
        {}
        sleep(2 * SECOND).await;
        change(&cluster, |users| {
            let user = User::new(Some(CHEAP.into()), ["write=b".parse().expect("a grant")]);
            users.by_name.insert("bob".into(), user);
        })
        .await;
        let client = Client::builder([cluster.address(0, 1)]).login("bob", "word");
        let client = client.build().expect("an address");
        assert_eq!(client.put(b"b", b"v").await, Ok(()));
    })
    .await;
}
