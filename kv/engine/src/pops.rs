//! Tracks a pop, such as `BRPOP`, from when it is sent to its group until its client has the reply,
//! so that no element is lost if the client goes away in between.
//!
//! The connection calls [`Pop::follow`] before it hands the command to the engine. Two things then
//! end independently. The engine learns the outcome, perhaps long after the command has got an
//! error. And the connection either sends the reply, or drops its [`Pop`]. Whichever comes second
//! starts the [return](kv_redis::returns) of elements that were taken and not sent.

use kv_redis::{Reply, Words};
use kv_wire::api::{Op, Outcome};
use kv_wire::step::{AtomicWrite, Step, StepReply, WriteResult};
use kv_wire::txn_batch::{JobOutcome, JobsReport};
use std::sync::{Arc, Mutex};
use world::clock::Duration;
use world::sync::lock;

/// How long the outcome of a pop is awaited, or its return is retried. After that, the group may
/// have forgotten the session.
pub const LONGEST: Duration = Duration::from_secs(3600);

/// Makes a [`Return`] for each pop that is abandoned.
pub type Returner = Arc<dyn Fn() -> Return + Send + Sync>;

/// Accepts the operation that puts back the elements of one pop, and keeps the server from stopping
/// until then. It is called in destructors, so it must not spawn a task.
pub type Return = Box<dyn FnOnce(kv_redis::Op) + Send>;

/// How far the engine and the connection have got with one pop.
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

/// The state of a tracked pop. It is attached to the command's [`Words`], so every clone of the
/// command shares it.
struct Delivery {
    state: Mutex<State>,
    returner: Returner,
}

impl Delivery {
    fn of(words: &Words) -> Option<&Delivery> {
        words.attachment()?.downcast_ref()
    }

    /// Records the reply of the pop, or with `None` that its connection has given it up. Once both
    /// have happened, starts the return of the elements.
    fn advance(&self, pop: &Words, reply: Option<&Reply>) {
        let mut state = lock(&self.state);
        let (next, unsent) = match (std::mem::replace(&mut *state, State::Over), reply) {
            (State::Awaited, Some(reply)) => (State::Popped(reply.clone()), None),
            (State::Awaited, None) => (State::Abandoned((self.returner)()), None),
            (State::Popped(reply), None) => (
                State::Over,
                pop.return_of(&reply).zip(Some((self.returner)())),
            ),
            (State::Abandoned(put_back), Some(reply)) => {
                (State::Over, pop.return_of(reply).zip(Some(put_back)))
            }
            (same, _) => (same, None),
        };
        *state = next;
        drop(state);
        unsent.into_iter().for_each(|(op, put_back)| put_back(op));
    }
}

/// A connection's handle on a pop. If it is dropped without [`Pop::sent`], the popped elements are
/// put back.
pub struct Pop(Words);

impl Pop {
    /// Starts to track an operation, and stamps it with the wall-clock time. Returns `None` if the
    /// operation is not a pop.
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

    /// Records the reply that the connection is about to send. Returns the handle if the reply has
    /// elements, for the caller to keep until it is sent.
    pub fn replied(self, reply: &Reply) -> Option<Pop> {
        note_reply(&self.0, reply);
        if matches!(reply, Reply::Null | Reply::NullArray) {
            self.sent();
            return None;
        }
        may_have_elements(reply).then_some(self)
    }

    /// Records that a byte of the reply may have left, so that the elements are never put back.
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

/// Returns the words of a write if it is a single pop that this server tracks.
pub(crate) fn followed(ops: &[Op]) -> Option<&Words> {
    match ops {
        [op] => op.words().filter(|words| Delivery::of(words).is_some()),
        _ => None,
    }
}

/// Records the outcomes of a write that has taken effect, if it is a tracked pop.
fn note(pop: Option<&Words>, outcomes: &[Outcome]) {
    if let (Some(pop), [Outcome::Reply(reply)]) = (pop, outcomes) {
        note_reply(pop, reply);
    }
}

/// The pops of a transaction, with the outcomes that they have if it commits.
pub(crate) type ComputedPops = Arc<Mutex<Vec<(Words, Vec<Outcome>)>>>;

/// Replaces the [`ComputedPops`] by the pops among the writes of the transaction's latest
/// execution.
pub(crate) fn compute<'a>(
    computed: Option<&ComputedPops>,
    writes: impl Iterator<Item = (Option<&'a Words>, &'a Vec<Outcome>)>,
) {
    if let Some(computed) = computed {
        let pops = writes.filter_map(|(pop, outcomes)| Some((pop?.clone(), outcomes.clone())));
        *lock(computed) = pops.collect();
    }
}

/// Records the outcomes of the pops in a batch leader's report. `jobs` has an item for each job of
/// the report, which is `None` unless the job is a pop.
pub(crate) fn note_job_outcomes<'a>(
    jobs: impl Iterator<Item = Option<&'a Words>>,
    report: &JobsReport,
) {
    for (pop, outcome) in jobs.zip(&report.outcomes) {
        if let JobOutcome::Done(outcomes) = outcome {
            note(pop, outcomes);
        }
    }
}

/// Whether the reply to a step may decide the outcome of a pop. `computed` has the pops of the
/// transaction that sends the step, if any.
pub(crate) fn concern(step: &Step, computed: Option<&ComputedPops>) -> bool {
    step.writes()
        .any(|AtomicWrite(ops)| followed(ops).is_some())
        || computed.is_some() && step.commits().next().is_some()
}

/// Records the outcomes of the pops that the reply to a step decides.
pub(crate) fn note_step(step: &Step, computed: Option<&ComputedPops>, reply: &StepReply) {
    let note_run = |writes: &[AtomicWrite], written: &[WriteResult]| {
        for (AtomicWrite(ops), outcomes) in writes.iter().zip(written) {
            note(followed(ops), outcomes.as_deref().unwrap_or_default());
        }
    };
    match (step, reply, computed) {
        (Step::Run(writes), StepReply::Ran(written, _), _) => note_run(writes, written),
        (Step::Shared(shares), StepReply::Shared(results), _) => {
            let each = shares.iter().zip(results);
            each.for_each(|(share, (written, _))| note_run(share.writes(), written));
        }
        // The step is a commit, so the computed outcomes have taken effect.
        (_, StepReply::Done, Some(computed)) => {
            let pops = lock(computed);
            pops.iter()
                .for_each(|(pop, outcomes)| note(Some(pop), outcomes));
        }
        _ => {}
    }
}
