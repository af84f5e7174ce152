//! A client that gives the fields of a hash deadlines, and watches them go: none early, none twice,
//! and at last their key without anybody touching it (I48).

use super::chance::{one_in, pick};
use super::scene::{ASIDE, Scene};
use super::words::words;
use crate::history::End;
use crate::sim::conditions::Wait;
use crate::sim::faults::between;
use kv_redis::Reply;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::clock::unix_ms;

struct Field {
    deadline: i64,
    is_gone: bool,
}

impl Field {
    /// Takes in what `HPEXPIRETIME` has said of it, by a time that no group's clock has passed.
    fn see(&mut self, reply: &Reply, latest: i64) -> Result<(), &'static str> {
        match *reply {
            Reply::Integer(-2) if latest < self.deadline => Err("is gone early"),
            Reply::Integer(-2) => {
                self.is_gone = true;
                Ok(())
            }
            _ if self.is_gone => Err("has come back"),
            Reply::Integer(at) if at == self.deadline => Ok(()),
            _ => Err("has another deadline"),
        }
    }
}

/// It stops after a write whose outcome is unknown.
pub(super) async fn run(scene: Arc<Scene>) {
    let doubts = scene.doubts;
    for number in 0.. {
        if !scene.is_busy()
            || doubts.older_level
            || doubts.clock_faults
            || watch(&scene, number).await == Err(End::Unknown)
        {
            return;
        }
    }
}

async fn ask(scene: &Scene, line: &str) -> Result<Reply, End> {
    match scene.ask(ASIDE[3], &words(line)).await? {
        Reply::Error(text) => panic!("I48: {line} was answered {text}"),
        reply => Ok(reply),
    }
}

/// The same, until it is not refused.
async fn insist(scene: &Scene, line: &str) -> Result<Reply, End> {
    loop {
        match ask(scene, line).await {
            Err(End::Refused) if scene.is_busy() => sleep(between(20, 100)).await,
            Err(_) => return Err(End::Unknown),
            reply => return reply,
        }
    }
}

async fn watch(scene: &Scene, number: u64) -> Result<(), End> {
    let (mut key, mut fields) = (format!("h{number}"), Vec::new());
    let start = unix_ms() + pick(&[100, 400, 1500]);
    for name in 0..3 {
        let deadline = start + 150 * name;
        let line = match one_in(3) {
            true => format!(
                "EVAL redis.call('hsetex',KEYS[1],'pxat',{deadline},'fields',1,{name},1) 1 {key}"
            ),
            false => format!("HSETEX {key} PXAT {deadline} FIELDS 1 {name} 1"),
        };
        insist(scene, &line).await?;
        fields.push(Field {
            deadline,
            is_gone: false,
        });
    }
    if one_in(2) {
        insist(
            scene,
            &format!("EVAL redis.pcall('rename',KEYS[1],KEYS[2]) 2 {key} r{number}"),
        )
        .await?;
        key = format!("r{number}");
    }
    // Without reads, only the leader's own task can end it.
    let is_read = !one_in(4);
    while is_read && !fields[2].is_gone && scene.is_busy() {
        if let Ok(Reply::Array(replies)) =
            ask(scene, &format!("HPEXPIRETIME {key} FIELDS 3 0 1 2")).await
        {
            for (field, reply) in fields.iter_mut().zip(&replies) {
                let seen = field.see(reply, unix_ms() + scene.doubts.skew_ms as i64);
                seen.unwrap_or_else(|what| {
                    panic!("I48: a field of {key} {what}: {replies:?} of {start}")
                });
            }
        }
        sleep(between(0, 100)).await;
    }
    let left = fields[2].deadline + scene.doubts.skew_ms as i64 - unix_ms();
    sleep(Duration::from_millis(left.max(0) as u64)).await;
    let wait = Wait::new(None);
    while ask(scene, "DBSIZE").await != Ok(Reply::Integer(0)) {
        if !scene.is_busy() {
            return Err(End::Unknown);
        }
        wait.check(|| format!("{key} is stored after its last field (I48)"));
        sleep(between(20, 100)).await;
    }
    world::mark!("campaign: a hash ends with its last field");
    Ok(())
}

#[test]
fn a_field_that_goes_early_returns_or_changes_its_deadline_is_noticed() {
    let mut field = Field {
        deadline: 10,
        is_gone: false,
    };
    let seen = [(10, 0), (11, 0), (-1, 0), (-2, 9), (-2, 10), (10, 10)]
        .map(|(reply, at)| field.see(&Reply::Integer(reply), at).is_ok());
    assert_eq!(seen, [true, false, false, false, true, false]);
}
