//! Follows a pop from its sending until its client has the reply, so that no element is lost.
//!
//! Two things end independently. The engine learns the outcome, perhaps long after the command has
//! got an error. And the connection either sends the reply, or drops its [`Pop`]. Whichever comes
//! second starts the [return](kv_redis::returns) of elements that were taken and not sent.

use kv_redis::{Reply, Words};
use kv_wire::api::{Op, Outcome};
use kv_wire::step::{AtomicWrite, Step, StepReply, WriteResult};
use kv_wire::txn_batch::{JobOutcome, JobsReport};
use std::sync::{Arc, Mutex};
use world::clock::Duration;
use world::sync::lock;

/// Longest time in which the outcome of a pop is awaited, or its return is tried. After it, the
/// group may have forgotten the session.
pub const LONGEST: Duration = Duration::from_secs(3600);

/// Makes a [`Return`] for each pop that is abandoned.
pub type Returner = Arc<dyn Fn() -> Return + Send + Sync>;

/// Takes the return of one pop, and keeps its server from stopping before that. It is called in
/// destructors, so it must not spawn a task.
pub type Return = Box<dyn FnOnce(kv_redis::Op) + Send>;

enum State {
    /// The connection lives, and the pop is not known to have taken anything.
    Awaited,
    /// The pop has this reply, which the connection may still send.
    Popped(Reply),
    /// The connection will send no element of the pop.
    Abandoned(Return),
    /// The pop's elements were sent or returned.
    Over,
}

/// What is attached to the words of a pop.
struct Delivery {
    state: Mutex<State>,
    returner: Returner,
}

impl Delivery {
    fn of(words: &Words) -> Option<&Delivery> {
        words.attachment()?.downcast_ref()
    }

    /// Takes in the reply of the pop, or without one that its connection has given it up.
    fn advance(&self, pop: &Words, reply: Option<&Reply>) {
        let mut state = lock(&self.state);
        let (next, unsent) = match (std::mem::replace(&mut *state, State::Over), reply) {
            (State::Awaited, Some(reply)) => (State::Popped(reply.clone()), None),
            (State::Awaited, None) => (State::Abandoned((self.returner)()), None),
            (State::Popped(reply), None) => (
                State::Over,
                pop.return_of(&reply).zip(Some((self.returner)())),
            ),
            (State::Abandoned(to), Some(reply)) => {
                (State::Over, pop.return_of(reply).zip(Some(to)))
            }
            (same, _) => (same, None),
        };
        *state = next;
        drop(state);
        unsent.into_iter().for_each(|(op, to)| to(op));
    }
}

/// A connection's share in a pop. Unless [`Pop::sent`] is called, its elements go back.
pub struct Pop(Words);

impl Pop {
    /// Begins to follow an operation if it is a pop, and stamps it with a time of day.
    pub fn follow(op: &mut kv_redis::Op, unix_ms: i64, returner: &Returner) -> Option<Pop> {
        let kv_redis::Op::Write(kv_redis::Write::Words(words)) = op else {
            return None;
        };
        words.popped_kind()?;
        let (state, returner) = (Mutex::new(State::Awaited), returner.clone());
        words.stamp_pop(
            unix_ms.max(1) as u64,
            Arc::new(Delivery { state, returner }),
        );
        Some(Pop(words.clone()))
    }

    /// Takes in what its connection is about to send. `None`: that has no element.
    pub fn replied(self, reply: &Reply) -> Option<Pop> {
        note_reply(&self.0, reply);
        if matches!(reply, Reply::Null | Reply::NullArray) {
            self.sent();
            return None;
        }
        may_have_elements(reply).then_some(self)
    }

    /// A byte of the reply may have left, so the elements never go back.
    pub fn sent(self) {
        if let Some(delivery) = Delivery::of(&self.0) {
            *lock(&delivery.state) = State::Over;
        }
    }
}

impl Drop for Pop {
    fn drop(&mut self) {
        if let Some(delivery) = Delivery::of(&self.0) {
            delivery.advance(&self.0, None);
        }
    }
}

fn may_have_elements(reply: &Reply) -> bool {
    !matches!(reply, Reply::Null | Reply::NullArray | Reply::Error(_))
}

fn note_reply(pop: &Words, reply: &Reply) {
    if let Some(delivery) = Delivery::of(pop).filter(|_| may_have_elements(reply)) {
        delivery.advance(pop, Some(reply));
    }
}

/// The words of a write that is a pop which this server follows.
pub(crate) fn followed(ops: &[Op]) -> Option<&Words> {
    match ops {
        [op] => op.words().filter(|words| Delivery::of(words).is_some()),
        _ => None,
    }
}

/// Takes in the outcomes of a pop that has taken effect.
fn note(pop: Option<&Words>, outcomes: &[Outcome]) {
    if let (Some(pop), [Outcome::Reply(reply)]) = (pop, outcomes) {
        note_reply(pop, reply);
    }
}

/// The pops of a transaction, with the outcomes that they have if it commits.
pub(crate) type Computed = Arc<Mutex<Vec<(Words, Vec<Outcome>)>>>;

/// Replaces the [`Computed`] pops by those among the writes of the transaction's latest run.
pub(crate) fn compute<'a>(
    computed: Option<&Computed>,
    writes: impl Iterator<Item = (Option<&'a Words>, &'a Vec<Outcome>)>,
) {
    if let Some(computed) = computed {
        let pops = writes.filter_map(|(pop, outcomes)| Some((pop?.clone(), outcomes.clone())));
        *lock(computed) = pops.collect();
    }
}

/// Takes in the report on consecutive jobs, of which some are pops.
pub(crate) fn note_fates<'a>(jobs: impl Iterator<Item = Option<&'a Words>>, report: &JobsReport) {
    for (pop, fate) in jobs.zip(&report.fates) {
        if let JobOutcome::Done(outcomes) = fate {
            note(pop, outcomes);
        }
    }
}

/// Whether the result of a step may tell the outcome of a pop. `computed` is of its coordinator.
pub(crate) fn concern(step: &Step, computed: Option<&Computed>) -> bool {
    step.writes()
        .any(|AtomicWrite(ops)| followed(ops).is_some())
        || computed.is_some() && step.commits().next().is_some()
}

/// Takes in the result of a step that may tell the outcome of a pop.
pub(crate) fn note_step(step: &Step, computed: Option<&Computed>, stepped: &StepReply) {
    let note_run = |writes: &[AtomicWrite], written: &[WriteResult]| {
        for (AtomicWrite(ops), outcomes) in writes.iter().zip(written) {
            note(followed(ops), outcomes.as_deref().unwrap_or_default());
        }
    };
    match (step, stepped, computed) {
        (Step::Run(writes), StepReply::Ran(written, _), _) => note_run(writes, written),
        (Step::Shared(shares), StepReply::Shared(all), _) => {
            let each = shares.iter().zip(all);
            each.for_each(|(share, (written, _))| note_run(share.writes(), written));
        }
        (_, StepReply::Done, Some(computed)) => {
            let all = lock(computed);
            all.iter().for_each(|(pop, own)| note(Some(pop), own));
        }
        _ => {}
    }
}
