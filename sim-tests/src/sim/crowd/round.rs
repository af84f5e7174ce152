//! The keys of one round and their history, and the judgement of all rounds.

use super::chance::{one_in, pick};
use super::words::Names;
use crate::campaign::crowd::{Crowd, Habit, Style};
use crate::history::End;
use crate::keyspace::{
    self, Feed, History, Key, Kind, Life, Op, Put, Seen, Step, Token, Violation,
};
use crate::sim::conditions::{CALM, Wait, clocks, was_calm};
use crate::sim::cuts::Cut;
use crate::sim::trace::now_us;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use world::random::random_u64;
use world::sync::lock;

/// What the names of a crowd's keys and channels begin with.
pub(super) const PREFIX: &str = "crowd";

/// What a plan keeps from being promised.
#[derive(Clone, Copy, Debug, Default)]
pub struct Doubts {
    /// A clock runs fast or slow, or jumps.
    pub clock_faults: bool,
    /// Clocks jump so far that a session in use may expire.
    pub sessions_expire: bool,
    /// The time of day of one member in each group is wrong.
    pub wrong_clocks: bool,
    /// Those of the groups differ by this much (ms).
    pub skew_ms: u64,
    /// A group may be below the newest feature level.
    pub older_level: bool,
    /// The cluster begins below level 6, where a TTL stands still during an outage.
    pub ttls_may_pause: bool,
    /// The cluster begins below level 5, where `maxmemory` refuses no writes.
    pub limits_may_not_bind: bool,
    /// The first so many groups have joined when the run begins.
    pub joined: u64,
    /// No threshold is lowered.
    pub has_usual_sizes: bool,
    /// The servers' timeout, unless it is the usual one.
    pub timeout: Option<Duration>,
    /// The number of shards.
    pub shards: u32,
    /// Backups or archives hold all groups at once, and so make each wait for the others.
    pub has_backups: bool,
}

/// A round ends when the outcome of so many writes is unknown. Each doubles the orders to try.
const MOST_IN_DOUBT: usize = 4;
/// For the same reason, a client begins no write while so many are under way or in doubt.
const MOST_OPEN: usize = 10;

/// A flush: its database, unless it is of all, its call and its end.
type Flush = (Option<u8>, u64, End);
/// The writes of a connection that were answered: the call and the reply of each.
type Writes = Vec<(u64, u64)>;

/// All rounds of a run. Cheap to clone.
#[derive(Clone, Default)]
pub struct Rounds {
    all: Arc<Mutex<Vec<Arc<Round>>>>,
    flushes: Arc<Mutex<Vec<Flush>>>,
    /// By the connections of the proxy port.
    writes: Arc<Mutex<BTreeMap<u64, Writes>>>,
    /// How the commands have ended that are in no round.
    others: Arc<Mutex<Vec<End>>>,
}

pub(super) struct Round {
    pub(super) names: Names,
    pub(super) opened: u64,
    doubts: Doubts,
    style: Style,
    /// So many of six requests write.
    pub(super) writes: u64,
    /// The operations after which it ends.
    length: usize,
    state: Mutex<State>,
}

/// How an operation was sent.
#[derive(Clone, Copy, Default)]
pub(super) struct Sent {
    /// The number of its connection, if it has an order there.
    pub(super) connection: Option<u64>,
    /// That keeps the order of writes even after one whose outcome is unknown.
    pub(super) is_proxy: bool,
    /// The operations of one request have no order among them.
    pub(super) request: u64,
    /// The time to live that it gives (ms).
    pub(super) ttl_ms: Option<u64>,
    /// It is a command by itself, so if it is a pop, its server may put the element back.
    pub(super) may_return: bool,
    /// When its client has hung up (µs).
    pub(super) deserted: Option<u64>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) ops: Vec<(Op, Sent)>,
    pub(super) feeds: Vec<Option<Feed>>,
    /// Clients that have sent something, and wait for it.
    pub(super) active: usize,
    /// Those of them that are blocked: the operation, its keys, and since when.
    pub(super) waiters: Vec<(usize, Vec<Key>, Wait)>,
    /// Writes that are under way, or in doubt; and the latter.
    pub(super) open: usize,
    pub(super) in_doubt: usize,
    /// When its keys were last as its history says (µs).
    pub(super) closed: Option<u64>,
    /// Its workers hang up, because no job comes for them.
    pub(super) has_no_jobs: bool,
    is_retired: bool,
    tokens: Token,
    guards: u8,
}

impl Round {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn has(&self, habit: Habit) -> bool {
        self.style.habits.contains(&habit)
    }

    /// Whether a habit has its turn, as it has in one case `of` some, or far more often.
    pub(super) fn may(&self, habit: Habit, of: u64) -> bool {
        self.has(habit)
            && match self.style.favourites.contains(&habit) {
                true => !one_in(3) && one_in(of.div_ceil(8)),
                false => one_in(of),
            }
    }

    pub(super) fn retire(&self) {
        self.state().is_retired = true;
    }

    /// Whether clients begin nothing more in it.
    pub(super) fn is_spent(&self) -> bool {
        let state = self.state();
        state.is_retired || state.ops.len() >= self.length || state.in_doubt >= MOST_IN_DOUBT
    }

    /// How many more writes may begin.
    pub(super) fn room(&self) -> usize {
        MOST_OPEN.saturating_sub(self.state().open)
    }

    pub(super) fn token(&self) -> Token {
        let mut state = self.state();
        state.tokens += 1;
        state.tokens
    }

    /// The number for a `WATCH`, if one is left.
    pub(super) fn guard(&self) -> Option<u8> {
        let mut state = self.state();
        state.guards = 64.min(state.guards + 1);
        Some(state.guards).filter(|number| *number < 64)
    }

    /// Adds an operation that is called now, and returns its number.
    pub(super) fn call(&self, sender: String, steps: Vec<Step>, sent: Sent) -> usize {
        let op = Op {
            sender,
            called: now_us(),
            steps: steps.into_iter().map(|s| (s, Seen::Anything)).collect(),
            ..Op::default()
        };
        let mut state = self.state();
        state.open += usize::from(writes(&op));
        state.ops.push((op, sent));
        state.ops.len() - 1
    }

    /// Notes what was seen of each step, or how else the operation has ended.
    pub(super) fn answer(&self, number: usize, ended: Result<Vec<Seen>, End>) {
        let state = &mut *self.state();
        let op = &mut state.ops[number].0;
        op.end = match ended {
            Ok(seen) => {
                assert_eq!(seen.len(), op.steps.len(), "I39: the replies to {op:?}");
                let places = op.steps.iter_mut().map(|(_, place)| place);
                places.zip(seen).for_each(|(place, seen)| *place = seen);
                End::Done(now_us())
            }
            Err(end) => end,
        };
        match op.end {
            End::Unknown => state.in_doubt += usize::from(writes(op)),
            End::Done(_) | End::Refused => state.open -= usize::from(writes(op)),
        }
    }

    /// Notes that the client of these operations hangs up.
    pub(super) fn deserted(&self, ops: &[usize]) {
        let mut state = self.state();
        ops.iter()
            .for_each(|op| state.ops[*op].1.deserted = Some(now_us()));
    }

    /// The history, with what the circumstances of each operation promise.
    fn history(&self, rounds: &Rounds, cuts: &[Cut]) -> History {
        let state = self.state();
        let closed = state.closed.unwrap_or(u64::MAX);
        let mut ops: Vec<(Op, Sent)> = Vec::new();
        for (mut op, sent) in state.ops.iter().cloned() {
            self.bound(&mut op, sent.ttl_ms);
            let is_guard = |step: &Step| matches!(step, Step::Watch(..) | Step::Guard(..));
            op.steps
                .retain(|(step, _)| !is_guard(step) || is_used(&state.ops, step));
            ops.push((op, sent));
        }
        let may_return = Vec::from_iter(ops.iter().map(|(_, sent)| sent.may_return));
        let mut ops = in_their_order(ops, &lock(&rounds.writes));
        for number in (0..may_return.len()).filter(|number| may_return[*number]) {
            let returns = ops[number].lend(number);
            ops.extend(returns);
        }
        for &(database, called, end) in lock(&rounds.flushes).iter() {
            let is_earlier = matches!(end, End::Done(at) if at < self.opened);
            if database.is_none_or(|it| it == self.names.database) && !is_earlier && called < closed
            {
                ops.extend(self.names.keys().map(|key| Op {
                    sender: "a flush".into(),
                    called,
                    end,
                    steps: vec![(Step::Delete(key), Seen::Anything)],
                    follows: Vec::new(),
                }));
            }
        }
        let is_within = |cut: &&Cut| (self.opened..closed).contains(&cut.at_us);
        ops.extend(
            cuts.iter()
                .filter(is_within)
                .flat_map(|cut| self.reads_of(cut)),
        );
        let doubts = self.doubts;
        History {
            kinds: self.names.kinds.clone(),
            ops,
            feeds: state.feeds.clone(),
            dates_agree: !doubts.older_level
                && doubts.skew_ms == 0
                && was_calm(self.opened, closed),
        }
    }

    /// Gives the deadlines and times of an operation the bounds that the manual promises.
    fn bound(&self, op: &mut Op, ttl_ms: Option<u64>) {
        // Servers round to milliseconds.
        let (doubts, slack) = (self.doubts, 2000 + 1000 * self.doubts.skew_ms);
        let shown = op.steps.iter().find_map(|step| match step {
            // A clock that is behind can show a time before the run began.
            (Step::Time(_), Seen::Number(us)) => u64::try_from(*us).ok(),
            _ => None,
        });
        let (called, calm) = (op.called, CALM.as_micros() as u64);
        let returned = match op.end {
            End::Done(at) => Some(at),
            End::Unknown | End::Refused => None,
        };
        let bound = |life: &mut Life| {
            let (earliest, due) = match (life.date, ttl_ms) {
                (Some(date), _) => (date.saturating_sub(slack), returned.map(|at| date.max(at))),
                (None, ttl_ms) => {
                    let ttl = 1000 * ttl_ms.expect("it has a time to live");
                    let from = shown.map_or(0, |shown| shown.saturating_sub(slack));
                    (from.max(called) + ttl - 2000, returned.map(|at| at + ttl))
                }
            };
            // A date is judged by a majority of clocks, each as old as its last message.
            let late = if life.date.is_some() { 300_000 } else { calm };
            let latest = due.map(|due| due + late + slack);
            life.earliest = clocks::earliest(called, earliest);
            life.latest = (latest.filter(|at| was_calm(called, *at))).unwrap_or(u64::MAX);
        };
        // A wrong clock decides the time of its group while another member is missing.
        let until = returned.unwrap_or(called);
        let clocks_differ = doubts.wrong_clocks && !was_calm(called, until)
            || clocks::gain(called.saturating_sub(calm), until) > 0;
        for (step, seen) in &mut op.steps {
            match step {
                Step::Put(_, _, Put::Always(Some(life)) | Put::IfAbsent(Some(life)))
                | Step::Expire(_, life) => bound(life),
                Step::Time(_) if clocks_differ => *seen = Seen::Anything,
                _ => {}
            }
        }
    }

    /// A backup as a read of all keys (I33). Those with a deadline may have expired in its hold.
    fn reads_of(&self, cut: &Cut) -> Vec<Op> {
        let read = |called, steps| Op {
            sender: "a backup".into(),
            called,
            end: End::Done(cut.at_us),
            steps,
            follows: Vec::new(),
        };
        let (mut ops, mut lasting) = (Vec::new(), Vec::new());
        for key in self.names.keys() {
            let record = cut.keys.get(&self.names.stored(key));
            let tokens = (
                Step::Read(key),
                Seen::Tokens(self.names.in_backup(key, cut)),
            );
            match record.map(|record| record.expiry) {
                Some(Some(_)) => {
                    let steps = vec![tokens, (Step::Ttl(key), Seen::Limited)];
                    ops.push(read(cut.since_us(record), steps));
                }
                Some(None) => lasting.extend([tokens, (Step::Ttl(key), Seen::Number(-1))]),
                None => lasting.push((Step::Read(key), Seen::GoneOrDue)),
            }
        }
        ops.push(read(cut.at_us, lasting));
        ops
    }
}

fn writes(op: &Op) -> bool {
    op.steps.iter().any(|(step, _)| step.writes())
}

/// Whether a `WATCH` has a transaction that may have committed.
fn is_used(ops: &[(Op, Sent)], step: &Step) -> bool {
    let &Step::Watch(key, number) = step else {
        return true;
    };
    let ops = ops.iter().filter(|(op, _)| op.end != End::Refused);
    let mut steps = ops.flat_map(|(op, _)| &op.steps);
    steps.any(|(step, _)| *step == Step::Guard(key, number))
}

/// Lets each operation follow the last request that its connection was answered, and a write also
/// those in doubt. Any operation follows those whose doubt was over at its call.
fn in_their_order(mut ops: Vec<(Op, Sent)>, answered: &BTreeMap<u64, Writes>) -> Vec<Op> {
    let over = |(number, (op, sent)): (usize, &(Op, Sent))| {
        let own = answered.get(&sent.connection?).into_iter().flatten();
        let next = own
            .filter(|(called, _)| *called > op.called)
            .map(|(_, at)| *at);
        let calm = sent.deserted.map(|at| at + CALM.as_micros() as u64);
        let at = next
            .chain(calm.filter(|at| was_calm(op.called, *at)))
            .min()?;
        (op.end == End::Unknown && writes(op)).then_some((number, at))
    };
    let settled: Vec<(usize, u64)> = ops.iter().enumerate().filter_map(over).collect();
    for number in 0..ops.len() {
        let (op, sent) = &ops[number];
        let is_earlier = |n: &usize| {
            let other = ops[*n].1;
            other.connection.is_some()
                && other.connection == sent.connection
                && other.request < sent.request
        };
        let is_done = |n: &usize| matches!(ops[*n].0.end, End::Done(_));
        let earlier: Vec<usize> = (0..number).filter(is_earlier).collect();
        let last = earlier
            .iter()
            .rfind(|n| is_done(n))
            .map(|n| ops[*n].1.request);
        let waits = sent.is_proxy && op.steps.iter().any(|(step, _)| step.adds());
        let follows = earlier.into_iter().filter(|n| match ops[*n].0.end {
            End::Done(_) => Some(ops[*n].1.request) == last,
            End::Unknown => waits && writes(&ops[*n].0),
            End::Refused => false,
        });
        let before = settled.iter().filter(|(_, at)| *at < op.called);
        ops[number].0.follows = follows.chain(before.map(|(n, _)| *n)).collect();
    }
    ops.into_iter().map(|(op, _)| op).collect()
}

impl Rounds {
    /// Begins a round with new keys.
    pub(super) fn open(&self, crowd: &Crowd, doubts: Doubts, database: u8) -> Arc<Round> {
        let mut all = lock(&self.all);
        let style = match crowd.styles.is_empty() {
            true => crowd.style(),
            false => pick(&crowd.styles),
        };
        let mut kinds: Vec<Kind> = (0..crowd.keys).map(|_| pick(&style.kinds)).collect();
        kinds.extend(
            style
                .habits
                .contains(&Habit::Messages)
                .then_some(Kind::Channel),
        );
        let prefix = format!("{PREFIX}{}:", all.len());
        let round = Arc::new(Round {
            state: Mutex::new(State {
                feeds: vec![None; kinds.len()],
                ..State::default()
            }),
            names: Names::draw(prefix, database, kinds, crowd.width),
            opened: now_us(),
            writes: pick(&[4, 4, 4, 1]),
            doubts,
            style,
            length: (crowd.round_ops / 4 + random_u64() % (crowd.round_ops * 3 / 4 + 1)) as usize,
        });
        all.push(round.clone());
        round
    }

    /// The number of operations so far.
    pub(super) fn ops(&self) -> u64 {
        let all = lock(&self.all);
        all.iter().map(|round| round.state().ops.len() as u64).sum()
    }

    /// Notes that a write is answered now. No earlier one of its connection takes effect any more.
    pub(super) fn wrote(&self, connection: u64, called: u64) {
        let mut writes = lock(&self.writes);
        writes
            .entry(connection)
            .or_default()
            .push((called, now_us()));
    }

    /// Notes that a command of no round ends now: with a reply, or like this.
    pub(super) fn asked(&self, failure: Option<End>) {
        lock(&self.others).push(failure.unwrap_or(End::Done(now_us())));
    }

    /// Notes that a flush is called now, and returns its number.
    pub(super) fn flush(&self, database: Option<u8>) -> usize {
        let mut flushes = lock(&self.flushes);
        flushes.push((database, now_us(), End::Unknown));
        flushes.len() - 1
    }

    /// Whether a flush may have emptied a database since a time (µs).
    pub(super) fn may_be_flushed(&self, database: u8, since: u64) -> bool {
        lock(&self.flushes).iter().any(|(of, _, end)| {
            let is_over = *end == End::Refused || matches!(end, End::Done(at) if *at < since);
            of.is_none_or(|it| it == database) && !is_over
        })
    }

    /// Notes how a flush has ended. Returns whether that is known.
    pub(super) fn flushed(&self, number: usize, ended: Result<(), End>) -> bool {
        let end = ended.err().unwrap_or(End::Done(now_us()));
        lock(&self.flushes)[number].2 = end;
        end != End::Unknown
    }

    /// The last operations of the rounds that are not closed, for people.
    pub fn unclosed(&self) -> String {
        let shown = |round: &Arc<Round>| {
            let state = round.state();
            let last = Vec::from_iter(state.ops.iter().rev().take(4).map(|(op, _)| op));
            let waiting = Vec::from_iter(state.waiters.iter().map(|(op, ..)| &state.ops[*op].0));
            let text = format!(
                "{:?}: {waiting:?} wait, and the last are {last:?}\n",
                round.names
            );
            state.closed.is_none().then_some(text)
        };
        lock(&self.all).iter().filter_map(shown).collect()
    }

    /// How each operation has ended.
    pub fn ends(&self) -> Vec<End> {
        let of_round = |round: &Arc<Round>| {
            let state = round.state();
            let requests = state.ops.chunk_by(|a, b| a.1.request == b.1.request);
            Vec::from_iter(requests.map(|ops| ops[0].0.end))
        };
        let mut all = lock(&self.others).clone();
        all.extend(lock(&self.all).iter().flat_map(of_round));
        all
    }

    /// Judges the history of each round, with the backups that were taken meanwhile.
    ///
    /// # Panics
    /// When no order explains the replies (I39), or not the events and messages too (I40).
    pub fn judge(&self, cuts: &[Cut]) {
        for round in lock(&self.all).iter() {
            let names = &round.names;
            match keyspace::check(&round.history(self, cuts)) {
                Ok(()) => {}
                Err(Violation::Replies(why)) => panic!("I39: wrong replies: {why}{names:?}"),
                Err(Violation::Events(why)) => panic!("I40: wrong events: {why}{names:?}"),
                Err(Violation::Undecided(why)) => panic!("I39: too many orders: {why}{names:?}"),
            }
        }
    }
}
