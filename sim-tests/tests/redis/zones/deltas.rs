//! The bytes that a script sends between zones follow its changes, and not the size of its values.

use super::*;

/// The bytes between zones for each of some commands, beyond those of an idle cluster.
async fn bytes_of(zones: &Zones, redis: &mut Connection, line: &str) -> u64 {
    const TIMES: u64 = 40;
    ask(redis, line).await;
    sleep(Duration::from_secs(1)).await;
    let (began, before) = (now(), zones.crossed());
    for _ in 0..TIMES {
        let reply = ask(redis, line).await;
        assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    }
    let (took, busy) = (began.elapsed(), zones.crossed());
    sleep(took).await;
    (busy - before).saturating_sub(zones.crossed() - busy) / TIMES
}

#[simulated::test]
async fn a_script_sends_its_changes_and_not_the_whole_values() {
    across(1, |zones| async move {
        let mut redis = client(1).await;
        let fields = |count| String::from_iter((0..count).map(|n| format!(" field{n} {n:020}")));
        for (key, count) in [("small", 100), ("paged", 3000)] {
            ask(
                &mut redis,
                &format!("hset {key} field50x 0{}", fields(count)),
            )
            .await;
            let add = format!("eval return(redis.call('hincrby',KEYS[1],'field50x',7)) 1 {key}");
            let bytes = bytes_of(&zones, &mut redis, &add).await;
            assert!(bytes < 800, "{bytes} bytes for a field of {key}");
            let sum = ask(&mut client(3).await, &format!("hget {key} field50x")).await;
            assert_eq!(number(&sum), 41 * 7);
        }
        let text = fields(100).replace(' ', ",");
        ask(&mut redis, &format!("set text {text}")).await;
        let append = "eval return(redis.call('append',KEYS[1],'x')) 1 text";
        let bytes = bytes_of(&zones, &mut redis, append).await;
        assert!(bytes < 800, "{bytes} bytes for an APPEND");
        let whole = Reply::Bulk((text + &"x".repeat(41)).into());
        assert_eq!(ask(&mut redis, "get text").await, whole);
    })
    .await;
}
