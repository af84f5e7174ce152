//! Memory for a reply that a coordinator has computed. One that finds none is thrown away, and its
//! command waits at the locks a second time.

use crate::cluster::Fits;
use std::sync::{Arc, Mutex};
use world::account::{Account, Charge, Need, Use};
use world::sync::lock;

/// The memory of one command's reply. It never waits, because the command may hold locks.
pub struct ReplyBudget {
    /// A reply of up to so many bytes needs no charge.
    pub own: usize,
    charge: Mutex<Option<Charge>>,
}

impl ReplyBudget {
    /// Without an account, a reply may have only `own` bytes.
    pub fn new(own: usize, account: Option<&Account>) -> Arc<ReplyBudget> {
        let charge = Mutex::new(account.map(|account| account.charge(Use::Transactions)));
        Arc::new(ReplyBudget { own, charge })
    }

    /// Whether a reply may be kept. It takes the place of that of an earlier run.
    pub fn fits(&self, bytes: usize) -> bool {
        let mut charge = lock(&self.charge);
        charge.iter_mut().for_each(|charge| charge.set(0));
        bytes <= self.own
            || (charge.as_mut()).is_some_and(|charge| charge.try_grow(bytes, Need::Necessary))
    }

    /// The same, as a function.
    pub(crate) fn judge(self: &Arc<Self>) -> Fits {
        let room = self.clone();
        Arc::new(move |bytes| room.fits(bytes))
    }

    /// The charge for the last reply, if that has one. From now on it counts among the replies.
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
    fn only_the_last_run_of_a_command_counts_and_a_short_reply_always_fits() {
        let (all, account) = (800, Account::new(800));
        let [one, other] = [9, 9].map(|own| ReplyBudget::new(own, Some(&account)));
        assert!(!one.fits(all + 1) && one.fits(all) && one.fits(all));
        assert!(!other.fits(all / 2) && other.fits(9));
        assert!(one.fits(1) && other.fits(all / 2));
        let held = other.take();
        assert_eq!(account.used(), all / 2);
        drop(held);
        assert_eq!(account.used(), 0);
    }
}
