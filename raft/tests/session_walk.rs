//! Random operations on a session table. A simple model predicts each answer. A second table, whose
//! cache is cleared again and again as after a restart, must have the same rows.

use crate::store_common::seeds;
use bytes::Bytes;
use raft::LogPosition;
use raft::session::{EXPIRY_MS, MAX_SESSIONS, Refusal, Seq, Table, Verdict, WINDOW_REPLIES};
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use world::rng::Rng;

/// What the table should do.
#[derive(Default)]
struct Model {
    sessions: BTreeMap<u64, Known>,
    /// Number of sessions ever opened, which is the id of the newest.
    opened: u64,
}

/// What the model knows of a session.
#[derive(Default)]
struct Known {
    /// All its replies; that of write n is at n - 1.
    replies: Vec<Bytes>,
    acked: u64,
    active_ms: u64,
}

impl Known {
    fn is_active(&mut self, acked: u64, time_ms: u64) {
        self.acked = self.acked.max(acked.min(self.replies.len() as u64));
        self.active_ms = time_ms;
    }
}

impl Model {
    fn judge(&self, seq: Seq) -> Verdict {
        use Verdict::{Execute, Refused, Repeat};
        let Some(Known { replies, acked, .. }) = self.sessions.get(&seq.session) else {
            return if seq.acked >= seq.seq {
                Refused(Refusal::Malformed)
            } else {
                Refused(Refusal::SessionExpired)
            };
        };
        let last = replies.len() as u64;
        match seq.seq {
            n if seq.acked >= n => Refused(Refusal::Malformed),
            n if n <= *acked => Refused(Refusal::Stale),
            n if n <= last => Repeat(replies[n as usize - 1].clone()),
            n if n > last + 1 => Refused(Refusal::Gap(last)),
            _ if last - seq.acked.max(*acked) >= WINDOW_REPLIES => Refused(Refusal::Window),
            _ => Execute,
        }
    }

    /// Bytes of the replies that the table should have stored.
    fn reply_bytes(&self) -> u64 {
        let stored = |known: &Known| {
            let replies = known.replies[known.acked as usize..].iter();
            replies.map(|reply| reply.len() as u64).sum::<u64>()
        };
        self.sessions.values().map(stored).sum()
    }

    /// A write of one of the newest sessions: mostly the next one, else a number around it. `acked`
    /// seldom rises, so the window fills from time to time.
    fn any_write(&self, rng: &mut Rng) -> Seq {
        let session = self.opened.saturating_sub(rng.below(4));
        let (last, acked) = match self.sessions.get(&session) {
            Some(known) => (known.replies.len() as u64, known.acked),
            None => (3, 0),
        };
        let seq = if rng.one_in(5) {
            (last + 3).saturating_sub(rng.below(8))
        } else {
            last + 1
        };
        let acked = if rng.one_in(200) {
            acked + rng.below(300)
        } else {
            acked
        };
        Seq {
            session,
            seq,
            acked,
        }
    }
}

/// The table, and the twin whose cache is cleared again and again.
struct Tables {
    tables: [(Table, Rows); 2],
}

impl Tables {
    fn new() -> Tables {
        let table = || (Table::new(b"x"), Rows::in_memory());
        Tables {
            tables: [table(), table()],
        }
    }

    fn clear_cache_of_twin(&mut self) {
        self.tables[1].0.clear_cache();
    }

    /// Does the same to both, and demands the same result.
    fn both<T: PartialEq + std::fmt::Debug>(
        &mut self,
        mut call: impl FnMut(&mut Table, &mut Rows) -> Result<T, StoreError>,
    ) -> T {
        let [one, two] = &mut self.tables;
        let result = call(&mut one.0, &mut one.1).unwrap();
        assert_eq!(call(&mut two.0, &mut two.1).unwrap(), result);
        result
    }
}

fn walk(seed: u64) {
    let mut rng = Rng::new(seed);
    let (mut tables, mut model) = (Tables::new(), Model::default());
    let (mut time_ms, mut executed) = (0, 0);
    for step in 0..4000 {
        time_ms += match rng.below(400) {
            0 => EXPIRY_MS / 2 + rng.below(EXPIRY_MS),
            _ => rng.below(200),
        };
        let at = LogPosition {
            index: step,
            term: 1,
            time_ms,
        };
        if rng.one_in(3) {
            tables.clear_cache_of_twin();
        }
        match rng.below(40) {
            0 | 1 if model.sessions.len() < MAX_SESSIONS => {
                model.opened += 1;
                let known = Known {
                    active_ms: time_ms,
                    ..Known::default()
                };
                model.sessions.insert(model.opened, known);
                let opened = tables.both(|table, rows| table.open(rows, at));
                assert_eq!(opened, Ok(model.opened));
            }
            2 => {
                tables.both(|table, rows| table.expire(rows, at, usize::MAX));
                let is_kept = |known: &Known| time_ms - known.active_ms <= EXPIRY_MS;
                model.sessions.retain(|_, known| is_kept(known));
            }
            _ => {
                let seq = model.any_write(&mut rng);
                let verdict = tables.both(|table, rows| table.judge(rows, at, seq));
                assert_eq!(verdict, model.judge(seq), "{seq:?}");
                // One write in ten is refused by the state machine.
                if verdict == Verdict::Execute && !rng.one_in(10) {
                    let reply = Bytes::from(vec![seed as u8; rng.below(50) as usize]);
                    tables.both(|table, rows| table.store(rows, at, seq, &reply));
                    let known = model.sessions.get_mut(&seq.session).unwrap();
                    known.is_active(seq.acked, time_ms);
                    known.replies.push(reply);
                    executed += 1;
                } else if matches!(
                    verdict,
                    Verdict::Repeat(_) | Verdict::Refused(Refusal::Window)
                ) {
                    let known = model.sessions.get_mut(&seq.session).unwrap();
                    known.is_active(seq.acked, time_ms);
                }
            }
        }
        tables.both(|_, rows| Ok(rows.digest()));
        let stored = tables.both(|table, rows| table.reply_bytes(rows));
        assert_eq!(stored, model.reply_bytes(), "seed {seed} step {step}");
    }
    assert!(executed > 1000, "only {executed} writes were executed");
}

#[test]
fn the_table_agrees_with_the_model() {
    for seed in seeds(40) {
        walk(seed);
    }
}
