//! A limit for the commands that wait to be applied, by bytes and by number.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::fair_gate::FairGate;

/// What a command counts besides its bytes. However short it is, every member has to store, commit
/// and apply it. So a few thousand of them can wait, not millions.
pub(crate) const COMMAND_BYTES: usize = 4 << 10;

/// A command's share of the limit. It is dropped when the command is applied or has failed.
pub(crate) type Admitted = OwnedSemaphorePermit;

/// Admits commands in the order in which they arrived, each when there is space for all of it. So
/// short commands cannot overtake a long one again and again.
pub(crate) struct Admission {
    bytes: usize,
    space: Arc<Semaphore>,
    turn: FairGate,
}

impl Admission {
    pub(crate) fn new(bytes: usize) -> Admission {
        let bytes = bytes.min(u32::MAX as usize);
        Admission {
            bytes,
            space: Arc::new(Semaphore::new(bytes)),
            turn: FairGate::default(),
        }
    }

    /// Bytes of the commands that were admitted and are not applied yet.
    pub(crate) fn taken(&self) -> usize {
        self.bytes.saturating_sub(self.space.available_permits())
    }

    /// A command that is larger than the limit takes all of it.
    fn cost(&self, command: usize) -> u32 {
        (command + COMMAND_BYTES).min(self.bytes) as u32
    }

    /// Admits a command of `command` bytes, if there is space and no other command waits.
    pub(crate) fn try_pass(&self, command: usize) -> Option<Admitted> {
        let space = self.turn.is_clear().then(|| self.space.clone())?;
        space.try_acquire_many_owned(self.cost(command)).ok()
    }

    /// Waits until a command of `command` bytes is admitted, then runs `enter`.
    ///
    /// `enter` is polled once before the next command has its turn. So commands also keep their
    /// order in the queue in which `enter` places them. Returns `None` only if the semaphore were
    /// closed, which never happens.
    pub(crate) async fn pass<F: Future>(
        &self,
        command: usize,
        enter: impl FnOnce(Admitted) -> F,
    ) -> Option<F::Output> {
        let cost = self.cost(command);
        let in_turn = async {
            let share = self.space.clone().acquire_many_owned(cost).await.ok()?;
            let mut entering = Box::pin(enter(share));
            let first = poll_fn(|cx| Poll::Ready(entering.as_mut().poll(cx))).await;
            Some((first, entering))
        };
        match self.turn.pass(in_turn).await? {
            (Poll::Ready(entered), _) => Some(entered),
            (Poll::Pending, entering) => Some(entering.await),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use world::sync::lock;
    use world::testing::block_on_test;

    /// Space for all of them comes at once, and the last is polled first.
    #[test]
    fn commands_that_wait_for_space_enter_in_their_order() {
        block_on_test(async {
            let (admission, entered) = (Admission::new(4 * COMMAND_BYTES), Mutex::new(Vec::new()));
            let all = admission.try_pass(3 * COMMAND_BYTES);
            let entered = &entered;
            let pass = |n| admission.pass(0, move |_| async move { lock(entered).push(n) });
            let mut waiting: Vec<_> = (0..3).map(|n| Box::pin(pass(n))).collect();
            let first = poll_fn(|cx| {
                Poll::Ready(waiting.iter_mut().all(|w| w.as_mut().poll(cx).is_pending()))
            });
            assert!(first.await, "there is no space");
            drop(all);
            assert!(admission.try_pass(0).is_none(), "others wait");
            poll_fn(|cx| {
                for at in (0..waiting.len()).rev() {
                    if waiting[at].as_mut().poll(cx).is_ready() {
                        drop(waiting.remove(at));
                    }
                }
                match waiting.is_empty() {
                    true => Poll::Ready(()),
                    false => Poll::Pending,
                }
            })
            .await;
            assert_eq!(*lock(entered), [0, 1, 2]);
        });
    }
}
