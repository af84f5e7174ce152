//! Reserves memory for a long reply that a coordinator has computed.
//!
//! The caller of a command passes a [`ReplyBudget`] to the engine, and takes the charge out of it
//! along with the reply. A reply that does not fit is discarded, and its command has to wait for
//! its locks a second time.

use crate::cluster::ReplyFits;
use std::sync::{Arc, Mutex};
use world::account::{Account, Charge, Need, Use};
use world::sync::lock;

/// The memory for one command's reply. It never waits, because the command may hold locks.
pub struct ReplyBudget {
    /// A reply of up to this many bytes always fits, and is not charged to the account.
    pub uncharged_bytes: usize,
    charge: Mutex<Option<Charge>>,
}

impl ReplyBudget {
    /// Creates a budget with nothing charged. Without an account, a reply may have only
    /// `uncharged_bytes`.
    pub fn new(uncharged_bytes: usize, account: Option<&Account>) -> Arc<ReplyBudget> {
        let charge = Mutex::new(account.map(|account| account.charge(Use::Transactions)));
        Arc::new(ReplyBudget {
            uncharged_bytes,
            charge,
        })
    }

    /// Tries to reserve memory for a reply, and returns whether the reply may be kept. This
    /// replaces the reservation for an earlier execution of the command.
    pub fn fits(&self, bytes: usize) -> bool {
        let mut charge = lock(&self.charge);
        charge.iter_mut().for_each(|charge| charge.set(0));
        bytes <= self.uncharged_bytes
            || (charge.as_mut()).is_some_and(|charge| charge.try_grow(bytes, Need::Necessary))
    }

    /// Returns [`ReplyBudget::fits`] as a closure that can be shared.
    pub(crate) fn as_closure(self: &Arc<Self>) -> ReplyFits {
        let budget = self.clone();
        Arc::new(move |bytes| budget.fits(bytes))
    }

    /// Takes the charge for the last reply, or returns `None` if that needed none. From now on the
    /// account counts it among the replies that clients have yet to read.
    pub fn take(&self) -> Option<Box<Charge>> {
        let mut charge = lock(&self.charge).take_if(|charge| charge.bytes() > 0)?;
        charge.set_with_replies(charge.bytes(), charge.bytes());
        Some(charge.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_execution_of_a_command_counts_and_a_short_reply_always_fits() {
        let (total, account) = (800, Account::new(800));
        let [first, second] = [9, 9].map(|uncharged| ReplyBudget::new(uncharged, Some(&account)));
        assert!(!first.fits(total + 1) && first.fits(total) && first.fits(total));
        assert!(!second.fits(total / 2) && second.fits(9));
        assert!(first.fits(1) && second.fits(total / 2));
        let held = second.take();
        assert_eq!(account.used(), total / 2);
        drop(held);
        assert_eq!(account.used(), 0);
    }
}
