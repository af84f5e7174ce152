//! The network of a run. Faults may overlap: a link is mended only when the last fault that cut it
//! has ended.

use super::view;
use crate::campaign::fault::Scope;
use crate::sim::conditions::{AFTER_SILENCE, Trouble};
use crate::sim::nodes::{Key, Nodes};
use crate::sim::trace::now_us;
use crate::sim::wire::{twice, unit};
use madsim::net::NetSim;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use world::net::inject::{FrameInfo, Verdict, set_judge};
use world::net::socket::{Path, set_paths};
use world::net::{Hello, Kind};
use world::random::random_u64;

/// One direction of traffic that is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cut {
    /// Frames from the first machine to the second.
    Link(Key, Key),
    /// All frames to a machine.
    Hearing(Key),
    /// All frames from a machine.
    Speech(Key),
}

/// Probabilities with which single frames suffer a fault.
#[derive(Clone, Copy, Debug)]
pub struct Rates {
    /// Which frames.
    pub scope: Scope,
    /// In millionths: lost, delivered twice, late, breaks its connection, one bit flipped.
    pub ppm: [u64; 5],
    /// A late frame is late by up to this long.
    pub latest: Duration,
}

/// See [`Fault::Lag`](crate::campaign::fault::Fault::Lag). Each is a probability in millionths,
/// and the longest time.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// A request or a reply is late.
    pub late: (u64, Duration),
    /// It is lost.
    pub lost_ppm: u64,
}

fn is_about_keys(passing: &FrameInfo<'_>) -> bool {
    [kv_client::api::CHANNEL, kv_wire::near::CHANNEL].contains(&passing.channel)
}

impl Lag {
    fn judge(self, passing: &FrameInfo<'_>) -> Option<Verdict> {
        let draw = |(ppm, most): (u64, Duration)| {
            (unit() * 1e6 < ppm as f64).then(|| most.mul_f64(unit()))
        };
        is_about_keys(passing).then_some(())?;
        draw(self.late)
            .map(Verdict::Delay)
            .or_else(|| draw((self.lost_ppm, Duration::ZERO)).map(|_| Verdict::Drop))
    }
}

/// A link between two members on which every frame takes longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slow {
    /// Their group.
    pub group: u64,
    /// The first node ids of their machines.
    pub pair: (u64, u64),
    /// The additional latency.
    pub by: Duration,
}

/// See [`Fault::RateLimit`](crate::campaign::fault::Fault::RateLimit). Machines are given as
/// (group, first node id).
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    /// The machine at one end of the connections.
    pub machine: (u64, u64),
    /// That at their other end. `None`: any server.
    pub peer: Option<(u64, u64)>,
    /// Bytes in a second.
    pub rate: u64,
    /// When it ends (µs).
    pub until_us: u64,
}

#[derive(Default)]
struct State {
    lag: Option<Lag>,
    cuts: BTreeMap<Cut, u32>,
    rates: BTreeMap<usize, Rates>,
    slow: BTreeMap<usize, Slow>,
    /// Each with the bytes that it has slowed.
    rate_limits: BTreeMap<usize, (RateLimit, usize)>,
    /// The machine, as (group, first node id), whose frames vanish while its connections stay open,
    /// and which of them do.
    black: BTreeMap<usize, ((u64, u64), Vanish)>,
    /// What happens to the next request or reply of a machine.
    next: Vec<(Key, Kind, Verdict)>,
    /// The machine whose connections to other members break, and those whose turn is over.
    resets: Option<((u64, u64), Vec<u64>)>,
    nodes: Option<Nodes>,
}

/// Which frames of a server vanish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vanish {
    /// Frames to it and from it.
    Both,
    /// Frames to it.
    Heard,
    /// Frames from it.
    Said,
    /// Frames from it to clients; with `true`, also frames from clients to it.
    Clients(bool),
}

thread_local! {
    static STATE: RefCell<State> = RefCell::default();
}

/// Installs a network without faults. Every run begins with it.
pub fn install() {
    STATE.with(|s| *s.borrow_mut() = State::default());
    set_judge(Some(Box::new(judge)));
    set_paths(Some(Box::new(path)));
}

/// Cuts traffic. Several faults may cut the same.
pub fn cut(nodes: &Nodes, cut: Cut) {
    let count = STATE.with(|s| {
        let count = &mut *s.borrow_mut();
        let count = count.cuts.entry(cut).or_default();
        *count += 1;
        *count
    });
    if count == 1 {
        set(nodes, cut, true);
    }
}

/// Undoes one [`cut`]. Traffic passes again when all of them are undone.
pub fn mend(nodes: &Nodes, cut: Cut) {
    let gone = STATE.with(|s| {
        let cuts = &mut s.borrow_mut().cuts;
        let Some(count) = cuts.get_mut(&cut) else {
            return false;
        };
        *count -= 1;
        let gone = *count == 0;
        if gone {
            cuts.remove(&cut);
        }
        gone
    });
    if gone {
        set(nodes, cut, false);
    }
}

fn set(nodes: &Nodes, cut: Cut, on: bool) {
    let net = NetSim::current();
    match (cut, on) {
        (Cut::Link(from, to), true) => net.clog_link(nodes.sim(from), nodes.sim(to)),
        (Cut::Link(from, to), false) => net.unclog_link(nodes.sim(from), nodes.sim(to)),
        (Cut::Hearing(key), true) => net.clog_node_in(nodes.sim(key)),
        (Cut::Hearing(key), false) => net.unclog_node_in(nodes.sim(key)),
        (Cut::Speech(key), true) => net.clog_node_out(nodes.sim(key)),
        (Cut::Speech(key), false) => net.unclog_node_out(nodes.sim(key)),
    }
}

/// Undoes every cut, and ends every fault of the network.
pub fn heal(nodes: &Nodes) {
    let state = STATE.with(|s| std::mem::take(&mut *s.borrow_mut()));
    for cut in state.cuts.into_keys() {
        set(nodes, cut, false);
    }
}

/// True when no fault of the network is active.
pub fn calm() -> bool {
    STATE.with(|s| {
        let state = s.borrow();
        let quiet = state.rates.is_empty() && state.slow.is_empty();
        quiet && state.rate_limits.is_empty() && state.cuts.is_empty() && state.black.is_empty()
    })
}

/// The active cuts, for messages.
pub fn cuts() -> Vec<Cut> {
    STATE.with(|s| s.borrow().cuts.keys().copied().collect())
}

/// Applies these rates under a name, or ends the ones of that name.
pub fn rates(name: usize, rates: Option<Rates>) {
    STATE.with(|s| match rates {
        Some(rates) => s.borrow_mut().rates.insert(name, rates),
        None => s.borrow_mut().rates.remove(&name),
    });
}

/// Lets frames about keys lag, or not any more.
pub fn lag(lag: Option<Lag>) {
    STATE.with_borrow_mut(|state| state.lag = lag);
}

/// Slows a link under a name, or ends the one of that name.
pub fn slow(name: usize, slow: Option<Slow>) {
    STATE.with(|s| match slow {
        Some(slow) => s.borrow_mut().slow.insert(name, slow),
        None => s.borrow_mut().slow.remove(&name),
    });
}

/// Limits the rate of connections under a name.
pub fn limit_rate(name: usize, limit: RateLimit) {
    STATE.with_borrow_mut(|state| state.rate_limits.insert(name, (limit, 0)));
}

/// Ends the rate limit of a name, and returns the bytes that it has slowed.
pub fn end_rate_limit(name: usize) -> usize {
    let ended = STATE.with_borrow_mut(|state| state.rate_limits.remove(&name));
    ended.map_or(0, |(_, bytes)| bytes)
}

/// Waits until all rate limits have ended. [`heal`] cannot speed up bytes that were sent under one.
pub async fn until_drained() {
    while STATE.with_borrow(|state| !state.rate_limits.is_empty()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Makes frames of a machine, given as (group, first node id), vanish under a name, or ends the
/// fault of that name.
pub fn black_hole(name: usize, what: Option<((u64, u64), Vanish)>) {
    STATE.with(|s| match what {
        Some(what) => s.borrow_mut().black.insert(name, what),
        None => s.borrow_mut().black.remove(&name),
    });
}

/// Decides what happens to the next request or reply that a machine sends about keys.
pub fn next_frame(nodes: &Nodes, machine: Key, kind: Kind, verdict: Verdict) {
    STATE.with_borrow_mut(|state| {
        state.nodes = Some(nodes.clone());
        state.next.push((machine, kind, verdict));
    });
}

/// Breaks each connection of a machine to another member at its next frame.
pub fn reset_connections(machine: (u64, u64)) {
    STATE.with_borrow_mut(|state| state.resets = Some((machine, Vec::new())));
}

impl State {
    fn take_reset(&mut self, passing: &FrameInfo<'_>) -> Option<Verdict> {
        let (from, done) = self.resets.as_mut()?;
        let is_own = passing.kind == Kind::Mail && machine(passing.from) == Some(*from);
        (is_own && !done.contains(&passing.to.node)).then(|| {
            done.push(passing.to.node);
            Verdict::Reset
        })
    }

    /// A server's own client does not say who it is, but frames are judged on their sender's node.
    fn take_next(&mut self, passing: &FrameInfo<'_>) -> Option<Verdict> {
        if self.next.is_empty() || !is_about_keys(passing) {
            return None;
        }
        let frame = (self.nodes.as_ref()?.current()?, passing.kind);
        let place = self
            .next
            .iter()
            .position(|next| (next.0, next.1) == frame)?;
        Some(self.next.remove(place).2)
    }
}

/// The machine of a server, as (group, first node id). A member that was replaced by a new one has
/// another node id by now.
fn machine(hello: &Hello) -> Option<(u64, u64)> {
    let group = hello.group?;
    Some((group, view::place(group, hello.node)))
}

/// The machine that has an address, as (group, first node id). `None` for a client.
fn machine_at(address: IpAddr) -> Option<(u64, u64)> {
    match address {
        IpAddr::V4(ip) if let [_, 0, group, place] = ip.octets() => {
            Some((u64::from(group), u64::from(place)))
        }
        _ => None,
    }
}

/// The path of a write: that of the lowest rate limit on its connection, if there is any.
fn path(from: IpAddr, to: IpAddr, bytes: usize) -> Option<Path> {
    let (from, to) = (machine_at(from)?, machine_at(to)?);
    let applies = |limit: &RateLimit| {
        let is_between = |a, b| limit.machine == a && limit.peer.is_none_or(|peer| peer == b);
        from != to && (is_between(from, to) || is_between(to, from))
    };
    STATE.with_borrow_mut(|state| {
        let all = state.rate_limits.values_mut().filter(|it| applies(&it.0));
        let (limit, slowed) = all.min_by_key(|it| it.0.rate)?;
        *slowed += bytes;
        let left_us = limit.until_us.saturating_sub(now_us());
        Some(Path {
            delay: Duration::ZERO,
            rate: Some(limit.rate),
            rate_lasts: Some(Duration::from_micros(left_us)),
        })
    })
}

fn within(scope: Scope, from: &Hello, to: &Hello) -> bool {
    match scope {
        Scope::All => true,
        Scope::Members => from.group.is_some() && from.group == to.group,
        Scope::Groups => from.group.is_some() && to.group.is_some() && from.group != to.group,
        Scope::Clients => from.group.is_none() || to.group.is_none(),
    }
}

fn judge(passing: &FrameInfo<'_>) -> Verdict {
    super::costs::sent(passing.kind);
    let (from, to) = (passing.from, passing.to);
    let aimed = |state: &mut State| {
        state
            .take_next(passing)
            .or_else(|| state.take_reset(passing))
    };
    if let Some(verdict) = STATE.with_borrow_mut(aimed) {
        drop(Trouble::new(&[], AFTER_SILENCE));
        return verdict;
    }
    let (rates, slow, black) = STATE.with(|s| {
        let state = s.borrow();
        if state.rates.is_empty() && state.slow.is_empty() && state.black.is_empty() {
            return (None, None, false);
        }
        let is = |site: &(u64, u64), hello: &Hello| machine(hello) == Some(*site);
        let black = state.black.values().any(|(site, which)| {
            let (said, heard) = (is(site, from), is(site, to));
            match which {
                Vanish::Both => said || heard,
                Vanish::Heard => heard,
                Vanish::Said => said,
                Vanish::Clients(both) => {
                    said && to.group.is_none() || *both && heard && from.group.is_none()
                }
            }
        });
        let mut rates = state.rates.values();
        let between = |slow: &&Slow| {
            let (a, b) = slow.pair;
            let ends = machine(from).zip(machine(to));
            let both = [(a, b), (b, a)].map(|(a, b)| ((slow.group, a), (slow.group, b)));
            ends.is_some_and(|ends| both.contains(&ends))
        };
        (
            rates.find(|r| within(r.scope, from, to)).copied(),
            state.slow.values().find(between).copied(),
            black,
        )
    });
    if black {
        return Verdict::Drop;
    }
    if let Some(rates) = rates {
        let mut drawn = unit() * 1e6;
        for (i, ppm) in rates.ppm.into_iter().enumerate() {
            if drawn < ppm as f64 {
                return match i {
                    // The caller of a lost call waits for its whole timeout. Mostly the connection
                    // breaks too, which it notices at once.
                    0 if passing.kind != Kind::Mail && unit() < 0.8 => Verdict::Reset,
                    0 => Verdict::Drop,
                    1 => twice(passing, rates.latest),
                    2 => Verdict::Delay(rates.latest.mul_f64(unit())),
                    3 => Verdict::Reset,
                    _ => Verdict::Flip(random_u64()),
                };
            }
            drawn -= ppm as f64;
        }
    }
    match slow {
        Some(slow) => Verdict::Delay(slow.by),
        None => STATE
            .with_borrow(|state| state.lag?.judge(passing))
            .unwrap_or(Verdict::Pass),
    }
}
