//! Message faults above TCP, and a count of the frames between members.
//!
//! The simulated network only delays a stream. Here frames are lost, duplicated, late, or break
//! their connection, as happens when real connections break and are re-established.

use std::cell::RefCell;
use std::time::Duration;
use world::net::Kind;
use world::net::inject::{FrameInfo, Verdict, set_judge};
use world::random::random_u64;

/// Probability (0 to 1) of each fault, per frame.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// The frame is lost.
    pub drop: f64,
    /// The frame is delivered twice.
    pub duplicate: f64,
    /// The frame is late,
    pub delay: f64,
    /// by up to this long.
    pub latest: Duration,
    /// The connection breaks before the frame.
    pub reset: f64,
}

impl Faults {
    /// A bad network: a tenth of the frames is lost, a tenth is late, one in twenty is duplicated.
    pub fn unreliable() -> Faults {
        Faults {
            drop: 0.1,
            duplicate: 0.05,
            delay: 0.1,
            latest: Duration::from_millis(300),
            reset: 0.002,
        }
    }

    /// Messages that arrive long after the election in which they were sent.
    pub fn very_late() -> Faults {
        Faults {
            delay: 0.3,
            latest: Duration::from_millis(2500),
            ..Faults::unreliable()
        }
    }
}

/// Frames seen since [`install`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// One-way messages.
    pub mails: u64,
    /// Bytes in one-way messages.
    pub mail_bytes: u64,
    /// Requests and replies.
    pub calls: u64,
}

thread_local! {
    static STATE: RefCell<(Faults, Count)> = RefCell::default();
}

/// Installs a network without faults that counts frames. Every run begins with it.
pub fn install() {
    STATE.with(|s| *s.borrow_mut() = Default::default());
    set_judge(Some(Box::new(judge)));
}

/// What makes a frame arrive twice. TCP copies nothing, so a request does only if its caller gives
/// it up and sends it again. One in four is, and the first copy is late by up to `latest`.
pub fn twice(passing: &FrameInfo<'_>, latest: Duration) -> Verdict {
    match passing.kind == Kind::Request && unit() < 0.25 {
        true => Verdict::Hold(world::observe::up_to(latest)),
        false => Verdict::Duplicate,
    }
}

fn judge(passing: &FrameInfo<'_>) -> Verdict {
    let faults = STATE.with(|s| {
        let (faults, count) = &mut *s.borrow_mut();
        if passing.kind == Kind::Mail {
            count.mails += 1;
            count.mail_bytes += passing.size as u64;
        } else {
            count.calls += 1;
        }
        *faults
    });
    let rates = [faults.drop, faults.duplicate, faults.delay, faults.reset];
    if rates == [0.0; 4] {
        return Verdict::Pass;
    }
    let mut drawn = unit();
    for (i, rate) in rates.into_iter().enumerate() {
        if drawn < rate {
            return match i {
                // A call is lost only together with its connection, and its caller is notified.
                0 if passing.kind != Kind::Mail => Verdict::Reset,
                0 => Verdict::Drop,
                1 => twice(passing, faults.latest),
                2 => Verdict::Delay(faults.latest.mul_f64(unit())),
                _ => Verdict::Reset,
            };
        }
        drawn -= rate;
    }
    Verdict::Pass
}

/// Applies these faults to every frame from now on.
pub fn faults(faults: Faults) {
    STATE.with(|s| s.borrow_mut().0 = faults);
}

/// What was counted so far.
pub fn count() -> Count {
    STATE.with(|s| s.borrow().1)
}

/// A random number from 0 (inclusive) to 1 (exclusive).
pub fn unit() -> f64 {
    (random_u64() >> 11) as f64 / (1u64 << 53) as f64
}

/// True with the given probability.
pub fn chance(probability: f64) -> bool {
    unit() < probability
}

/// A random number below `n`; 0 when `n` is 0.
pub fn below(n: u64) -> u64 {
    random_u64() % n.max(1)
}

/// A random duration below `longest`.
pub fn pause(longest: Duration) -> Duration {
    longest.mul_f64(unit())
}
