//! Writes to the source, as a master sends them on. None of them may count twice, or be late.

use super::source::Redis;
use sim_tests::sim::faults::between;
use std::collections::VecDeque;
use tokio::time::sleep;
use world::clock::unix_ms;
use world::random::random_u64;

/// Writes until a master refuses. Only the databases 2 and 3 are flushed or swapped.
pub async fn write(redis: Redis) {
    // What is to be written to a key, and when.
    let mut later = VecDeque::<(i64, String, String)>::new();
    for count in 0u64.. {
        sleep(between(1, 40)).await;
        if (0..redis.masters()).any(|number| redis.master(number).is_blocked) {
            return;
        }
        while later.front().is_some_and(|(time, ..)| *time <= unix_ms())
            && let Some((_, key, line)) = later.pop_front()
        {
            redis.master_of(&key).data.write(0, &line);
        }
        let (tag, soon) = (format!("{{{}}}", random_u64() % 12), unix_ms() + 400);
        let (own, database) = (format!("{tag}{count}"), (count / 50 % 2) as u8);
        let mut then = |line: String| later.push_back((soon - 200, tag.clone(), line));
        let (database, lines) = match random_u64() % 100 {
            0..30 => (database, format!("INCR {tag}n")),
            30..45 => (database, format!("RPUSH {tag}q {count:0>200}")),
            45..50 => (
                database,
                format!("MULTI;LMOVE {tag}q {tag}done LEFT RIGHT;APPEND {tag}log {count},;EXEC"),
            ),
            50..55 => {
                then(format!("PERSIST {own}"));
                (0, format!("SET {own} saved PXAT {soon}"))
            }
            55..60 => {
                then(format!("HPERSIST {tag}h FIELDS 1 f{count}"));
                (
                    0,
                    format!(
                        "MULTI;HSET {tag}h f{count} v;HPEXPIREAT {tag}h {soon} FIELDS 1 f{count};EXEC"
                    ),
                )
            }
            60..65 => {
                then(format!("DEL {own}"));
                (0, format!("SET {own} gone PXAT {soon}"))
            }
            65..70 => (
                database,
                format!("SET {own} lasting PXAT {}", soon + 86_400_000),
            ),
            70..75 => (database, format!("XADD {tag}s {count}-1 n {count}")),
            75..98 => (2 + database, format!("INCR {own}")),
            98 if redis.masters() == 1 => (0, "SWAPDB 2 3".into()),
            _ => (2, "FLUSHDB".into()),
        };
        lines
            .split(';')
            .for_each(|line| redis.master_of(&tag).data.write(database, line));
    }
}
