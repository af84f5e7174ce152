//! Crowded plans in which transactions of different servers fight for the same keys. Nothing fails,
//! so nothing excuses two that wait for each other until their time is over.

use super::crowded::LASTING_MS;
use super::{CROWDED, Drawing};
use crate::campaign::crowd::{Crowd, Habit};
use crate::campaign::plan::Options;
use crate::keyspace::Kind;

const BUSY_MS: u64 = 5000;

impl Drawing {
    pub(super) fn contended(&mut self) {
        let mut habits = vec![Habit::Transactions, Habit::Deletes];
        if self.draw.percent(50) {
            habits.extend([Habit::Databases, Habit::FlushDatabase]);
        }
        let crowd = Crowd {
            teams: 2,
            clients: 5,
            keys: 6,
            kinds: vec![Kind::String],
            habits,
            favourites: vec![Habit::Transactions],
            width: 8,
            pipeline: 1,
            pause_ms: 15,
            round_ops: 40,
            ops: 2000,
            busy_ms: BUSY_MS,
            ..Crowd::default()
        };
        // With three groups, a transaction asks two of them at once, and may get only the higher.
        self.options = Options {
            focus: CROWDED.to_owned(),
            groups: 3,
            joined: 3,
            replicas: self.draw.pick(&[1, 3]),
            ctrlers: 1,
            shards: self.draw.pick(&[3, 6]),
            clients: 0,
            load_ms: BUSY_MS + LASTING_MS,
            disk_us: (50, 500),
            right_clocks: true,
            crowd,
            ..Options::default()
        };
    }
}
