//! What a transaction charges to the [account](world::account) of its process.

use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use kv_thresholds::Threshold;
use kv_wire::txn::workspace::Workspace;
use world::account::{Account, Charge, Need, SMALL, Use};
use world::clock::{Duration, Instant, now, sleep};
use world::memory::{available, resident};

/// A value that is fetched or made is in memory so many times: in the copy of its key, in the
/// changes, and in the request that commits them.
const COPIES: usize = 3;
/// A run may allocate so many bytes without a charge. Only a few threads compute at a time.
const FREE_HEAP: usize = 1 << 20;
/// Time between two looks at the replies that clients have not taken.
const LOOK: Duration = Duration::from_millis(20);

/// The memory of one attempt of a transaction.
pub(super) struct TxnMemory {
    charge: Charge,
    /// Bytes of the values that were fetched before the first run.
    loaded: usize,
    /// Bytes that its commands may allocate while they run.
    heap: usize,
}

fn late(account: &Account) -> Failure {
    account.note_refusal();
    Failure::unavailable("the server is overloaded: other commands have held the memory it needs")
}

/// A small transaction keeps half of its time, or its commit might end in `UNKNOWN`.
fn end_of_wait(patience: &TxnDeadline) -> Instant {
    match patience.may_go_on() {
        true => patience.long_deadline(),
        false => now() + patience.deadline().saturating_duration_since(now()) / 2,
    }
}

impl TxnMemory {
    pub(super) fn new(account: &Account) -> TxnMemory {
        let charge = account.charge(Use::Transactions);
        TxnMemory {
            charge,
            loaded: 0,
            heap: 0,
        }
    }

    /// Whether it is the one transaction of its process that may exceed the account.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.charge.is_overdrawn()
    }

    /// Waits for the memory of the values that are fetched before the first run.
    pub(super) async fn load(
        &mut self,
        bytes: usize,
        patience: &TxnDeadline,
    ) -> Result<(), Failure> {
        self.loaded = bytes;
        self.fetch(0, patience).await
    }

    /// Waits for the memory of so many bytes of pages in all.
    pub(super) async fn fetch(
        &mut self,
        pages: usize,
        patience: &TxnDeadline,
    ) -> Result<(), Failure> {
        self.grow(COPIES * (self.loaded + pages) + self.heap, patience)
            .await
    }

    /// The bytes that a command may allocate while it runs, as for a parsed document.
    pub(super) fn heap(&self) -> usize {
        self.heap.max(FREE_HEAP)
    }

    /// Waits until that is at least `bytes`. Beyond the account, the machine must have them.
    pub(super) async fn allocate(
        &mut self,
        bytes: usize,
        patience: &TxnDeadline,
    ) -> Result<(), Failure> {
        // Some room for growth spares a script a further run for each change of a document.
        let more = bytes + bytes / 8 - self.heap;
        self.grow(self.charge.bytes() + more, patience).await?;
        self.heap += more;
        let free = || Some(available()?.saturating_sub(resident()?));
        match self.is_overdrawn().then(free).flatten() {
            Some(free) if free < bytes as u64 => Err(Failure::Invalid(format!(
                "this command needs about {} MiB of memory, and its server's machine or container \
                 has {} MiB left",
                bytes >> 20,
                free >> 20
            ))),
            _ => Ok(()),
        }
    }

    /// Gives back all but what the result of its last run takes.
    pub(super) fn trim(&mut self, needed: ResultMemory) {
        self.charge.set(needed.bytes);
        self.heap = 0;
    }

    /// The bytes for the result of a run. Its replies are held as values, and then encoded.
    pub(super) fn needed_for(&self, run: &Workspace<'_>, pages: usize) -> ResultMemory {
        ResultMemory {
            bytes: COPIES * run.growth().max(self.loaded + pages) + 2 * run.replies,
            has_long_reply: run.replies > Threshold::LongReply.get(),
        }
    }

    /// Whether the result of a run may be kept without a wait.
    pub(super) fn try_keep(&mut self, needed: ResultMemory) -> bool {
        self.try_grow(needed.bytes) && !self.waits_for_readers(needed)
    }

    /// Waits until it may be kept.
    pub(super) async fn keep(
        &mut self,
        needed: ResultMemory,
        patience: &TxnDeadline,
    ) -> Result<(), Failure> {
        self.grow(needed.bytes, patience).await?;
        let deadline = end_of_wait(patience);
        while self.waits_for_readers(needed) {
            if now() + LOOK >= deadline {
                return Err(late(self.charge.account()));
            }
            sleep(LOOK).await;
        }
        patience.progress();
        Ok(())
    }

    /// A reply outlives the charge of its transaction, so unread ones would add up.
    fn waits_for_readers(&self, needed: ResultMemory) -> bool {
        needed.has_long_reply && self.charge.account().has_many_replies()
    }

    /// A small transaction never waits: admission control bounds their number.
    fn try_grow(&mut self, bytes: usize) -> bool {
        if bytes <= SMALL {
            self.charge.set(bytes.max(self.charge.bytes()));
        }
        self.charge.try_grow(bytes, Need::Necessary)
    }

    async fn grow(&mut self, bytes: usize, patience: &TxnDeadline) -> Result<(), Failure> {
        if self.try_grow(bytes) {
            return Ok(());
        }
        let has_grown = Box::pin(self.charge.grow(bytes, end_of_wait(patience))).await;
        patience.progress();
        has_grown
            .then_some(())
            .ok_or_else(|| late(self.charge.account()))
    }
}

/// What the result of a run takes.
#[derive(Clone, Copy)]
pub(super) struct ResultMemory {
    bytes: usize,
    has_long_reply: bool,
}
