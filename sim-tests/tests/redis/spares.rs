//! A spare that waits for a group serves clients as a member does.

use super::cut_off::{are_closed, part};
use super::*;
use ctrler::autopilot::Mode;
use sim_tests::campaign::plan::SPARES;
use world::clock::now;

/// Groups that have joined, and two spares that have found them.
async fn with_spares(count: u64) -> KvCluster {
    let cluster = groups(count).await;
    cluster.start_spare(1, "", false);
    cluster.start_spare(2, "", false);
    sleep(Duration::from_secs(3)).await;
    cluster
}

async fn at_spare(port: RedisPort, number: u64) -> Connection {
    let address = redis_address(port, SPARES, number);
    Connection::open(&address).await.expect("the port is open")
}

/// The reply to one command, also if it is a refusal.
async fn reply_to(connection: &mut Connection, line: &str) -> Reply {
    connection.send(&commands(line)).await.expect("it is open");
    connection.reply().await.expect("it is answered")
}

fn is_error(reply: &Reply, code: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(code))
}

fn bulks<const N: usize>(words: [&'static str; N]) -> Reply {
    Reply::Array(words.map(Reply::bulk).into())
}

#[simulated::test]
async fn a_spare_answers_as_a_member_does() {
    let cluster = with_spares(2).await;
    let [one, other] = two_keys(&cluster).await;
    let test = async move {
        let (mut spare, mut member) = (at_spare(RedisPort::Proxy, 1).await, proxy(1).await);
        let mut second = at_spare(RedisPort::Proxy, 2).await;
        let both = format!("multi;incr {one};incr {other};exec");
        assert_eq!(ask(&mut spare, &both).await, integers(&[1, 1]));
        assert_eq!(ask(&mut member, &both).await, integers(&[2, 2]));
        assert_eq!(ask(&mut spare, "dbsize").await, Reply::Integer(2));

        let Reply::Bulk(digest) = ask(&mut member, "script load return\t7").await else {
            panic!("no digest");
        };
        let call = format!("evalsha {} 0", digest.escape_ascii());
        assert_eq!(ask(&mut spare, &call).await, Reply::Integer(7));

        let pop = commands("brpop jobs 0");
        spare.send(&pop).await.expect("it is open");
        sleep(Duration::from_secs(1)).await;
        ask(&mut member, "rpush jobs first").await;
        assert_eq!(spare.reply().await.ok(), Some(bulks(["jobs", "first"])));

        let id = ask(&mut spare, "client id").await;
        assert_ne!(ask(&mut second, "client id").await, id);

        ask(&mut second, "subscribe news").await;
        assert_eq!(ask(&mut member, "publish news a").await, Reply::Integer(1));
        assert_eq!(ask(&mut spare, "publish news b").await, Reply::Integer(1));
        for text in ["a", "b"] {
            let message = bulks(["message", "news", text]);
            assert_eq!(second.reply().await.ok(), Some(message));
        }

        let asked = "sentinel get-master-addr-by-name mymaster";
        let named = ask(&mut at_spare(RedisPort::Sentinel, 2).await, asked).await;
        assert_eq!(named, bulks(["10.0.1.1", "9000"]));
        let mut direct = at_spare(RedisPort::Cluster, 1).await;
        let moved = reply_to(&mut direct, &format!("get {one}")).await;
        assert!(is_error(&moved, "MOVED"), "{moved:?}");

        ask(&mut member, "acl setuser default on >secret ~* &* +@all").await;
        sleep(Duration::from_secs(1)).await;
        let mut late = at_spare(RedisPort::Proxy, 1).await;
        let refused = reply_to(&mut late, "dbsize").await;
        assert!(is_error(&refused, "NOAUTH"), "{refused:?}");
        let read = format!("auth secret;get {one}");
        assert_eq!(number(&ask(&mut late, &read).await), 2);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_spare_keeps_its_clients_until_it_is_cut_off() {
    let cluster = with_spares(1).await;
    let survey = cluster.survey().await;
    assert_eq!(survey.groups.len(), 2, "the controllers and group 1");
    let own = cluster.clone();
    let test = async move {
        let clients = async || {
            let open = || at_spare(RedisPort::Proxy, 1);
            let mut all = [open().await, open().await, open().await];
            ask(&mut all[0], "get n").await;
            ask(&mut all[1], "subscribe news").await;
            all
        };
        let limit = Duration::from_secs(15);
        assert_eq!(are_closed(clients().await, limit).await, [false; 3]);
        let all = clients().await;
        part(&own, &[own.key(SPARES, 1)], &own.all());
        assert_eq!(are_closed(all, limit).await, [true; 3]);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The client always has a command under way, and reads its reply before it sends the next.
#[simulated::test]
async fn a_client_of_a_spare_knows_every_outcome_while_that_becomes_a_member() {
    let cluster = groups(1).await;
    cluster.start_spare(1, "", false);
    cluster.autopilot(Mode::On, 10).await;
    let dead = cluster.leader(1).await % 3 + 1;
    cluster.nodes.kill(cluster.key(1, dead));
    // The autopilot takes a spare after a minute.
    sleep(Duration::from_secs(45)).await;
    let test = async move {
        let (address, began) = (redis_address(RedisPort::Proxy, SPARES, 1), now());
        let (mut count, mut connections, mut served) = (0, 0, now());
        while began.elapsed() < Duration::from_secs(45) {
            assert!(served.elapsed() < Duration::from_secs(5), "a long gap");
            let Ok(mut redis) = Connection::open(&address).await else {
                sleep(Duration::from_millis(10)).await;
                continue;
            };
            connections += 1;
            while began.elapsed() < Duration::from_secs(45) {
                let limit = Duration::from_secs(10);
                let answers = redis.exchange(&commands("incr n"), limit).await;
                let Ok(reply) = &answers[0] else {
                    break;
                };
                // A command without a reply has had no effect.
                (count, served) = (count + 1, now());
                assert_eq!(number(reply), count);
            }
        }
        assert!(connections > 1, "the spare has not started again");
    };
    cluster.nodes.run(test).await;
    assert_eq!(cluster.decisions().await, ["replace", "finish"]);
    cluster.nodes.finish().await;
}
