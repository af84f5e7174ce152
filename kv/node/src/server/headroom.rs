//! Holds writes back while the group evicts keys to make room for them, so that the quota refuses
//! none while a cache has something to give up.

use kv_machine::quota::Usage;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::timeout;
use world::fair_gate::FairGate;
use world::sync::lock;

/// The quota divided by this is kept free, so that writes seldom wait. They do when half of that is
/// left, which is for what rows take besides their keys and values.
const SPARE: u64 = 16;

/// Bytes of writes, and of the quota.
#[derive(Default)]
struct Account {
    /// The bytes that the last check of the quota has found free for writes. `None`: any write may
    /// try.
    free: Option<u64>,
    /// Bytes of the writes that wait or are under way.
    wanted: u64,
    /// Bytes of the writes that are under way.
    admitted: u64,
    /// Bytes of the writes that have ended since the last check began.
    ended: u64,
}

#[derive(Default)]
pub(super) struct Headroom {
    account: Mutex<Account>,
    gate: FairGate,
    checked: Notify,
}

/// A write's place in the account.
pub(super) struct Admitted<'a> {
    headroom: &'a Headroom,
    bytes: u64,
    is_in: bool,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut account = lock(&self.headroom.account);
        account.wanted -= self.bytes;
        if self.is_in {
            account.admitted -= self.bytes;
            account.ended += self.bytes;
        }
    }
}

impl Headroom {
    /// Waits until a write fits, or nothing is left to evict, but at most `limit`.
    pub(super) async fn admit(&self, bytes: u64, limit: Duration) -> Admitted<'_> {
        lock(&self.account).wanted += bytes;
        let mut admitted = Admitted {
            headroom: self,
            bytes,
            is_in: false,
        };
        let fits = async {
            loop {
                let checked = self.checked.notified();
                if self.has_room(bytes) {
                    return;
                }
                world::mark!("eviction: a write waits for room below the quota");
                checked.await;
            }
        };
        let _ = timeout(limit, self.gate.pass(fits)).await;
        lock(&self.account).admitted += bytes;
        admitted.is_in = true;
        admitted
    }

    fn has_room(&self, bytes: u64) -> bool {
        let account = lock(&self.account);
        account
            .free
            .is_none_or(|free| account.admitted + account.ended + bytes <= free)
    }

    /// Checks the quota, and returns the bytes that should be evicted. `may_evict` is false if the
    /// last eviction pass has found nothing to evict although it had to. Writes are then not held
    /// back.
    pub(super) async fn check_quota(
        &self,
        usage: impl Future<Output = Option<Usage>>,
        may_evict: bool,
    ) -> u64 {
        let ended = lock(&self.account).ended;
        let found = usage
            .await
            .and_then(|usage| Some((usage.quota.limit()?.1, usage.used)));
        let account = &mut *lock(&self.account);
        account.ended -= ended;
        let free = |(quota, used): (u64, u64)| (quota - quota / SPARE / 2).saturating_sub(used);
        account.free = found.filter(|_| may_evict).map(free);
        self.checked.notify_waiters();
        found.map_or(0, |(quota, used)| {
            (used + account.wanted + quota / SPARE).saturating_sub(quota)
        })
    }
}
