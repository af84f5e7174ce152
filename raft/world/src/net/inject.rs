//! Frame faults for the simulation: a judge set by the harness decides what happens to each frame.
//!
//! TCP does not drop, duplicate or reorder data. Reconnecting between two frames can have all three
//! effects, so servers must tolerate them. Without a judge, and always in production, every frame
//! passes.

use super::{Hello, Kind};
use std::time::Duration;

/// A frame that is about to be handed to the socket.
#[derive(Clone, Copy, Debug)]
pub struct FrameInfo<'a> {
    /// The sender's hello.
    pub from: &'a Hello,
    /// The receiver's hello.
    pub to: &'a Hello,
    /// The frame's channel.
    pub channel: u8,
    /// `Request`, `Reply` or `Mail`. Other kinds are not judged.
    pub kind: Kind,
    /// Length of the body in bytes.
    pub size: usize,
}

/// What happens to a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is sent.
    Pass,
    /// It is lost. A request counts as sent.
    Drop,
    /// Mail or a reply is sent twice. A request passes: only its caller can repeat it.
    Duplicate,
    /// It is sent later, if the connection still exists. Frames behind it overtake it.
    Delay(Duration),
    /// Like `Delay`, but the caller of a request hears at once that no answer has come. A reply
    /// passes.
    Hold(Duration),
    /// The connection breaks before it.
    Reset,
    /// It is sent with this bit flipped, modulo the frame's length.
    Flip(u64),
}

#[cfg(madsim)]
mod judge {
    use super::{FrameInfo, Verdict};
    use std::cell::RefCell;

    type Judge = Box<dyn FnMut(&FrameInfo<'_>) -> Verdict>;

    thread_local! {
        static JUDGE: RefCell<Option<Judge>> = const { RefCell::new(None) };
    }

    /// Sets (or removes) the judge of the simulation on this thread. It must not use the network.
    pub fn set_judge(judge: Option<Judge>) {
        JUDGE.with(|j| *j.borrow_mut() = judge);
    }

    pub(crate) fn judge(passing: &FrameInfo<'_>) -> Verdict {
        JUDGE.with(|j| match j.borrow_mut().as_mut() {
            Some(judge) => judge(passing),
            None => Verdict::Pass,
        })
    }
}

#[cfg(madsim)]
pub(super) use judge::judge;
#[cfg(madsim)]
pub use judge::set_judge;

/// In production every frame passes.
#[cfg(not(madsim))]
#[inline]
pub(super) fn judge(passing: &FrameInfo<'_>) -> Verdict {
    let _ = passing;
    Verdict::Pass
}
