//! The account of all memory that grows with a server's clients.
//!
//! Whoever holds such memory has a [`Charge`]. The account *covers* a charge if the sum stays below
//! a ceiling, which is lower for larger charges and for those that only make work faster. So a
//! flood of large requests, or of pipelines for a group that is down, leaves room for small ones.
//!
//! | a charge | is covered while the account is at most |
//! |---|---|
//! | of up to 128 KiB | full |
//! | of up to 2 MiB | full, less a twentieth for each doubling beyond 128 KiB |
//! | that is larger, or small and [spare](Need::Spare) | 3/4 full |
//! | that is spare | half full |
//!
//! Work holds memory while it waits for more, and one command may need more than the whole account.
//! So each [`Use`] has one *overdraft*: whoever waits gets either room or that, first come, first
//! served. Its holder waits for no memory, and gives it up as soon as the account covers it.
//!
//! A listing becomes a reply, which has to be kept. So while unread replies have three quarters of
//! the account, listings take turns with their overdraft, and that [lasts](Charge::into_turn) until
//! the client has read the reply.
//!
//! Charges are estimates, and the allocator keeps more than is in use. So while the process is
//! above its *watermark*, the ceilings of all but small charges are lower by three quarters of the
//! account. Charges above 2 MiB then take turns.

use crate::clock::{Instant, now, timeout};
use crate::memory::Watermark;
use crate::sync::lock;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// The size of an account unless `--memory` gives another.
pub const DEFAULT_BYTES: usize = 512 << 20;
/// Most bytes of a charge that may fill the account.
pub const SMALL: usize = 128 << 10;
/// The name under which [`Account::refused`] stands beside the kinds of work in metrics.
pub const MEMORY: &str = "memory";
/// The tier of the largest charges. Each tier up to it has charges of twice the size of the one
/// before, and a ceiling that is lower by a twentieth of the account.
const LARGE: usize = 5;
/// The tier of spare charges that are not small.
const SPARE: usize = LARGE + 1;
const TIERS: usize = SPARE + 1;
/// The least tier of memory that is recorded without being asked for. The rest of the account is
/// left to those who ask.
const UNASKED: usize = 3;

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Requests of Redis clients, from their first byte until they are answered.
    Requests,
    /// Replies that a client has not taken yet.
    Replies,
    /// The values that a transaction has fetched, and what it makes of them.
    Transactions,
    /// The heaps of scripts.
    Scripts,
    /// The matches that a leader keeps for a search.
    Searches,
    /// Keys and hits that are being collected for one reply.
    Listings,
    /// Subscriptions, and the messages, invalidations and lines of MONITOR that wait for clients.
    Messages,
}

impl Use {
    /// All of them, with their names in metrics.
    pub const ALL: [(Use, &'static str); 7] = [
        (Use::Requests, "requests"),
        (Use::Replies, "replies"),
        (Use::Transactions, "transactions"),
        (Use::Scripts, "scripts"),
        (Use::Searches, "searches"),
        (Use::Listings, "listings"),
        (Use::Messages, "messages"),
    ];
}

/// How much some work depends on memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It cannot go on without it.
    Necessary,
    /// It would only be slower without it, as a pipeline whose commands run one at a time.
    Spare,
}

impl Need {
    /// The index of the ceiling for a charge of so many bytes.
    fn tier(self, bytes: usize) -> usize {
        let doublings = bytes.div_ceil(SMALL).next_power_of_two().ilog2() as usize;
        match self {
            Need::Necessary => doublings.min(LARGE),
            Need::Spare if bytes <= SMALL => LARGE,
            Need::Spare => SPARE,
        }
    }
}

/// The memory of one server. Cheap to clone.
#[derive(Clone)]
pub struct Account(Arc<Shared>);

struct Shared {
    limit: usize,
    watermark: Watermark,
    covered: AtomicUsize,
    /// All charged bytes, covered or not.
    by_use: [AtomicUsize; Use::ALL.len()],
    overdrafts: [Arc<Semaphore>; Use::ALL.len()],
    refused: AtomicU64,
    /// The length of each of the queues, which is read without their lock.
    waiting: [AtomicUsize; TIERS],
    /// For each ceiling, the charges that wait, by the numbers of their arrival.
    queues: Mutex<[BTreeMap<u64, Waker>; TIERS]>,
}

impl Default for Account {
    fn default() -> Account {
        Account::new(DEFAULT_BYTES)
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Account({} bytes)", self.limit())
    }
}

impl Account {
    /// An empty one that covers `limit` bytes.
    pub fn new(limit: usize) -> Account {
        Account::with_watermark(limit, u64::MAX)
    }

    /// One that has lower ceilings while the process has `watermark` bytes or more.
    pub fn with_watermark(limit: usize, watermark: u64) -> Account {
        Account(Arc::new(Shared {
            limit,
            watermark: Watermark::new(watermark),
            covered: AtomicUsize::new(0),
            by_use: Default::default(),
            overdrafts: Use::ALL.map(|_| Arc::new(Semaphore::new(1))),
            refused: AtomicU64::new(0),
            waiting: Default::default(),
            queues: Mutex::default(),
        }))
    }

    /// A charge of no bytes yet.
    pub fn charge(&self, of: Use) -> Charge {
        Charge {
            account: self.clone(),
            of,
            bytes: 0,
            covered: 0,
            replies: 0,
            overdraft: None,
            wait: None,
        }
    }

    /// The bytes that it can cover.
    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// The bytes that are charged for a use, with its overdraft.
    pub fn used_for(&self, of: Use) -> usize {
        self.0.by_use[of as usize].load(SeqCst)
    }

    /// The same for all uses.
    pub fn used(&self) -> usize {
        Use::ALL.iter().map(|(of, _)| self.used_for(*of)).sum()
    }

    /// The number of the charges that wait.
    pub fn waiting(&self) -> usize {
        self.0.waiting.iter().map(|count| count.load(SeqCst)).sum()
    }

    /// Counts a command that has waited for memory in vain.
    pub fn note_refusal(&self) {
        self.0.refused.fetch_add(1, SeqCst);
    }

    /// The number of the commands that were refused for lack of memory since the start.
    pub fn refused(&self) -> u64 {
        self.0.refused.load(SeqCst)
    }

    /// Whether replies that nobody has taken have three quarters of it, which no single one has. A
    /// reply that is computed has to be kept, so work that makes a long one waits until this is
    /// false.
    pub fn has_many_replies(&self) -> bool {
        self.used_for(Use::Replies) > self.limit() / 4 * 3
    }

    /// What is left of the half that [`Use::Messages`] may take, apart from `own` bytes that are
    /// charged for it. Nobody waits for that memory: a client may be behind by as much as is left,
    /// so those that are furthest behind give way first. `None`: nothing is left.
    pub fn left_for_messages(&self, own: usize) -> Option<usize> {
        (self.limit() / 2 + own).checked_sub(self.used_for(Use::Messages))
    }

    fn ceiling(&self, tier: usize) -> usize {
        match tier {
            SPARE => self.limit() / 2,
            _ => self.limit() - self.limit() / 20 * tier,
        }
    }

    /// Covers `bytes` more of a charge of a tier, which is small or not.
    fn take(&self, bytes: usize, tier: usize, is_small: bool) -> bool {
        let mut ceiling = self.ceiling(tier);
        if !is_small && self.0.watermark.is_reached() {
            ceiling = ceiling.saturating_sub(self.ceiling(LARGE));
        }
        let add = |sum: usize| Some(sum + bytes).filter(|sum| *sum <= ceiling);
        self.0.covered.try_update(SeqCst, SeqCst, add).is_ok()
    }

    fn give_back(&self, bytes: usize) {
        self.0.covered.fetch_sub(bytes, SeqCst);
        if self.waiting() > 0 {
            let queues = lock(&self.0.queues);
            let firsts = queues.iter().filter_map(|queue| queue.values().next());
            firsts.for_each(Waker::wake_by_ref);
        }
    }
}

type Acquiring =
    Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>;

/// A place in the queue of a ceiling, and in that for an overdraft.
struct Wait {
    account: Account,
    tier: usize,
    number: u64,
    since: Instant,
    overdraft: Acquiring,
}

impl Wait {
    fn new(account: &Account, of: Use, tier: usize) -> Wait {
        let queue = &mut lock(&account.0.queues)[tier];
        let number = queue.last_key_value().map_or(0, |(last, _)| last + 1);
        queue.insert(number, Waker::noop().clone());
        account.0.waiting[tier].fetch_add(1, SeqCst);
        Wait {
            account: account.clone(),
            tier,
            number,
            since: now(),
            overdraft: Box::pin(account.0.overdrafts[of as usize].clone().acquire_owned()),
        }
    }

    /// Whether nobody is ahead. The task is woken when it is first and memory is freed.
    fn is_first(&self, cx: &Context<'_>) -> bool {
        let queue = &mut lock(&self.account.0.queues)[self.tier];
        queue.insert(self.number, cx.waker().clone());
        queue.keys().next() == Some(&self.number)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let queue = &mut lock(&self.account.0.queues)[self.tier];
        queue.remove(&self.number);
        self.account.0.waiting[self.tier].fetch_sub(1, SeqCst);
        queue.values().take(1).for_each(Waker::wake_by_ref);
    }
}

/// The memory of one connection or one piece of work, until this is dropped.
pub struct Charge {
    account: Account,
    of: Use,
    bytes: usize,
    /// The part of the bytes that counts towards the ceilings.
    covered: usize,
    /// The part of the bytes that is shown under [`Use::Replies`].
    replies: usize,
    overdraft: Option<OwnedSemaphorePermit>,
    wait: Option<Box<Wait>>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Charge {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The account that it belongs to.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Whether it has the overdraft of its use.
    pub fn is_overdrawn(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Ends the charge of a listing whose reply goes to its connection. The next listing waits for
    /// what this returns.
    pub fn into_turn(mut self) -> Option<OwnedSemaphorePermit> {
        let lasts = self.of == Use::Listings && self.account.has_many_replies();
        self.overdraft.take().filter(|_| lasts)
    }

    /// Since when it waits to grow.
    pub fn waits_since(&self) -> Option<Instant> {
        self.wait.as_ref().map(|wait| wait.since)
    }

    /// Gives up its places in the queues.
    pub fn stop_waiting(&mut self) {
        self.wait = None;
    }

    /// Records the size of memory that is allocated already, whether or not there is room for it.
    pub fn set(&mut self, bytes: usize) {
        self.set_with_replies(bytes, 0);
    }

    /// The same for memory of which a part holds replies.
    pub fn set_with_replies(&mut self, bytes: usize, replies: usize) {
        if bytes < self.covered {
            let freed = std::mem::replace(&mut self.covered, bytes) - bytes;
            self.account.give_back(freed);
        }
        self.cover(bytes, Need::Necessary.tier(bytes).max(UNASKED));
        self.record(bytes, replies.min(bytes));
    }

    /// Grows to at least `bytes` if there is room at once. It overtakes nobody of its ceiling.
    pub fn try_grow(&mut self, bytes: usize, need: Need) -> bool {
        let tier = need.tier(bytes);
        // A pipeline must not use again what was recorded without room: it adds to that each time.
        let own = match need {
            Need::Necessary => self.bytes,
            Need::Spare => self.covered,
        };
        let has_grown = bytes <= own
            || self.account.0.waiting[tier].load(SeqCst) == 0 && self.cover(bytes, tier)
            || self.is_overdrawn() && need == Need::Necessary;
        if has_grown {
            self.record(bytes.max(self.bytes), self.replies);
        }
        has_grown
    }

    /// The same with the overdraft, if that is free, for a thread that cannot await.
    pub fn try_grow_or_overdraw(&mut self, bytes: usize) -> bool {
        if !self.try_grow(bytes, Need::Necessary) {
            let overdraft = self.account.0.overdrafts[self.of as usize].clone();
            self.overdraft = overdraft.try_acquire_owned().ok();
        }
        self.try_grow(bytes, Need::Necessary)
    }

    /// Grows to at least `bytes` when there is room, or with the overdraft.
    pub fn poll_grow(&mut self, bytes: usize, need: Need, cx: &mut Context<'_>) -> Poll<()> {
        let tier = need.tier(bytes);
        if bytes > self.bytes && !self.try_grow(bytes, need) && !self.is_overdrawn() {
            let mut wait = match self.wait.take() {
                Some(wait) if wait.tier == tier => wait,
                _ => Wait::new(&self.account, self.of, tier).into(),
            };
            if !(wait.is_first(cx) && self.cover(bytes, tier)) {
                // Nobody closes the semaphore.
                let Poll::Ready(Ok(overdraft)) = wait.overdraft.as_mut().poll(cx) else {
                    self.wait = Some(wait);
                    return Poll::Pending;
                };
                self.overdraft = Some(overdraft);
            }
        }
        self.wait = None;
        self.record(bytes.max(self.bytes), self.replies);
        Poll::Ready(())
    }

    /// Waits until it has grown to at least `bytes`. False: the deadline has come first.
    pub async fn grow(&mut self, bytes: usize, deadline: Instant) -> bool {
        if self.try_grow(bytes, Need::Necessary) {
            return true;
        }
        let grown = poll_fn(|cx| self.poll_grow(bytes, Need::Necessary, cx));
        let grown = timeout(deadline.saturating_duration_since(now()), grown).await;
        self.stop_waiting();
        grown.is_ok()
    }

    /// Whether the account covers `bytes` of it, after taking what is missing. It then needs no
    /// overdraft.
    fn cover(&mut self, bytes: usize, tier: usize) -> bool {
        let is_small = bytes <= SMALL;
        let takes_turns = self.of == Use::Listings && !is_small && self.account.has_many_replies();
        let is_covered = !takes_turns
            && (bytes <= self.covered || (self.account).take(bytes - self.covered, tier, is_small));
        if is_covered {
            (self.covered, self.overdraft) = (self.covered.max(bytes), None);
        }
        is_covered
    }

    fn record(&mut self, bytes: usize, replies: usize) {
        let own = (self.of, self.bytes - self.replies, bytes - replies);
        for (of, before, after) in [own, (Use::Replies, self.replies, replies)] {
            if after != before {
                self.account.0.by_use[of as usize].fetch_add(after.wrapping_sub(before), SeqCst);
            }
        }
        (self.bytes, self.replies) = (bytes, replies);
    }
}

#[cfg(test)]
#[path = "account_tests.rs"]
mod tests;
