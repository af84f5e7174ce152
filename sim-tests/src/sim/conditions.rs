//! Which servers are in trouble, and so how long a client may have to wait (I41).
//!
//! The cluster is *steady* while the same majority of each group is free of faults. A group is
//! *calm* while none of its members has a fault, no shard moves, and the timeouts after its last
//! fault have passed. A command is judged by the groups that it [needs](Groups). A fault site ends
//! no calm: it *touches* the commands that are under way at its server.

pub mod clocks;
mod groups;
pub mod progress;

pub use groups::{Groups, has_overflowed, overflows};

use super::nodes::Key;
use super::trace::now_us;
use progress::Ahead;
use std::cell::RefCell;
use std::time::Duration;
use world::observe::sink::hits;

/// How long a client may wait for anything in a calm cluster, besides the time in which those
/// [ahead](Ahead) of it make progress.
pub const CALM: Duration = Duration::from_secs(2);
/// How long a fault that closes connections is felt: an election, and the life of a lock.
pub const AFTER_A_CRASH: Duration = Duration::from_secs(4);
/// How long any other is: a request that a server holds has a deadline of 6 s.
pub const AFTER_SILENCE: Duration = Duration::from_secs(9);
/// How long a client waits for a server that is in trouble.
const PATIENCE: Duration = Duration::from_secs(8);
/// The supervisor notices within this time that a machine is down (µs).
const NOTICED: u64 = 100_000;

#[derive(Default)]
struct Conditions {
    /// The machines of each group. None: nothing is promised.
    groups: Vec<Vec<Key>>,
    /// How long a client may wait for anything in a steady cluster (µs).
    steady_us: u64,
    /// All troubles so far.
    troubles: Vec<Span>,
    /// When a write of a machine has failed for a fault site, or for lack of time.
    touches: Vec<(u64, Key)>,
    /// When a transaction began to wait for the clocks of its groups, and for how long.
    clock_waits: Vec<(u64, u64)>,
}

struct Span {
    machines: Vec<Key>,
    /// The groups that feel it.
    groups: Groups,
    from: u64,
    to: Option<u64>,
    /// How long it is felt after that (µs).
    after: u64,
}

thread_local! {
    static CONDITIONS: RefCell<Conditions> = RefCell::default();
}

fn us(time: Duration) -> u64 {
    time.as_micros() as u64
}

/// Begins a run with these groups of machines. A steady cluster must answer within `steady`.
pub fn install(groups: Vec<Vec<Key>>, steady: Duration) {
    groups::install(groups.clone());
    progress::forget();
    clocks::forget();
    CONDITIONS.set(Conditions {
        groups,
        steady_us: us(steady),
        ..Conditions::default()
    });
}

/// A fault of some machines, until it is dropped. It ends the calm of their groups, and without
/// machines that of all.
pub struct Trouble(usize);

impl Trouble {
    /// One that begins now, and is felt for some time `after` its end.
    pub fn new(machines: &[Key], after: Duration) -> Trouble {
        CONDITIONS.with_borrow_mut(|now| {
            now.troubles.push(Span {
                machines: machines.to_vec(),
                groups: Groups::of_machines(machines),
                from: now_us(),
                to: None,
                after: us(after),
            });
            Trouble(now.troubles.len() - 1)
        })
    }

    /// Lets all groups feel it.
    pub fn everywhere(self) -> Trouble {
        CONDITIONS.with_borrow_mut(|now| now.troubles[self.0].groups = Groups::ALL);
        self
    }
}

impl Drop for Trouble {
    fn drop(&mut self) {
        let _ = CONDITIONS.try_with(|now| now.borrow_mut().troubles[self.0].to = Some(now_us()));
    }
}

/// Notes machines that are down or damaged at this moment, whatever the cause.
pub fn ailing(machines: impl Iterator<Item = Key>) {
    for machine in machines {
        note(&[machine]);
    }
}

/// Lets all groups feel the troubles that any has at this moment: a transaction that waits for a
/// group in trouble keeps its locks in the others.
pub fn spread() {
    let is_felt = |span: &Span| !span.machines.is_empty() && span.felt_until() >= now_us();
    if CONDITIONS.with_borrow(|now| now.troubles.iter().any(is_felt)) {
        note(&[]);
    }
}

/// Notes a trouble that is seen at this moment, or prolongs the one that was seen just before.
fn note(machines: &[Key]) {
    let (from, after) = (now_us().saturating_sub(NOTICED), us(AFTER_A_CRASH));
    CONDITIONS.with_borrow_mut(|now| {
        let goes_on = |span: &&mut Span| {
            span.machines == machines && span.after == after && span.to >= Some(from)
        };
        match now.troubles.iter_mut().rfind(goes_on) {
            Some(span) => span.to = Some(now_us()),
            None => now.troubles.push(Span {
                machines: machines.to_vec(),
                groups: Groups::of_machines(machines),
                from,
                to: Some(now_us()),
                after,
            }),
        }
    });
}

/// Whether all groups were calm for all of a time that has passed.
pub fn was_calm(from: u64, to: u64) -> bool {
    were_calm(Groups::ALL, from, to)
}

/// Whether these groups were calm for all of a time that has passed.
pub fn were_calm(groups: Groups, from: u64, to: u64) -> bool {
    CONDITIONS.with_borrow(|now| {
        let is_apart = |span: &Span| span.from > to || span.felt_until() < from;
        !now.groups.is_empty() && now.troubles_of(groups).all(is_apart)
    })
}

/// Notes that a write of this machine fails for a fault site, or for lack of time.
pub fn touch(machine: Key) {
    CONDITIONS.with_borrow_mut(|now| now.touches.push((now_us(), machine)));
}

/// Whether this machine was [touched](touch) since a time.
pub fn was_touched(machine: Key, since: u64) -> bool {
    CONDITIONS.with_borrow(|now| (now.touches.iter()).any(|it| it.0 >= since && it.1 == machine))
}

/// Notes that a script which has shown the time keeps its locks until all clocks are past that.
/// Nobody can promise a time to those behind it, so it does not count towards [`CALM`].
pub fn must_wait(time: Duration) {
    CONDITIONS.with_borrow_mut(|now| now.clock_waits.push((now_us(), us(time))));
}

/// A coverage mark, and its hits up to some moment.
pub struct Since(&'static str, u64);

impl Since {
    /// Up to this one.
    pub fn now(mark: &'static str) -> Since {
        Since(mark, hits(mark))
    }

    /// Whether it was hit after that.
    pub fn was_hit(&self) -> bool {
        hits(self.0) > self.1
    }
}

/// Whether a fault hits this machine now.
pub fn is_troubled(machine: Key) -> bool {
    CONDITIONS.with_borrow(|now| now.well_since(machine) + NOTICED > now_us())
}

impl Span {
    fn felt_until(&self) -> u64 {
        self.to.map_or(u64::MAX, |to| to + self.after)
    }
}

impl Conditions {
    fn troubles_of(&self, groups: Groups) -> impl Iterator<Item = &Span> {
        (self.troubles.iter()).filter(move |span| span.groups.meet(groups))
    }

    fn well_since(&self, machine: Key) -> u64 {
        let own = self.troubles.iter();
        let own = own.filter(|span| span.machines.contains(&machine));
        let last = own.map(|span| span.to.unwrap_or_else(now_us)).max();
        last.unwrap_or(if self.groups.is_empty() { now_us() } else { 0 })
    }

    fn steady_since(&self) -> u64 {
        let of_group = |members: &Vec<Key>| {
            let mut since: Vec<u64> = members.iter().map(|key| self.well_since(*key)).collect();
            since.sort_unstable();
            since[members.len() / 2]
        };
        self.groups.iter().map(of_group).max().unwrap_or(u64::MAX)
    }

    fn calm_since(&self, groups: Groups) -> u64 {
        let never = if self.groups.is_empty() { u64::MAX } else { 0 };
        let felt = self.troubles_of(groups).map(Span::felt_until);
        felt.fold(never, u64::max)
    }

    /// How long a wait may have lasted by now, if its groups were calm `since` a time (µs).
    fn calm_limit(&self, ahead: Ahead, since: u64) -> u64 {
        let for_clocks = self.clock_waits.iter().filter(|(at, _)| *at >= since);
        us(CALM) + for_clocks.map(|(_, time)| time).sum::<u64>() + ahead.progress(since)
    }
}

/// A client waits for something that must come.
#[derive(Clone, Copy)]
pub struct Wait {
    /// From when it is due (µs).
    pub since: u64,
    /// The server through which it must come, if only one can bring it.
    pub server: Option<Key>,
    /// The groups that it needs.
    pub groups: Groups,
    /// The transactions that it may have to wait for.
    pub ahead: Ahead,
}

impl Wait {
    /// A wait without a limit.
    pub const UNBOUNDED: Wait = Wait {
        since: u64::MAX,
        server: None,
        groups: Groups::ALL,
        ahead: Ahead::LARGE,
    };

    /// One that begins now, and needs all groups.
    pub fn new(server: Option<Key>) -> Wait {
        Wait {
            since: now_us(),
            server,
            ..Wait::UNBOUNDED
        }
    }

    /// Checks that it is not overdue.
    ///
    /// # Panics
    /// When it is. `what` has not happened then (I41).
    pub fn check(&self, what: impl FnOnce() -> String) {
        let overdue = CONDITIONS.with_borrow(|now| {
            let has_lasted =
                |from: u64, limit| now_us().saturating_sub(from.max(self.since)) > limit;
            if !has_lasted(0, us(CALM)) {
                return None;
            }
            let calm = now.calm_since(self.groups);
            if has_lasted(calm, us(CALM)) {
                let limit = now.calm_limit(self.ahead, self.since);
                if has_lasted(calm, limit) {
                    return Some((limit, "without a fault"));
                }
            }
            let server = self.server.map_or(0, |server| now.well_since(server));
            let steady = (now.steady_us, "with a majority of each group");
            has_lasted(now.steady_since().max(server), now.steady_us).then_some(steady)
        });
        if let Some((limit, how)) = overdue {
            let (since, ms) = (self.since, limit / 1000);
            panic!(
                "I41: {ms} ms {how} have passed since {since} µs, and {}",
                what()
            );
        }
    }

    /// Whether it has outlasted a server's `timeout`, and may do so even in a calm cluster.
    pub fn may_time_out(&self, timeout: Duration) -> bool {
        let limit = CONDITIONS.with_borrow(|now| now.calm_limit(self.ahead, self.since));
        limit.min(now_us().saturating_sub(self.since)) >= us(timeout)
    }

    /// Whether a client would give up by now, because its server is in trouble.
    pub fn is_hopeless(&self) -> bool {
        now_us().saturating_sub(self.since) > us(PATIENCE) && self.server.is_some_and(is_troubled)
    }
}
