//! Scripts that their group's leader runs without locks. Their entry must find all that they read
//! unchanged.

use super::*;
use world::clock::now;

/// Each server has its own batches, so theirs meet only in the log.
fn any_proxy(n: usize) -> String {
    redis_address(RedisPort::Proxy, 1, n as u64 % 3 + 1)
}

async fn on_one_group(test: impl Future<Output = ()> + Send + 'static) {
    let cluster = groups(1).await;
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn scripts_of_several_servers_lose_no_update() {
    on_one_group(async {
        let add = |_, mut redis| async move {
            let script = "redis.call('set',KEYS[1],(redis.call('get',KEYS[1])or(0))+1)";
            for _ in 0..10 {
                ask(&mut redis, &format!("eval {script} 1 sum")).await;
            }
        };
        crowd(6, any_proxy, add).await;
        assert_eq!(number(&ask(&mut proxy(1).await, "get sum").await), 60);
    })
    .await;
}

/// Each writes its own key if that of the others is absent.
#[simulated::test]
async fn a_key_that_was_absent_is_compared_too() {
    on_one_group(async {
        for round in 0..10 {
            let claim = |n, mut redis| async move {
                let script = "if(redis.call('exists',unpack(ARGV))>0)then\treturn(0)end\t\
                              return(redis.call('incr',KEYS[1]))";
                let all = format!("a{round}-0 a{round}-1 a{round}-2");
                number(&ask(&mut redis, &format!("eval {script} 1 a{round}-{n} {all}")).await)
            };
            assert_eq!(crowd(3, any_proxy, claim).await.iter().sum::<i64>(), 1);
        }
    })
    .await;
}

/// A rate limiter, whose key changes all the time.
#[simulated::test]
async fn a_deadline_does_not_drift() {
    on_one_group(async {
        let mut redis = proxy(1).await;
        ask(&mut redis, "set k 1 px 3000").await;
        let began = now();
        while number(&ask(&mut redis, "eval return(redis.call('incr',KEYS[1])) 1 k").await) > 1 {
            assert!(
                began.elapsed() < Duration::from_millis(3200),
                "it has not expired"
            );
        }
        assert!(began.elapsed() > Duration::from_millis(2900));
    })
    .await;
}

#[simulated::test]
async fn a_script_that_finds_a_key_expired_advances_the_time_of_the_log() {
    let cluster = groups(1).await;
    let half = Duration::from_micros(50);
    cluster.nodes.network(0.0, half..2 * half);
    let at = cluster.clone();
    let test = async move {
        let leader = at.leader(1).await;
        let address = redis_address(RedisPort::Proxy, 1, leader);
        let mut redis = Connection::open(&address).await.expect("the port is open");
        let exists = "eval return(redis.call('exists',KEYS[1])) 1 k";
        ask(&mut redis, exists).await;
        for _ in 0..10 {
            ask(&mut redis, "set k v px 30").await;
            let before = at.replica(1, leader).await.expect("it answers").commit;
            while ask(&mut redis, exists).await == Reply::Integer(1) {}
            // Else a new leader, whose time may be behind, would have the key again.
            assert!(at.replica(1, leader).await.expect("it answers").commit > before);
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn what_a_leader_does_not_run_takes_locks_and_has_the_same_result() {
    let cluster = groups(2).await;
    let [near, far] = two_keys(&cluster).await;
    let test = async move {
        let mut redis = proxy(1).await;
        for (n, first) in (1..).zip([
            "for\ti=1,1e6\tdo\tend",
            "redis.call('time')",
            "table.remove({string.byte(('x'):rep(500),1,-1)},1)",
            "redis.call('publish',ARGV[1],'x')",
            "redis.call('get',ARGV[1])",
            &format!("--[[{}]]", "long".repeat(1000)),
        ]) {
            let line = format!(
                "eval redis.call('incr',KEYS[1]){first}\treturn(redis.call('incr',KEYS[1])) 1 {near} {far}"
            );
            assert_eq!(
                ask(&mut redis, &line).await,
                Reply::Integer(2 * n),
                "{first:.40}"
            );
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
