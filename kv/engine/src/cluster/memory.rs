//! Charges the memory of a transaction to the [account](world::account) of its process.
//!
//! A transaction reserves memory before it fetches values or *pages*, the pieces of collections and
//! long strings, when a command needs more heap, and before it keeps the result of an execution. If
//! the account is exhausted, it waits. This backpressure keeps many large commands together from
//! exhausting a server's memory.

use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use kv_thresholds::Threshold;
use kv_wire::txn::workspace::Workspace;
use world::account::{Account, Charge, Need, SMALL, Use};
use world::clock::{Duration, Instant, now, sleep};
use world::memory::{available, resident};

/// A value that is fetched or made is in memory this many times: in the workspace, in the changes,
/// and in the request that commits them.
const COPIES: usize = 3;
/// An execution may allocate this many bytes without a charge. Only a few threads compute at a
/// time.
const FREE_HEAP: usize = 1 << 20;
/// The interval at which a waiting transaction checks whether clients have read their replies.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The memory of one attempt of a transaction.
pub(super) struct TxnMemory {
    charge: Charge,
    /// The bytes of the values that were fetched before the first execution.
    loaded: usize,
    /// The bytes that are charged for what commands allocate while they execute.
    heap: usize,
}

/// Counts a refusal, and returns the error of a transaction that has waited for memory in vain.
fn overloaded(account: &Account) -> Failure {
    account.note_refusal();
    Failure::unavailable("the server is overloaded: other commands have held the memory it needs")
}

/// When a wait for memory must end. A small transaction keeps half of its remaining time, or else
/// its commit might time out, and end in `UNKNOWN`.
fn end_of_wait(txn_deadline: &TxnDeadline) -> Instant {
    match txn_deadline.may_go_on() {
        true => txn_deadline.long_deadline(),
        false => now() + txn_deadline.deadline().saturating_duration_since(now()) / 2,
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

    /// Whether this is the one transaction of the process that may exceed the account.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.charge.is_overdrawn()
    }

    /// Reserves memory for the values that are fetched before the first execution, waiting if it
    /// must.
    pub(super) async fn load(
        &mut self,
        bytes: usize,
        txn_deadline: &TxnDeadline,
    ) -> Result<(), Failure> {
        self.loaded = bytes;
        // No pages are fetched yet.
        self.fetch(0, txn_deadline).await
    }

    /// Reserves memory for a total of `page_bytes` of fetched pages, waiting if it must.
    pub(super) async fn fetch(
        &mut self,
        page_bytes: usize,
        txn_deadline: &TxnDeadline,
    ) -> Result<(), Failure> {
        self.grow(
            COPIES * (self.loaded + page_bytes) + self.heap,
            txn_deadline,
        )
        .await
    }

    /// The bytes that a command may allocate while it executes, as for a parsed document.
    pub(super) fn heap(&self) -> usize {
        self.heap.max(FREE_HEAP)
    }

    /// Raises [`TxnMemory::heap`] to at least `bytes`, waiting if it must. If that overdraws the
    /// account, it fails unless the machine has that much memory free.
    pub(super) async fn allocate(
        &mut self,
        bytes: usize,
        txn_deadline: &TxnDeadline,
    ) -> Result<(), Failure> {
        // Some headroom spares a script a further execution each time that a document grows.
        let more = bytes + bytes / 8 - self.heap;
        self.grow(self.charge.bytes() + more, txn_deadline).await?;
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

    /// Gives back all memory but what the result of the last execution needs.
    pub(super) fn trim(&mut self, needed: ResultMemory) {
        self.charge.set(needed.bytes);
        self.heap = 0;
    }

    /// Computes the memory for the result of an execution. Replies count twice, because they are
    /// held as values and then encoded.
    pub(super) fn needed_for(&self, workspace: &Workspace<'_>, page_bytes: usize) -> ResultMemory {
        ResultMemory {
            bytes: COPIES * workspace.growth().max(self.loaded + page_bytes)
                + 2 * workspace.replies,
            has_long_reply: workspace.replies > Threshold::LongReply.get(),
        }
    }

    /// Tries to reserve the memory for a result without waiting, and returns whether the result may
    /// be kept.
    pub(super) fn try_keep(&mut self, needed: ResultMemory) -> bool {
        self.try_grow(needed.bytes) && !self.waits_for_readers(needed)
    }

    /// Reserves the memory for a result, and waits until the result may be kept.
    pub(super) async fn keep(
        &mut self,
        needed: ResultMemory,
        txn_deadline: &TxnDeadline,
    ) -> Result<(), Failure> {
        self.grow(needed.bytes, txn_deadline).await?;
        let deadline = end_of_wait(txn_deadline);
        while self.waits_for_readers(needed) {
            if now() + POLL_INTERVAL >= deadline {
                return Err(overloaded(self.charge.account()));
            }
            sleep(POLL_INTERVAL).await;
        }
        txn_deadline.progress();
        Ok(())
    }

    /// Whether a long reply has to wait until clients have read earlier replies. A reply outlives
    /// the charge of its transaction, so unread replies would add up.
    fn waits_for_readers(&self, needed: ResultMemory) -> bool {
        needed.has_long_reply && self.charge.account().has_many_replies()
    }

    /// Tries to raise the charge to `bytes` without waiting. That always succeeds for small
    /// transactions, since admission control bounds their number.
    fn try_grow(&mut self, bytes: usize) -> bool {
        if bytes <= SMALL {
            self.charge.set(bytes.max(self.charge.bytes()));
        }
        self.charge.try_grow(bytes, Need::Necessary)
    }

    /// Raises the charge to `bytes`, and waits for the account if necessary.
    async fn grow(&mut self, bytes: usize, txn_deadline: &TxnDeadline) -> Result<(), Failure> {
        if self.try_grow(bytes) {
            return Ok(());
        }
        let has_grown = Box::pin(self.charge.grow(bytes, end_of_wait(txn_deadline))).await;
        txn_deadline.progress();
        has_grown
            .then_some(())
            .ok_or_else(|| overloaded(self.charge.account()))
    }
}

/// The memory that the result of an execution needs.
#[derive(Clone, Copy)]
pub(super) struct ResultMemory {
    bytes: usize,
    has_long_reply: bool,
}
