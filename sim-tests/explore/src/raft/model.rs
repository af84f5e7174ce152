//! The state of the whole cluster: the nodes, the messages in flight, and the past. The steps from
//! one such state to the next.

use super::bound::Bound;
use super::check::{Past, Step};
use super::describe;
use super::finish::can_finish;
use super::local::{Event, Local};
use super::tables::{Change, Number, Outcome, Pool, Tables};
use crate::search::{Mix, Model, Ordinal, Spent};
use raft_protocol::{Change as MemberChange, Goal, Message, NodeId};
use std::hash::{Hash, Hasher};

/// The most nodes that a state can hold.
const MAX_NODES: usize = 5;

/// A state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// By node id, from 1; unused places are 0.
    nodes: [Number; MAX_NODES],
    past: Number,
    /// Messages that may arrive, ordered by link; within a link, oldest first.
    mail: Vec<Number>,
    spent: Spent,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.nodes, self.past).hash(hasher);
        self.mail.hash(hasher);
    }
}

/// Places in [`Spent`].
const ENTRIES: usize = 0;
const READS: usize = 1;
const BEATS: usize = 2;
const CRASHES: usize = 3;
const LAGS: usize = 4;
const TRANSFERS: usize = 5;
const CHANGES: usize = 6;
const WAITS: usize = 7;

/// The cause of a step. The last field is true if the step's write stays pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// An event at a node: place of the node, place of the event in `Raft::events`.
    Own(usize, usize, bool),
    /// The arrival of a message: its place in `State::mail`.
    Arrival(usize, bool),
}

/// All changes: the learner votes, or replaces a voter, or a voter is removed.
fn changes(bound: &Bound) -> Vec<MemberChange> {
    let learner = bound.members().into();
    let goal = |goal| MemberChange::SetGoal {
        learner,
        goal: Some(goal),
    };
    let voters = 1..=NodeId::from(bound.nodes);
    let replace = voters.clone().map(|old| goal(Goal::Replace(old)));
    let remove = voters.map(MemberChange::Remove);
    [goal(Goal::Vote)]
        .into_iter()
        .chain(replace)
        .chain(remove)
        .collect()
}

/// The model that [`crate::search`] walks.
pub struct Raft {
    bound: Bound,
    tables: Tables,
    pasts: Pool<Past>,
    events: Vec<Event>,
    first: State,
}

impl Raft {
    /// The model within `bound`.
    pub fn new(bound: Bound) -> Raft {
        Raft::with(bound, false)
    }

    fn with(bound: Bound, explain: bool) -> Raft {
        let stand = if bound.pre_votes {
            Event::Timeout
        } else {
            Event::Stand
        };
        let mut events = vec![Event::Persist, stand, Event::Again];
        let limited = [
            (Event::Propose, bound.entries),
            (Event::Read, bound.reads),
            (Event::Beat, bound.beats),
            (Event::Transfer, bound.transfers),
            (Event::Crash, bound.crashes),
            (Event::Wait, bound.waits),
        ];
        let within = |(event, limit)| (limit > 0).then_some(event);
        events.extend(limited.into_iter().filter_map(within));
        if bound.changes > 0 {
            events.extend(changes(&bound).into_iter().map(Event::Change));
        }
        let mut tables = Tables::new(bound, explain);
        let mut pasts = Pool::default();
        let mut nodes = [0; MAX_NODES];
        for (first, node) in tables.first_nodes().into_iter().zip(&mut nodes) {
            *node = first;
        }
        let past = Past::of(tables.view(nodes[0]));
        let first = State {
            nodes,
            past: pasts.enter(past).0,
            mail: Vec::new(),
            spent: [0; 8],
        };
        Raft {
            bound,
            tables,
            pasts,
            events,
            first,
        }
    }

    /// Distinct nodes, distinct messages, and steps of a single node that were computed.
    pub fn sizes(&self) -> (usize, usize, usize) {
        self.tables.sizes()
    }

    /// Calls `see` with every step from `state`, always in the same order.
    fn visit(&mut self, state: &State, mut see: impl FnMut(Cause, Result<State, String>)) {
        // Without pre-votes the nodes of the first state differ only in their ids. So it is enough
        // that node 1 is the first candidate.
        let alike = !self.bound.pre_votes && !self.bound.starts_led();
        let first = alike && *state == self.first;
        let nodes = if first {
            1
        } else {
            self.bound.members().into()
        };
        for lags in [false, true] {
            if lags && state.spent[LAGS] >= self.bound.lags {
                break;
            }
            for node in 0..nodes {
                for event in 0..self.events.len() {
                    let cause = Cause::Own(node, event, lags);
                    if let Some(next) = self.take(state, cause) {
                        see(cause, next);
                    }
                }
            }
            for at in 0..state.mail.len() {
                let cause = Cause::Arrival(at, lags);
                if let Some(next) = self.take(state, cause) {
                    see(cause, next);
                }
            }
        }
    }

    /// The state after a step; `None` if the step is impossible or exceeds the bound.
    fn take(&mut self, state: &State, cause: Cause) -> Option<Result<State, String>> {
        let spent = self.spend(state, cause)?;
        let (node, outcome) = self.outcome(state, cause);
        let change = match outcome? {
            Ok(change) => change,
            Err(broken) => return Some(Err(broken)),
        };
        let id = node as NodeId + 1;
        let mut next = State {
            nodes: state.nodes,
            past: state.past,
            mail: Vec::with_capacity(state.mail.len() + 2),
            spent,
        };
        next.nodes[node] = change.node;
        self.carry(state, &mut next, cause, id, &change);
        let event = match cause {
            Cause::Own(_, event, _) => Some(&self.events[event]),
            Cause::Arrival(..) => None,
        };
        if let Cause::Own(_, kind, _) = cause
            && event == Some(&Event::Wait)
            && !self.bound.free_clocks
        {
            // The step of the first node stands for all.
            if node > 0 {
                return None;
            }
            for other in &mut next.nodes[1..usize::from(self.bound.members())] {
                match self
                    .tables
                    .happen(*other, kind as Number, false, &Event::Wait)?
                {
                    Ok(change) => *other = change.node,
                    Err(broken) => return Some(Err(broken)),
                }
            }
        }
        let calm = change.calm && !matches!(event, Some(Event::Read | Event::Crash));
        if calm {
            return Some(Ok(next));
        }
        let mut past = (**self.pasts.get(state.past)).clone();
        match event {
            Some(Event::Read) => past.asked(id, self.tables.local(change.node).asked),
            Some(Event::Crash) => past.crashed(id),
            _ => {}
        }
        let step = Step {
            tables: &self.tables,
            id,
            before: state.nodes[node],
            change: &change,
            nodes: &next.nodes[..usize::from(self.bound.members())],
        };
        if let Err(broken) = step.judge(&mut past) {
            return Some(Err(broken));
        }
        next.past = self.pasts.enter(past).0;
        Some(Ok(next))
    }

    /// Whether the change must be able to finish from here. The choice depends on the state alone.
    fn is_chosen(&self, state: &State) -> bool {
        let mut hasher = Mix::default();
        state.hash(&mut hasher);
        let every = u64::from(self.bound.finish);
        every > 0 && hasher.finish().is_multiple_of(every)
    }

    /// What the path and this step use together; `None` if it exceeds the bound.
    fn spend(&self, state: &State, cause: Cause) -> Option<Spent> {
        let mut spent = state.spent;
        let (event, lags) = match cause {
            Cause::Own(_, event, lags) => (Some(&self.events[event]), lags),
            Cause::Arrival(_, lags) => (None, lags),
        };
        spent[LAGS] += u8::from(lags);
        let (at, limit) = match event {
            Some(Event::Propose) => (ENTRIES, self.bound.entries),
            Some(Event::Read) => (READS, self.bound.reads),
            Some(Event::Beat) => (BEATS, self.bound.beats),
            Some(Event::Transfer) => (TRANSFERS, self.bound.transfers),
            Some(Event::Change(_)) => (CHANGES, self.bound.changes),
            Some(Event::Crash) => (CRASHES, self.bound.crashes),
            Some(Event::Wait) => (WAITS, self.bound.waits),
            _ => return Some(spent),
        };
        spent[at] += 1;
        (spent[at] <= limit).then_some(spent)
    }

    fn outcome(&mut self, state: &State, cause: Cause) -> (usize, Outcome) {
        match cause {
            Cause::Own(node, event, lags) => {
                let kind = event as Number;
                let event = &self.events[event];
                let outcome = self.tables.happen(state.nodes[node], kind, lags, event);
                (node, outcome)
            }
            Cause::Arrival(at, lags) => {
                let node = self.tables.mail(state.mail[at]).to as usize - 1;
                let outcome = self.tables.receive(state.nodes[node], state.mail[at], lags);
                (node, outcome)
            }
        }
    }

    /// Fills `next.mail`: the messages that may arrive after the step.
    fn carry(
        &mut self,
        state: &State,
        next: &mut State,
        cause: Cause,
        id: NodeId,
        change: &Change,
    ) {
        let tables = &mut self.tables;
        for (at, mail) in state.mail.iter().enumerate() {
            let to = tables.mail(*mail).to;
            // A message that can have no effect is dropped.
            let gone = to == id && tables.is_deaf(change.node, *mail);
            // A message that arrived may arrive again. The exception is a request for a read index:
            // each copy would add to a queue.
            let read = cause == Cause::Arrival(at, false) || cause == Cause::Arrival(at, true);
            let read = read && matches!(tables.mail(*mail).message, Message::ReadIndex { .. });
            if !gone && !read {
                next.mail.push(*mail);
            }
        }
        for (at, send) in change.sends.iter().enumerate() {
            let mail = tables.mail(*send);
            let link = (mail.from, mail.to);
            if tables.is_deaf(next.nodes[link.1 as usize - 1], *send) {
                continue;
            }
            let of = |m: &Number| (tables.mail(*m).from, tables.mail(*m).to);
            next.mail.retain(|m| m != send);
            let end = next.mail.partition_point(|m| of(m) <= link);
            next.mail.insert(end, *send);
            let begin = next.mail.partition_point(|m| of(m) < link);
            // Messages of one step do not displace each other.
            let breath = change.sends[..=at].iter().filter(|m| of(m) == link).count();
            if end + 1 - begin > breath.max(self.bound.in_flight.into()) {
                next.mail.remove(begin);
            }
        }
    }

    /// The steps of a path, in words.
    pub fn transcript(bound: Bound, way: &[Ordinal]) -> String {
        use std::fmt::Write as _;
        let mut raft = Raft::with(bound, true);
        let mut text = String::new();
        let mut state = raft.first.clone();
        for (n, ordinal) in (1..).zip(way) {
            let mut all = Vec::new();
            raft.visit(&state, |cause, next| all.push((cause, next)));
            if all.len() <= usize::from(*ordinal) {
                let _ = writeln!(text, "{n:3}. what follows is no single step");
                break;
            }
            let (cause, next) = all.swap_remove((*ordinal).into());
            let (node, outcome) = raft.outcome(&state, cause);
            let _ = writeln!(
                text,
                "{n:3}. node {}: {}",
                node + 1,
                raft.say(&state, cause)
            );
            if let Some(Ok(change)) = &outcome {
                for line in &change.lines {
                    let _ = writeln!(text, "       {line}");
                }
                state.nodes[node] = change.node;
            }
            match next {
                Ok(next) => state = next,
                Err(broken) => {
                    let _ = writeln!(text, "     BROKEN: {broken}");
                }
            }
        }
        for (id, node) in (1..=NodeId::from(bound.members())).zip(state.nodes) {
            let _ = writeln!(text, "     {}", describe::logs(id, raft.tables.local(node)));
        }
        text
    }

    fn say(&self, state: &State, cause: Cause) -> String {
        let (what, lags) = match cause {
            Cause::Own(_, event, lags) => (describe::event(&self.events[event]), lags),
            Cause::Arrival(at, lags) => {
                let mail = self.tables.mail(state.mail[at]);
                let text = format!("from {}: {}", mail.from, describe::message(&mail.message));
                (text, lags)
            }
        };
        what + if lags { " (the disk lags)" } else { "" }
    }
}

impl Model for Raft {
    type State = State;

    fn spent(&self, state: &State) -> Spent {
        state.spent
    }

    fn start(&mut self) -> State {
        self.first.clone()
    }

    fn next(&mut self, state: &State, into: &mut Vec<Result<State, String>>) {
        self.visit(state, |_, next| into.push(next));
        if self.is_chosen(state) {
            let nodes = &state.nodes[..usize::from(self.bound.members())];
            let nodes: Vec<&Local> = nodes.iter().map(|n| self.tables.local(*n)).collect();
            into.extend(can_finish(&nodes).err().map(Err));
        }
    }
}
