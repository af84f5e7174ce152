//! The limits of one replica, and how much of each is taken.

use super::admission::Admission;
use super::reply_budget::ReplyBudget;
use crate::replica::options::Options;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit for the server's own commands is that for clients' commands, divided by this.
const OWN_PART: usize = 8;

/// Hands out shares of the limits for commands, messages and replies.
pub(crate) struct Flow {
    admission: Admission,
    own_admission: Admission,
    /// What is left of [`Options::max_mail_bytes`].
    message_space: Arc<Semaphore>,
    replies: ReplyBudget,
    throttled: AtomicBool,
}

impl Flow {
    pub(crate) fn new(options: &Options) -> Flow {
        Flow {
            admission: Admission::new(options.max_uncommitted_bytes),
            own_admission: Admission::new(options.max_uncommitted_bytes / OWN_PART),
            message_space: Arc::new(Semaphore::new(options.max_mail_bytes)),
            replies: ReplyBudget::default(),
            throttled: AtomicBool::new(false),
        }
    }

    /// Limit for clients' commands.
    pub(crate) fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Limit for commands of the server's own tasks, which must not wait for those of clients.
    pub(crate) fn own_admission(&self) -> &Admission {
        &self.own_admission
    }

    /// Bytes of the commands that were admitted and are not applied yet.
    pub(crate) fn in_flight(&self) -> usize {
        self.admission.taken() + self.own_admission.taken()
    }

    /// Reserves space for `bytes` bytes of messages in the inbox, if there is enough.
    pub(crate) fn reserve_messages(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok()?;
        let space = self.message_space.clone();
        space.try_acquire_many_owned(bytes).ok()
    }

    /// Replies that are not sent yet, limited by [`Options::max_reply_bytes`].
    pub(crate) fn replies(&self) -> &ReplyBudget {
        &self.replies
    }

    /// Whether proposals are slowed down so that a follower can catch up.
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_throttled(&self, throttled: bool) {
        self.throttled.store(throttled, Ordering::Relaxed);
    }
}
