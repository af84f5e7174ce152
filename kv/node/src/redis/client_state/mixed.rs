//! Executes the reads and writes of a pipeline together outside a burst, in one log entry or one
//! transaction, where the engine finds that this saves round trips. The connection tries this
//! first, and otherwise takes its consecutive reads or writes by themselves.

use super::piped::{Slot, write_completion};
use super::{ClientState, Completion, Phase};
use crate::redis::command_context::{Outcomes, PriorAttempt};
use bytes::Bytes;
use kv_engine::route::RetryReason;
use kv_engine::{LoadShare, Progress};
use kv_redis::Read;
use kv_thresholds::Threshold;
use kv_wire::api::Op;
use kv_wire::step::{AtomicWrite, lone_read};
use std::borrow::Cow;
use std::collections::VecDeque;
use world::clock::{Duration, Instant, now};
use world::net::BoxFuture;

/// For this long a connection does not repeat what has failed to save round trips.
const PAUSE: Duration = Duration::from_secs(1);
/// An attempt that executes fewer commands before a long reply has logged the others for little.
const FEW_COMMANDS: usize = 8;

/// What a connection has learned about sending its reads and writes together.
#[derive(Default)]
pub(super) struct Mixing {
    /// When an attempt last stopped after few commands, for lack of room.
    stopped: Option<Instant>,
    /// Until then no read goes along with writes, because the replies keep being long.
    unmixed_until: Option<Instant>,
    /// Until then the connection joins no shared transaction, because the last one has failed.
    unshared_until: Option<Instant>,
}

impl Mixing {
    /// Whether reads may go along with writes at this moment.
    pub(super) fn has_reads(&self, at: Instant) -> bool {
        self.unmixed_until.is_none_or(|until| until <= at)
    }

    /// Records that a burst or another attempt has stopped after so many commands.
    pub(super) fn note_stop(&mut self, executed: usize, reason: Option<RetryReason>) {
        if reason == Some(RetryReason::Heavy)
            && executed < FEW_COMMANDS
            && (self.stopped.replace(now())).is_some_and(|before| before.elapsed() < PAUSE)
        {
            world::mark!("read: long replies keep a connection's reads out of the log");
            self.unmixed_until = Some(now() + PAUSE);
        }
    }
}

/// How an attempt at reads and writes has ended.
pub(in crate::redis) struct MixedEnd {
    /// The completions of the first commands. There may be none.
    pub(in crate::redis) completions: Vec<Completion>,
    /// The other commands, which have had no effect.
    pub(in crate::redis) rest: VecDeque<Slot>,
    retry_reason: Option<RetryReason>,
}

/// What has already been tried for the first command of a slot.
fn prior_attempt(slot: &mut Slot) -> Option<&mut Option<PriorAttempt>> {
    match slot {
        Slot::Write(write) => Some(&mut write.prior_attempt),
        Slot::Reads(reads) => Some(&mut reads.prior_attempt),
        Slot::Scripts(_) | Slot::Ready(_) => None,
    }
}

/// The operations of each read or write in a slot.
fn commands(slot: &Slot) -> impl Iterator<Item = Cow<'_, [Op]>> {
    let (write, reads) = match slot {
        Slot::Write(write) => (Some(Cow::Borrowed(&write.ops[..])), None),
        Slot::Reads(reads) => (None, Some(&reads.queue)),
        Slot::Scripts(_) | Slot::Ready(_) => (None, None),
    };
    let as_ops =
        |read: &Read| Cow::<[Op]>::Owned(vec![Op::Redis(kv_redis::Op::Read(read.clone()))]);
    write
        .into_iter()
        .chain(reads.into_iter().flatten().map(as_ops))
}

/// How many of the first slots may go together: writes, and series of at most `most_reads` reads
/// beside them. 0 without a write.
fn count_together(queue: &VecDeque<Slot>, most_reads: usize) -> usize {
    let (mut after_write, mut reads) = (0, 0);
    for (index, slot) in queue.iter().enumerate() {
        match slot {
            Slot::Write(_) => (after_write, reads) = (index + 1, 0),
            Slot::Reads(more) if reads + more.queue.len() <= most_reads => {
                reads += more.queue.len()
            }
            Slot::Ready(_) => {}
            Slot::Reads(_) | Slot::Scripts(_) => return after_write,
        }
    }
    if after_write > 0 { queue.len() } else { 0 }
}

/// Takes the first commands out of `slots`, one for each result, and returns their completions and
/// the known replies between them.
fn complete(slots: &mut VecDeque<Slot>, results: Vec<Outcomes>) -> Vec<Completion> {
    let mut completions = Vec::with_capacity(results.len());
    let mut results = results.into_iter();
    while let Some(slot) = slots.pop_front() {
        match slot {
            Slot::Ready(completion) => completions.push(*completion),
            Slot::Write(write) if results.len() > 0 => {
                let outcomes = results.next().expect("a result is left");
                completions.push(write_completion(write.queued, outcomes).of_pop(write.pop));
            }
            Slot::Reads(mut reads) if results.len() > 0 => {
                for outcomes in results.by_ref().take(reads.queue.len()) {
                    reads.queue.pop_front();
                    completions.push(write_completion(None, outcomes));
                }
                if !reads.queue.is_empty() {
                    slots.push_front(Slot::Reads(reads));
                }
            }
            other => {
                slots.push_front(other);
                break;
            }
        }
    }
    completions
}

impl ClientState {
    /// Takes the first reads and writes out of `queue`, and executes them together. `None`: the
    /// first command has to take its usual route.
    pub(in crate::redis) fn mix_some(
        &self,
        queue: &mut VecDeque<Slot>,
        share: &mut LoadShare,
    ) -> Option<BoxFuture<MixedEnd>> {
        let prior = *prior_attempt(queue.front_mut()?)?;
        let prior = prior.filter(|prior| prior.retry_reason.is_some());
        // The command would meet the same obstacle again.
        if prior.is_some_and(|prior| prior.retry_reason != Some(RetryReason::Unreached)) {
            return None;
        }
        let (at, mixing) = (now(), &self.mixing);
        let has_reads = mixing.has_reads(at) && self.port.context.engine().may_log_reads();
        let most_reads = if has_reads {
            Threshold::LoggedReads.get()
        } else {
            0
        };
        let count = count_together(queue, most_reads);
        // The writes of one group share their entry anyway.
        let is_reads = |slot: &Slot| matches!(slot, Slot::Reads(_));
        if count < 2
            || !queue.range(..count).any(is_reads) && self.port.context.cluster().has_one_group()
        {
            return None;
        }
        // Writes that the cluster port forwards to any group need the context of another port.
        if matches!(&queue[0], Slot::Write(write) if self.phase_of(&write.ops) == Phase::Relay) {
            return None;
        }
        let context = self.context().after_attempt(prior);
        let may_transact = mixing.unshared_until.is_none_or(|until| until <= at);
        let together = queue.range(..count).flat_map(commands);
        let mixed = context.engine().plan_mixed(together, may_transact, share)?;
        // The replies wait for the invalidations of the keys that are written.
        let tracking = &self.port.shared.tracking;
        let echo = (tracking.is_used()).then(|| (tracking.clone(), mixed.commands().to_vec()));
        let mut rest = VecDeque::from_iter(queue.drain(..count));
        Some(Box::pin(async move {
            let echo = echo.map(|(tracking, commands)| (tracking.now(), tracking, commands));
            let Progress {
                results,
                retry_reason,
            } = context.execute(mixed).await;
            if let Some((since, tracking, commands)) = echo {
                let keys = written_keys(&commands[..results.len()]);
                if !keys.is_empty() {
                    // `false`: no other key is written.
                    tracking.echo(keys, false, since).await;
                }
            }
            // The next command keeps its timeout, of which this attempt has used a part.
            let began = prior.map_or(at, |prior| prior.began);
            let results = results.into_iter().map(|result| context.or_refusal(result));
            let completions = complete(&mut rest, results.collect());
            if let Some(next) = rest.front_mut().and_then(prior_attempt) {
                *next = Some(PriorAttempt {
                    began,
                    retry_reason,
                    long_reply_bytes: None,
                });
            }
            MixedEnd {
                completions,
                rest,
                retry_reason,
            }
        }))
    }

    /// Learns from the end of an attempt what the next commands should not try.
    pub(in crate::redis) fn note_mixed(&mut self, end: &MixedEnd) {
        self.mixing
            .note_stop(end.completions.len(), end.retry_reason);
        if end.retry_reason == Some(RetryReason::Unshared) {
            self.mixing.unshared_until = Some(now() + PAUSE);
        }
    }
}

/// The keys of the writes among these commands.
fn written_keys(commands: &[AtomicWrite]) -> Vec<Bytes> {
    let writes = commands
        .iter()
        .filter(|command| lone_read(&command.0).is_none());
    let ops = writes.flat_map(|write| &write.0);
    ops.flat_map(Op::key_list).cloned().collect()
}
