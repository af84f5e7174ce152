//! What one connection of a stream port has of its server's [account](crate::account).
//!
//! Its first [`FLOOR`] bytes count like its task, so an idle or blocked connection has no charge,
//! and a tiny request is served whatever others do. A *backlog* is what was read from a client that
//! sends on while its replies wait.

use super::pressure::{Limited, Pressure};
use super::{FLOOR, Limits};
use crate::account::{Account, Charge, Need, Use};
use crate::clock::Instant;
use std::task::{Context, Poll};

/// Bytes that a connection may hold beside the longest frame without [`Memory::enlarge`].
const BESIDE_A_FRAME: usize = 544 << 10;
/// Charges are multiples of this, so that a pipeline does not change its own for each command.
const STEP: usize = 4 << 10;

/// The memory that one connection may hold.
///
/// A task asks with the `poll_` methods for what it needs, and calls [`Memory::settle`] before it
/// sleeps.
pub struct Memory {
    charge: Charge,
    pressure: Pressure,
    /// The most bytes of ordinary requests and replies.
    usual: usize,
    /// The further bytes of one long request or reply, or of a backlog.
    large: usize,
    is_enlarged: bool,
    /// The bytes of requests and replies, and those of the backlog, when it last settled.
    held: usize,
    backlog: usize,
    /// It was told to wait since it last settled.
    waits: bool,
}

fn charged(held: usize, backlog: usize) -> usize {
    (held.saturating_sub(FLOOR) + backlog).next_multiple_of(STEP)
}

impl Memory {
    pub(super) fn new(account: &Account, limits: &Limits, pressure: Pressure) -> Memory {
        Memory {
            charge: account.charge(Use::Requests),
            pressure,
            usual: limits.max_frame + BESIDE_A_FRAME,
            large: limits.large_memory,
            is_enlarged: false,
            held: 0,
            backlog: 0,
            waits: false,
        }
    }

    /// The most bytes of requests and replies that the connection may hold for now.
    pub fn most(&self) -> usize {
        self.usual + if self.is_enlarged { self.large } else { 0 }
    }

    /// Raises [`Memory::most`] for one long request or transaction. False: it is raised already.
    pub fn enlarge(&mut self) -> bool {
        !std::mem::replace(&mut self.is_enlarged, true)
    }

    /// Whether the connection may hold `bytes` at once, for work that it could also do later.
    pub fn try_hold(&mut self, bytes: usize) -> bool {
        bytes <= self.most() && (self.charge).try_grow(charged(bytes, self.backlog), Need::Spare)
    }

    /// Waits until a connection that holds `held` bytes may hold `more`. False when that would be
    /// more than one connection ever gets.
    pub fn poll_hold(&mut self, held: usize, more: usize, cx: &mut Context<'_>) -> Poll<bool> {
        match held + more <= self.most() {
            true => self.poll(charged(held + more, self.backlog), Need::Necessary, cx),
            false => Poll::Ready(false),
        }
    }

    /// Whether a connection ever gets the memory for a reply of so many bytes.
    pub fn could_hold(&self, reply: usize) -> bool {
        reply + self.backlog <= self.usual + self.large
    }

    /// Like [`Memory::poll_hold`] for a reply, which may be long without [`Memory::enlarge`].
    pub fn poll_reply(&mut self, held: usize, more: usize, cx: &mut Context<'_>) -> Poll<bool> {
        match self.could_hold(more) {
            true => self.poll(charged(held + more, self.backlog), Need::Necessary, cx),
            false => Poll::Ready(false),
        }
    }

    /// Waits until the connection may have a backlog of `bytes`. False when it never may.
    pub fn poll_backlog(&mut self, bytes: usize, cx: &mut Context<'_>) -> Poll<bool> {
        match bytes + self.held.saturating_sub(self.usual) <= self.usual + self.large {
            true => self.poll(charged(self.held, bytes), Need::Spare, cx),
            false => Poll::Ready(false),
        }
    }

    fn poll(&mut self, bytes: usize, need: Need, cx: &mut Context<'_>) -> Poll<bool> {
        let has_waited = self.waits_since().is_some();
        let grown = self.charge.poll_grow(bytes, need, cx);
        self.waits = grown.is_pending();
        if self.waits && !has_waited {
            self.pressure.note(match need {
                Need::Necessary => Limited::Memory,
                Need::Spare => Limited::Pipeline,
            });
        }
        grown.map(|()| true)
    }

    /// Records what a connection holds: `held` bytes, of which some are `replies`, and a backlog.
    /// It leaves the queue if it has not asked since the last call.
    pub fn settle(&mut self, held: usize, replies: usize, backlog: usize) {
        if !std::mem::take(&mut self.waits) {
            self.charge.stop_waiting();
            self.is_enlarged &= held > self.usual;
        }
        (self.held, self.backlog) = (held, backlog);
        (self.charge).set_with_replies(charged(held, backlog), replies);
    }

    /// Since when it waits for memory.
    pub fn waits_since(&self) -> Option<Instant> {
        self.charge.waits_since()
    }

    /// Whether the account is so full that other pipelines do not run far ahead.
    pub fn is_scarce(&self) -> bool {
        let account = self.charge.account();
        account.used() > account.limit() / 2
    }

    /// Whether others need memory that this connection holds.
    pub fn is_contended(&self) -> bool {
        let account = self.charge.account();
        let others = account.waiting() - usize::from(self.waits_since().is_some());
        self.charge.bytes() > 0 && (others > 0 || account.has_many_replies())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    const MIB: usize = 1 << 20;

    fn connections<const N: usize>() -> [Memory; N] {
        let (account, pressure) = (Account::new(32 * MIB), Pressure::default());
        [(); N].map(|()| Memory::new(&account, &Limits::default(), pressure.clone()))
    }

    #[test]
    fn one_connection_at_a_time_holds_a_long_request() {
        crate::testing::block_on_test(async {
            let cx = &mut Context::from_waker(Waker::noop());
            let [mut first, mut second] = connections();
            assert_eq!(first.poll_hold(0, 60 * MIB, cx), Poll::Ready(false));
            assert!(first.enlarge() && second.enlarge() && !first.enlarge());
            assert_eq!(first.poll_hold(0, 60 * MIB, cx), Poll::Ready(true));
            first.settle(60 * MIB, 0, 0);
            assert_eq!(first.poll_hold(60 * MIB, 60 * MIB, cx), Poll::Ready(false));
            assert_eq!(second.poll_hold(0, 60 * MIB, cx), Poll::Pending);
            second.settle(0, 0, 0);
            assert!(first.is_contended() && second.waits_since().is_some());
            first.settle(0, 0, 0);
            assert_eq!(second.poll_hold(0, 60 * MIB, cx), Poll::Ready(true));
            assert_eq!(first.poll_hold(0, 60 * MIB, cx), Poll::Ready(false));
        });
    }

    #[test]
    fn every_backlog_reaches_its_limit_in_its_turn() {
        crate::testing::block_on_test(async {
            let cx = &mut Context::from_waker(Waker::noop());
            let [mut hog, mut first, mut second] = connections();
            assert_eq!(hog.poll_backlog(16 * MIB, cx), Poll::Ready(true));
            assert_eq!(first.poll_backlog(64 * MIB, cx), Poll::Ready(true));
            assert_eq!(first.poll_backlog(75 * MIB, cx), Poll::Ready(false));
            assert_eq!(second.poll_backlog(MIB, cx), Poll::Pending);
            first.settle(0, 0, MIB);
            assert_eq!(second.poll_backlog(64 * MIB, cx), Poll::Ready(true));
            assert_eq!(second.pressure.count(Limited::Pipeline), 1);
        });
    }
}
