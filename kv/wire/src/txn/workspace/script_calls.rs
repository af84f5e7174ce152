//! Executes the commands that a script calls.
//!
//! An execution that misses a page is discarded. If the script ended there, each further field of a
//! large hash would cost a round trip and another execution. So the script goes on *speculatively*:
//! the command gets the reply that it would have without its keys, and later commands record the
//! pages that they miss. One round trip then fetches all of those.
//!
//! A made-up reply may lead the script astray. So a speculative execution records nothing but
//! pages, and only a limited number of them.

use super::Workspace;
use bytes::Bytes;
use kv_redis::{Op, Read, Reply};
use kv_thresholds::Threshold;

/// Most commands of a script after its first made-up reply, which may have begun an endless loop.
const MAX_SPECULATIVE_CALLS: u32 = 4096;
/// Fewest commands that are repeated without their script. With fewer that saves little, and the
/// script itself may find further pages for the same round trip.
const MIN_REPEATED_CALLS: usize = 16;
/// Most commands that are kept to be repeated.
const MAX_REPEATED_CALLS: usize = 512;
/// Most bytes of a command that is kept to be repeated.
const MAX_REPEATED_BYTES: usize = 1 << 10;

impl Workspace<'_> {
    /// Executes one command of a script.
    ///
    /// # Errors
    /// The reason names a limit or missing data, and ends the execution.
    // Neither generic nor inlined, so that other crates do not compile all commands again.
    #[inline(never)]
    pub fn run_for_script(&mut self, op: &Op) -> Result<Reply, String> {
        if let Some(calls) = &mut self.speculative_calls {
            *calls += 1;
            if *calls > MAX_SPECULATIVE_CALLS {
                return Err("a page is not fetched yet".to_owned());
            }
        }
        self.has_just_missed_page = false;
        let result = op.execute(self);
        if self.is_unlocked && self.depends_on_log_time(op) {
            self.has_used_log_time = true;
        }
        match result {
            Err(_) if self.has_just_missed_page && !self.has_source() && self.may_speculate() => {
                self.speculative_calls.get_or_insert(0);
                self.has_speculated = true;
                if self.missed_calls.len() < MAX_REPEATED_CALLS && op.bytes() <= MAX_REPEATED_BYTES
                {
                    self.missed_calls.push(op.clone());
                }
                let mut empty = Workspace::new(self.level);
                (empty.now, empty.heap) = (self.now, self.heap);
                op.execute(&mut empty)
            }
            result => result,
        }
    }

    /// Takes the commands that have missed a page in this execution.
    pub fn take_missed_calls(&mut self) -> Vec<Op> {
        std::mem::take(&mut self.missed_calls)
    }

    /// Repeats the commands that have missed pages, on a copy of this clean workspace, which has
    /// those pages by now. That finds the next level of a deep tree for much less than an execution
    /// of the script costs.
    ///
    /// The copy is returned only if it misses pages, and nothing else. With `None` the script has
    /// to be executed, which is so as soon as the first command has all its pages.
    #[inline(never)]
    pub fn repeat_calls(&self, calls: &[Op]) -> Option<Self> {
        if calls.len() < MIN_REPEATED_CALLS || self.is_heavy {
            return None;
        }
        let mut copy = self.clone();
        (copy.speculative_calls, copy.has_speculated) = (Some(0), true);
        for op in calls {
            let _ = op.execute(&mut copy);
            if !copy.has_missing_pages() || !copy.missing_keys.is_empty() || copy.work == 0 {
                return None;
            }
        }
        Some(copy)
    }

    /// Whether the current write has had a made-up reply. Nothing that it does from then on may
    /// outlast the execution.
    pub fn is_speculating(&self) -> bool {
        self.speculative_calls.is_some()
    }

    /// Whether a speculative execution may ask for further pages. They stay well below the bytes
    /// that make a computation heavy.
    pub(super) fn may_speculate(&self) -> bool {
        self.work > 0 && self.missing_bytes() < Threshold::HeavyBytes.get() / 4
    }

    /// Whether the reply to a command, or its decision to change nothing, may rest on the present
    /// time. Keys that were read without locks have the time of their group's last log entry.
    fn depends_on_log_time(&self, op: &Op) -> bool {
        let has_ttl = |key: &Bytes| self.peek(key).is_some_and(|state| state.expires.is_some());
        match op {
            Op::Read(Read::Remaining { key, .. } | Read::Deadline { key, .. }) => has_ttl(key),
            Op::Read(_) => false,
            Op::Write(write) => {
                write.names_time_of_day() || write.key_list().into_iter().any(has_ttl)
            }
        }
    }

    /// Whether the execution has changed a key, or published a message.
    pub fn has_changes(&self) -> bool {
        self.keys.values().any(|key| key.changed)
            || (self.parts.values()).any(|part| part.subjects().next().is_some())
    }

    /// Whether an execution has depended on the time, which only a log entry can give it.
    pub fn needs_time(&self) -> bool {
        self.shows_time || self.has_used_log_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::workspace::MissingData;
    use crate::txn::{Claim, KeyState, ShardRead};

    /// A workspace with the string `long`, of which no block is fetched.
    fn with_a_long_string(blocks: usize) -> Workspace<'static> {
        let mut workspace = Workspace::new(kv_redis::level::NEWEST);
        let claim = Claim {
            keys: [(Bytes::from("long"), true)].into(),
            ..Claim::default()
        };
        let key_states = vec![KeyState {
            len: (blocks * Threshold::StringBlock.get()) as u64,
            ..KeyState::default()
        }];
        let shard_read = ShardRead {
            key_states,
            ..ShardRead::default()
        };
        workspace.add(0, &claim, shard_read);
        workspace
    }

    fn read_block(number: usize) -> Op {
        let start = (number * Threshold::StringBlock.get()) as i64;
        Op::Read(Read::GetRange("long".into(), start, start))
    }

    #[test]
    fn one_execution_finds_the_pages_of_several_commands_and_no_key_by_speculation() {
        let mut workspace = with_a_long_string(8);
        for number in [1, 5, 3] {
            assert!(workspace.run_for_script(&read_block(number)).is_ok());
        }
        let astray = Op::Read(Read::Get("astray".into()));
        assert_eq!(workspace.run_for_script(&astray), Ok(Reply::Null));
        let Some(MissingData::Pages(requests)) = workspace.missing_data() else {
            panic!("only pages are missing");
        };
        assert_eq!(requests[0].1.numbers, [1, 3, 5]);
    }

    #[test]
    fn many_calls_are_repeated_without_their_script_while_the_first_misses_a_page() {
        let mut clean = with_a_long_string(8);
        let mut workspace = clean.clone();
        for number in 0..MIN_REPEATED_CALLS {
            assert!(workspace.run_for_script(&read_block(number % 2)).is_ok());
        }
        let calls = workspace.take_missed_calls();
        assert!(clean.repeat_calls(&calls[1..]).is_none());
        let repeated = clean.repeat_calls(&calls).expect("no block is fetched");
        assert_eq!(repeated.missing_data(), workspace.missing_data());

        let block = Bytes::from(vec![0; Threshold::StringBlock.get()]);
        let requests = repeated.missing_page_requests();
        clean.supply(&requests[0].1, vec![(0, block.clone()), (1, block)]);
        assert!(clean.repeat_calls(&calls).is_none());
    }

    #[test]
    fn speculation_ends_after_a_limited_number_of_calls_or_pages() {
        let mut workspace = with_a_long_string(8);
        let repeats = |_: &u32| workspace.run_for_script(&read_block(1)).is_ok();
        let calls = (0..2 * MAX_SPECULATIVE_CALLS).take_while(repeats).count();
        assert_eq!(calls, 1 + MAX_SPECULATIVE_CALLS as usize);

        let mut workspace = with_a_long_string(100);
        let goes_on = |number: &usize| workspace.run_for_script(&read_block(*number)).is_ok();
        assert!((0..100).take_while(goes_on).count() < 100);
        assert_eq!(workspace.missing_bytes(), Threshold::HeavyBytes.get() / 4);
    }
}
