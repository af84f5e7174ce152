//! Connects a caller that waits for a write with the write session that sends it. `writers.rs`
//! makes a [`pair`] for each write, keeps the [`Waiter`], and hands the [`PendingWrite`] to the
//! session's task.
//!
//! Either the write is sent first, and its outcome is then unknown until it is answered. Or the
//! caller gives up first, and the write is then never sent. One atomic state decides, so a caller
//! whose timeout has passed knows which it was.
//!
//! A request for locks that is given up after it was sent is *withdrawn*. The session then goes on
//! until it knows whether the request was executed, and the result goes to whoever releases the
//! locks.

use crate::failure::Failure;
use kv_wire::api::Outcome;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use tokio::sync::oneshot;
use world::clock::{Duration, Instant, now};

/// The write session's view of a caller that waits for a result of type `D`.
pub trait WriteHandle<D = Vec<Outcome>> {
    /// Marks the write as sent. False when the caller has given up or is out of time: the write
    /// must not be sent.
    fn start(&self) -> bool;
    /// Marks the write as not sent, because every attempt certainly had no effect.
    fn take_back(&self);
    /// True while the caller waits.
    fn wanted(&self) -> bool;
    /// True while the write must not be sent again, but somebody still awaits its result.
    fn is_withdrawn(&self) -> bool;
    /// Hands the result to the caller.
    fn finish(self, result: WriteResult<D>);
}

/// One outcome per operation, or why the write failed.
pub type WriteResult<D = Vec<Outcome>> = Result<D, Failure>;

/// The write has not been sent, or all its attempts certainly had no effect.
const WAITING: u8 = 0;
/// An attempt may have had an effect.
const SENT: u8 = 1;
/// The caller has given up.
const GONE: u8 = 2;
/// The caller has given up after an attempt that may have had an effect, and passed the result on.
const WITHDRAWN: u8 = 3;

/// Takes over the receiver of a withdrawn write's result.
pub type OnWithdrawal<D> = Box<dyn FnOnce(oneshot::Receiver<WriteResult<D>>) + Send + Sync>;

/// The time that a write has.
#[derive(Clone, Copy)]
pub struct WriteTime {
    /// When the caller began to wait.
    pub began: Instant,
    /// After this moment, the write is sent only if an earlier attempt may have had an effect.
    pub latest_start: Instant,
    /// When the caller gives up. The session checks this too, because if the whole process was
    /// suspended, its task may wake before the caller does.
    pub deadline: Instant,
}

/// The write session's half of a [`pair`].
pub struct PendingWrite<D = Vec<Outcome>> {
    state: Arc<AtomicU8>,
    reply: oneshot::Sender<WriteResult<D>>,
    time: WriteTime,
}

/// The caller's half of a [`pair`]. Dropping it gives up the write.
pub struct Waiter<D = Vec<Outcome>> {
    state: Arc<AtomicU8>,
    /// `None` once the caller has the result, or has given up.
    reply: Option<oneshot::Receiver<WriteResult<D>>>,
    on_withdrawal: Option<OnWithdrawal<D>>,
}

/// Creates both halves for one write.
pub fn pair<D>(
    time: WriteTime,
    on_withdrawal: Option<OnWithdrawal<D>>,
) -> (PendingWrite<D>, Waiter<D>) {
    let state = Arc::new(AtomicU8::new(WAITING));
    let (sender, receiver) = oneshot::channel();
    (
        PendingWrite {
            state: state.clone(),
            reply: sender,
            time,
        },
        Waiter {
            state,
            reply: Some(receiver),
            on_withdrawal,
        },
    )
}

impl<D> PendingWrite<D> {
    /// Whether the write has waited for half of its time, and has less left than it is `expected`
    /// to take. It would then end with an unknown outcome, and delay others that could still
    /// succeed.
    pub(crate) fn is_late(&self, expected: Duration) -> bool {
        let left = self.time.deadline.saturating_duration_since(now());
        left < expected.min(self.time.began.elapsed())
    }
}

impl<D> WriteHandle<D> for PendingWrite<D> {
    fn start(&self) -> bool {
        if now() > self.time.latest_start {
            return now() <= self.time.deadline && self.state.load(SeqCst) == SENT;
        }
        match self.state.compare_exchange(WAITING, SENT, SeqCst, SeqCst) {
            Ok(_) => true,
            Err(state) => state == SENT,
        }
    }

    fn take_back(&self) {
        // Fails when the caller has given up, which must stay so.
        let _ = self.state.compare_exchange(SENT, WAITING, SeqCst, SeqCst);
    }

    fn wanted(&self) -> bool {
        matches!(self.state.load(SeqCst), WAITING | SENT)
    }

    fn is_withdrawn(&self) -> bool {
        self.state.load(SeqCst) == WITHDRAWN && !self.reply.is_closed()
    }

    fn finish(self, result: WriteResult<D>) {
        let _ = self.reply.send(result);
    }
}

impl<D> Waiter<D> {
    /// Waits for the result. `None` when the session's task has ended without one.
    pub async fn result(&mut self) -> Option<WriteResult<D>> {
        let result = self.reply.as_mut()?.await.ok()?;
        self.reply = None;
        Some(result)
    }

    /// Gives up the write. Returns its result if that has arrived by now. Otherwise the error is
    /// true when an attempt may have had an effect.
    pub fn give_up(mut self) -> Result<WriteResult<D>, bool> {
        let was_sent = self.stop_waiting();
        let result = self.reply.as_mut().and_then(|it| it.try_recv().ok());
        self.reply.take_if(|_| result.is_some());
        result.ok_or(was_sent)
    }

    /// Marks the write as given up or withdrawn. Returns whether an attempt may have had an effect.
    fn stop_waiting(&self) -> bool {
        let next = |state| match state {
            SENT if self.on_withdrawal.is_some() => Some(WITHDRAWN),
            WAITING | SENT => Some(GONE),
            _ => None,
        };
        self.state.try_update(SeqCst, SeqCst, next) == Ok(SENT)
    }
}

impl<D> Drop for Waiter<D> {
    fn drop(&mut self) {
        self.stop_waiting();
        if let Some((reply, take_over)) = self.reply.take().zip(self.on_withdrawal.take())
            && self.state.load(SeqCst) == WITHDRAWN
        {
            take_over(reply);
        }
    }
}

#[test]
fn after_its_latest_start_a_write_is_sent_only_if_it_was_sent_before() {
    use world::clock::sleep;
    world::testing::block_on_test(async {
        let second = Duration::from_secs(1);
        let time = WriteTime {
            began: now(),
            latest_start: now() + second,
            deadline: now() + 3 * second,
        };
        let [(early, sent), (late, unsent)] = [(); 2].map(|()| pair::<()>(time, None));
        assert!(early.start());
        sleep(2 * second).await;
        assert!(early.start() && !late.start());
        sleep(2 * second).await;
        assert!(!early.start());
        assert!(matches!(
            (sent.give_up(), unsent.give_up()),
            (Err(true), Err(false))
        ));
    });
}
