//! The attempts that wait for Argon2id, and which of them is next. Pure.
//!
//! Nobody can tell a wrong password from a right one before it is hashed. But a right one is hashed
//! once, and guesses come again. So addresses and users whose hashes have failed go last, until the
//! backlog is empty again. Among equals, those go first for whom somebody waits, in their order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

/// Bytes that are counted for an attempt besides its password.
const ATTEMPT_BYTES: usize = 1 << 10;
/// Most bytes of attempts for which nobody waits. Later ones are dropped unchecked. Each of the
/// others has a connection.
const ABANDONED_BYTES: usize = 4 << 20;
/// Most addresses, and users, whose failures are counted. Then the counts begin anew.
const MAX_COUNTED: usize = 4096;

/// What the order depends on.
pub(super) trait Waiting {
    fn address(&self) -> Option<IpAddr>;
    fn user(&self) -> &str;
    fn password_bytes(&self) -> usize;
    fn is_awaited(&self) -> bool;
}

pub(super) struct Backlog<T> {
    /// In the order of their arrival.
    waiting: VecDeque<T>,
    /// The users of the attempts that are being hashed. Those may decide their other attempts.
    under_way: BTreeSet<String>,
    failed_by_address: BTreeMap<Option<IpAddr>, u64>,
    failed_by_user: BTreeMap<String, u64>,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Backlog {
            waiting: VecDeque::new(),
            under_way: BTreeSet::new(),
            failed_by_address: BTreeMap::new(),
            failed_by_user: BTreeMap::new(),
        }
    }
}

impl<T: Waiting> Backlog<T> {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.under_way.len()
    }

    pub(super) fn push(&mut self, attempt: T) {
        self.waiting.push_back(attempt);
    }

    /// The attempt to hash next.
    pub(super) fn begin(&mut self) -> Option<T> {
        let mut abandoned = 0;
        self.waiting.retain(|one| {
            one.is_awaited() || {
                abandoned += ATTEMPT_BYTES + one.password_bytes();
                abandoned <= ABANDONED_BYTES
            }
        });
        let rank = |(_, one): &(usize, &T)| {
            let of_address = self.failed_by_address.get(&one.address()).unwrap_or(&0);
            let of_user = self.failed_by_user.get(one.user()).unwrap_or(&0);
            (of_address + of_user, !one.is_awaited())
        };
        let all = self.waiting.iter().enumerate();
        let free = all.filter(|(_, one)| !self.under_way.contains(one.user()));
        let (at, _) = free.min_by_key(rank)?;
        let next = self.waiting.remove(at)?;
        self.under_way.insert(next.user().to_owned());
        Some(next)
    }

    /// Takes in the result of an attempt. Returns those of its user that `is_decided` by now.
    pub(super) fn end(
        &mut self,
        ended: &T,
        is_right: bool,
        is_decided: impl Fn(&T) -> bool,
    ) -> Vec<T> {
        self.under_way.remove(ended.user());
        let (mut decided, mut at) = (Vec::new(), 0);
        while let Some(one) = self.waiting.get(at) {
            match one.user() == ended.user() && is_decided(one) {
                true => decided.extend(self.waiting.remove(at)),
                false => at += 1,
            }
        }
        if !is_right {
            count(&mut self.failed_by_address, ended.address());
            count(&mut self.failed_by_user, ended.user().to_owned());
        }
        if self.len() == 0 {
            *self = Backlog::default();
        }
        decided
    }
}

fn count<K: Ord>(failed: &mut BTreeMap<K, u64>, key: K) {
    if failed.len() >= MAX_COUNTED && !failed.contains_key(&key) {
        failed.clear();
    }
    *failed.entry(key).or_default() += 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last byte of an address, a user, and whether somebody waits.
    type Attempt = (u8, &'static str, bool);

    impl Waiting for Attempt {
        fn address(&self) -> Option<IpAddr> {
            Some([10, 0, 0, self.0].into())
        }
        fn user(&self) -> &str {
            self.1
        }
        fn password_bytes(&self) -> usize {
            3 * ATTEMPT_BYTES
        }
        fn is_awaited(&self) -> bool {
            self.2
        }
    }

    fn backlog(attempts: &[Attempt]) -> Backlog<Attempt> {
        Backlog {
            waiting: attempts.iter().copied().collect(),
            ..Backlog::default()
        }
    }

    #[test]
    fn addresses_and_users_that_have_failed_go_last_and_then_those_who_have_left() {
        let mut backlog = backlog(&[
            (1, "guessed", true),
            (1, "ann", true),
            (2, "guessed", true),
            (3, "bob", false),
            (3, "cid", true),
        ]);
        let mut order = Vec::new();
        while let Some(next) = backlog.begin() {
            backlog.end(&next, next.1 != "guessed", |_| false);
            order.push(next.1);
        }
        assert_eq!(order, ["guessed", "cid", "bob", "ann", "guessed"]);
        assert!(backlog.failed_by_address.is_empty() && backlog.failed_by_user.is_empty());
    }

    #[test]
    fn a_user_is_hashed_on_one_thread_at_a_time() {
        let all = [(1, "ann", true), (2, "ann", true), (1, "bob", true)];
        let mut backlog = backlog(&all);
        let begun = [(); 3].map(|()| backlog.begin());
        assert_eq!(begun, [Some(all[0]), Some(all[2]), None]);
        assert_eq!(backlog.end(&all[0], true, |_| true), [all[1]]);
    }

    #[test]
    fn only_attempts_for_which_nobody_waits_are_dropped() {
        let mut backlog = backlog(&[(1, "ann", false), (1, "bob", true)].repeat(2000));
        backlog.begin();
        let kept = ABANDONED_BYTES / (4 * ATTEMPT_BYTES);
        assert_eq!(backlog.len(), 2000 + kept);
    }
}
