//! Which servers are in trouble, and so how long a client may have to wait (I41).
//!
//! The cluster is *steady* while the same majority of each group is free of faults, and *calm*
//! while there is no fault at all, no shard moves, and the timeouts after the last fault have
//! passed. A fault site ends no calm: it *touches* the commands that are under way at its server.

use super::nodes::Key;
use super::trace::now_us;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use world::observe::sink::hits;

/// How long a client may wait for anything in a calm cluster.
pub const CALM: Duration = Duration::from_secs(2);
/// How long a fault that closes connections is felt: an election, and the life of a lock.
pub const AFTER_A_CRASH: Duration = Duration::from_secs(4);
/// How long any other is: a request that a server holds has a deadline of 6 s.
pub const AFTER_SILENCE: Duration = Duration::from_secs(9);
/// How long a client waits for a server that is in trouble.
const PATIENCE: Duration = Duration::from_secs(8);

#[derive(Default)]
struct Conditions {
    /// The machines of each group. None: nothing is promised.
    groups: Vec<Vec<Key>>,
    /// How long a client may wait for anything in a steady cluster (µs).
    steady_us: u64,
    /// All troubles so far.
    troubles: Vec<Span>,
    /// When each machine was last seen to be down or damaged (µs).
    ailing: BTreeMap<Key, u64>,
    /// When a fault site has made a write of a machine fail.
    touches: Vec<(u64, Key)>,
    /// When a transaction began to wait for the clocks of its groups, and for how long.
    clock_waits: Vec<(u64, u64)>,
}

struct Span {
    machines: Vec<Key>,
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
    CONDITIONS.set(Conditions {
        groups,
        steady_us: us(steady),
        ..Conditions::default()
    });
}

/// A fault of some machines, until it is dropped. Without machines, it only ends the calm.
pub struct Trouble(usize);

impl Trouble {
    /// One that begins now, and is felt for some time `after` its end.
    pub fn new(machines: &[Key], after: Duration) -> Trouble {
        CONDITIONS.with_borrow_mut(|now| {
            now.troubles.push(Span {
                machines: machines.to_vec(),
                from: now_us(),
                to: None,
                after: us(after),
            });
            Trouble(now.troubles.len() - 1)
        })
    }
}

impl Drop for Trouble {
    fn drop(&mut self) {
        let _ = CONDITIONS.try_with(|now| now.borrow_mut().troubles[self.0].to = Some(now_us()));
    }
}

/// Notes machines that are down or damaged at this moment, whatever the cause.
pub fn ailing(machines: impl Iterator<Item = Key>) {
    CONDITIONS.with_borrow_mut(|now| now.ailing.extend(machines.map(|key| (key, now_us()))));
}

/// Whether the cluster was calm for all of a time that has passed.
pub fn was_calm(from: u64, to: u64) -> bool {
    CONDITIONS.with_borrow(|now| {
        let is_apart = |span: &Span| span.from > to || span.felt_until() < from;
        now.ailing_until() < from && now.troubles.iter().all(is_apart)
    })
}

/// Notes that a fault site makes a write of this machine fail.
pub fn touch(machine: Key) {
    CONDITIONS.with_borrow_mut(|now| now.touches.push((now_us(), machine)));
}

/// Whether that has happened to any machine within a time.
pub fn was_any_touched(time: Range<u64>) -> bool {
    CONDITIONS.with_borrow(|now| now.touches.iter().any(|(at, _)| time.contains(at)))
}

/// Whether that has happened to this one since a time.
pub fn was_touched(machine: Key, since: u64) -> bool {
    CONDITIONS.with_borrow(|now| (now.touches.iter()).any(|it| it.0 >= since && it.1 == machine))
}

/// Notes that a script which has shown the time keeps its locks until all clocks are past that.
/// Nobody can promise a time to those behind it, so it does not count towards [`CALM`].
pub fn must_wait(time: Duration) {
    CONDITIONS.with_borrow_mut(|now| now.clock_waits.push((now_us(), us(time))));
}

/// Whether a group has dropped events for lack of room.
pub fn has_overflowed() -> bool {
    hits("feed: the longest queue loses its oldest events") > 0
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
    CONDITIONS.with_borrow(|now| now.well_since(machine) + 100_000 > now_us())
}

impl Span {
    fn felt_until(&self) -> u64 {
        self.to.map_or(u64::MAX, |to| to + self.after)
    }
}

impl Conditions {
    /// Until when ailing machines are felt.
    fn ailing_until(&self) -> u64 {
        let last = self.ailing.values().max();
        match self.groups.is_empty() {
            true => u64::MAX,
            false => last.map_or(0, |last| last + us(AFTER_A_CRASH)),
        }
    }

    fn well_since(&self, machine: Key) -> u64 {
        let own = self.troubles.iter();
        let own = own.filter(|span| span.machines.contains(&machine));
        let ends = own.map(|span| span.to.unwrap_or_else(now_us));
        let last = ends.chain(self.ailing.get(&machine).copied()).max();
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

    fn calm_since(&self) -> u64 {
        let felt = self.troubles.iter().map(Span::felt_until);
        felt.fold(self.ailing_until(), u64::max)
    }
}

/// A client waits for something that must come.
#[derive(Clone, Copy)]
pub struct Wait {
    /// From when it is due (µs).
    pub since: u64,
    /// The server through which it must come, if only one can bring it.
    pub server: Option<Key>,
}

impl Wait {
    /// One that begins now.
    pub fn new(server: Option<Key>) -> Wait {
        let since = now_us();
        Wait { since, server }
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
            let server = self.server.map_or(0, |server| now.well_since(server));
            let for_clocks = now.clock_waits.iter().filter(|(at, _)| *at >= self.since);
            if has_lasted(
                now.calm_since(),
                for_clocks.fold(us(CALM), |sum, it| sum + it.1),
            ) {
                return Some((us(CALM), "without a fault"));
            }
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

    /// Whether a client would give up by now, because its server is in trouble.
    pub fn is_hopeless(&self) -> bool {
        now_us().saturating_sub(self.since) > us(PATIENCE) && self.server.is_some_and(is_troubled)
    }
}
