//! What a follower knows of its leader's time, so that it serves no key which has expired there.
//!
//! A *reading* is the time that the leader has told. It was taken after the follower asked, so the
//! reading plus the time since the question is an upper bound. No safety rule depends on the bound:
//! a key that is served too long still exists in the state, until the leader commits its expiry.

use kv_wire::near::{CHANNEL, LeaderTime, NearRequest};
use std::sync::Mutex;
use world::clock::{Duration, Instant, now, timeout};
use world::codec::{decode, encode};
use world::net::Link;
use world::sync::lock;

/// A reading is renewed once it is this old.
const FRESH: Duration = Duration::from_millis(250);
/// The leader's clock may be faster than this member's by one part in so many.
const DRIFT_PARTS: u64 = 8;

#[derive(Clone, Copy)]
struct Reading {
    term: u64,
    asked: Instant,
    time: LeaderTime,
}

/// The last reading.
#[derive(Default)]
pub(in crate::server) struct LeaderClock {
    last: Mutex<Option<Reading>>,
    /// Held while the leader is asked, so that concurrent reads share one question.
    asking: tokio::sync::Mutex<()>,
}

impl LeaderClock {
    fn reading(&self, term: u64) -> Option<Reading> {
        lock(&self.last).filter(|reading| reading.term == term)
    }

    /// Whether the leader of this term was asked a moment ago.
    pub(in crate::server) fn is_fresh(&self, term: u64) -> bool {
        (self.reading(term)).is_some_and(|reading| reading.asked.elapsed() < FRESH)
    }

    /// The latest time that the leader of this term can have now.
    pub(in crate::server) fn upper_bound(&self, term: u64) -> Option<LeaderTime> {
        let Reading { asked, time, .. } = self.reading(term)?;
        let elapsed = asked.elapsed().as_millis() as u64;
        // Both the reading and the elapsed time were rounded down.
        let later = |ms: u64| ms.saturating_add(elapsed + elapsed / DRIFT_PARTS + 2);
        Some(LeaderTime {
            log_ms: later(time.log_ms),
            unix_ms: time.unix_ms.map(later),
        })
    }

    /// Asks the leader of this term, unless the question of another caller is answered meanwhile.
    /// Without an answer, there is no reading afterwards.
    pub(in crate::server) async fn renew(&self, leader: &Link, term: u64, deadline: Duration) {
        let last_asked = || self.reading(term).map(|reading| reading.asked);
        let before = last_asked();
        let Ok(_asking) = timeout(deadline, self.asking.lock()).await else {
            return;
        };
        if last_asked() > before {
            return;
        }
        let (asked, question) = (now(), encode(&NearRequest::Time));
        let body = leader.call(CHANNEL, question, deadline).await.ok();
        let time = body.and_then(|body| decode::<Option<LeaderTime>>(&body)?);
        *lock(&self.last) = time.map(|time| Reading { term, asked, time });
    }
}
