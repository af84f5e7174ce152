//! Stores every distinct node, message and entry once, under a number, and every step of a node
//! once.
//!
//! The same node meets the same event in very many states of the cluster. So the core is stepped
//! once for each pair of node and event, and a state of the cluster is a few numbers.

use super::bound::Bound;
use super::describe;
use super::local::{Effect, Event, Local, membership};
use crate::search::Mix;
use raft_protocol::{Entry, Envelope, Index, Membership, Message, NodeId, Role, Term};
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hash};
use std::rc::Rc;

/// A map whose hash function is the same in every run.
pub type Map<K, V> = HashMap<K, V, BuildHasherDefault<Mix>>;

/// The number of a distinct node, message, entry or past.
pub type Number = u32;

/// Distinct values, numbered in the order in which they were first seen.
pub struct Pool<T> {
    values: Vec<Rc<T>>,
    numbers: Map<Rc<T>, Number>,
}

impl<T> Default for Pool<T> {
    fn default() -> Pool<T> {
        Pool {
            values: Vec::new(),
            numbers: Map::default(),
        }
    }
}

impl<T: Eq + Hash> Pool<T> {
    /// The value's number, and whether the value is new.
    pub fn enter(&mut self, value: T) -> (Number, bool) {
        if let Some(number) = self.numbers.get(&value) {
            return (*number, false);
        }
        let number = self.values.len() as Number;
        let value = Rc::new(value);
        self.values.push(value.clone());
        self.numbers.insert(value, number);
        (number, true)
    }

    /// The value with this number.
    pub fn get(&self, number: Number) -> &Rc<T> {
        &self.values[number as usize]
    }

    /// The number of distinct values.
    pub fn len(&self) -> usize {
        self.values.len()
    }
}

/// A message with its link.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mail {
    /// Sender.
    pub from: NodeId,
    /// Receiver.
    pub to: NodeId,
    /// The message itself.
    pub message: Message,
}

/// The part of a node that the checks read. Logs are lists of entry numbers, from index 1.
#[derive(Debug, PartialEq, Eq)]
pub struct View {
    /// Role.
    pub role: Role,
    /// Current term.
    pub term: Term,
    /// Term on disk.
    pub disk_term: Term,
    /// Commit index.
    pub commit: Index,
    /// The log in memory.
    pub log: Vec<Number>,
    /// The log on disk.
    pub disk: Vec<Number>,
    /// The entry with the membership in force; `None`: the first membership.
    pub membership: Option<Number>,
}

/// The result of an event at a node.
#[derive(Debug)]
pub struct Change {
    /// The node afterwards.
    pub node: Number,
    /// Messages sent, in order.
    pub sends: Vec<Number>,
    /// The step cannot violate a property: no checked part of the node changed, and nothing was
    /// answered or applied.
    pub calm: bool,
    /// Answered reads: the id and the read index, or `None` if the read was refused.
    pub reads: Vec<(u64, Option<Index>)>,
    /// The index through which the node applied entries.
    pub applied: Option<Index>,
    /// What happened, in words, when asked for.
    pub lines: Vec<String>,
}

/// Numbers below this one are kinds of events; those from here on are messages.
const EVENTS: Number = 32;

fn pair(a: Number, b: Number) -> u64 {
    u64::from(a) << 32 | u64::from(b)
}

/// `None`: the event is impossible. `Err`: it violates a property.
pub type Outcome = Option<Result<Rc<Change>, String>>;

/// All nodes, messages and entries seen, and the steps computed.
pub struct Tables {
    bound: Bound,
    explain: bool,
    locals: Pool<(NodeId, Local)>,
    views: Vec<View>,
    mail: Pool<Mail>,
    entries: Pool<Entry>,
    outcomes: Map<u64, Outcome>,
    deaf: Map<u64, bool>,
    first_members: Membership,
}

impl Tables {
    /// Empty tables.
    pub fn new(bound: Bound, explain: bool) -> Tables {
        Tables {
            bound,
            explain,
            locals: Pool::default(),
            views: Vec::new(),
            mail: Pool::default(),
            entries: Pool::default(),
            outcomes: Map::default(),
            deaf: Map::default(),
            first_members: membership(&bound),
        }
    }

    /// The numbers of the nodes at the start. They have done nothing; or node 1 leads term 1, and
    /// everybody has its first entry, knows that it is committed, and has granted any lease.
    pub fn first_nodes(&mut self) -> Vec<Number> {
        let new = |id| Local::new(id, &self.bound, self.explain);
        let members = 1..=NodeId::from(self.bound.members());
        let mut nodes: Vec<Local> = members.clone().map(new).collect();
        if self.bound.starts_led() {
            elect_first(&mut nodes, &self.bound);
        }
        members
            .zip(nodes)
            .map(|(id, node)| self.node(id, node))
            .collect()
    }

    fn node(&mut self, id: NodeId, local: Local) -> Number {
        let (number, new) = self.locals.enter((id, local));
        if new {
            let local = &self.locals.get(number).1;
            let status = local.core.status();
            let log = local.core.entries(1, Index::MAX, usize::MAX).to_vec();
            let disk = local.entries.clone();
            let mut numbers = |log: Vec<Entry>| {
                let number = |e| self.entries.enter(e).0;
                log.into_iter().map(number).collect()
            };
            let log: Vec<Number> = numbers(log);
            let disk: Vec<Number> = numbers(disk);
            let has_members = |e: &&Number| self.entries.get(**e).body.membership().is_some();
            let view = View {
                membership: log.iter().rev().find(has_members).copied(),
                role: status.role,
                term: status.term,
                disk_term: local.hard.term,
                commit: status.commit,
                log,
                disk,
            };
            self.views.push(view);
        }
        number
    }

    /// The node with this number.
    pub fn local(&self, node: Number) -> &Local {
        &self.locals.get(node).1
    }

    /// The part of a node that the checks read.
    pub fn view(&self, node: Number) -> &View {
        &self.views[node as usize]
    }

    /// The message with this number.
    pub fn mail(&self, mail: Number) -> &Mail {
        self.mail.get(mail)
    }

    /// The entry with this number.
    pub fn entry(&self, entry: Number) -> &Entry {
        self.entries.get(entry)
    }

    /// The membership of an entry; `None`: the first one.
    pub fn membership(&self, entry: Option<Number>) -> &Membership {
        let entry = entry.map(|entry| self.entry(entry));
        let membership = entry.and_then(|entry| entry.body.membership());
        membership.unwrap_or(&self.first_members)
    }

    /// The result of `event`, whose number is `kind`. If `lags`, the event's writes stay pending.
    pub fn happen(&mut self, node: Number, kind: Number, lags: bool, event: &Event) -> Outcome {
        self.outcome(node, kind, lags, |_| event.clone())
    }

    /// The result of a message at its receiver.
    pub fn receive(&mut self, node: Number, mail: Number, lags: bool) -> Outcome {
        self.outcome(node, EVENTS + mail, lags, |tables| {
            let Mail { from, message, .. } = tables.mail(mail);
            Event::Receive(*from, message.clone())
        })
    }

    fn outcome(
        &mut self,
        node: Number,
        kind: Number,
        lags: bool,
        event: impl Fn(&Tables) -> Event,
    ) -> Outcome {
        let key = pair(node, kind << 1 | Number::from(lags));
        if let Some(known) = self.outcomes.get(&key) {
            return known.clone();
        }
        let place = self.locals.get(node).clone();
        let (id, local) = (place.0, &place.1);
        let outcome = local.step(&event(self), lags, id, &self.bound, self.explain);
        let outcome = outcome.map(|done| {
            let (next, effect) = done?;
            Ok(Rc::new(self.change(node, id, next, effect)))
        });
        self.outcomes.insert(key, outcome.clone());
        outcome
    }

    fn change(&mut self, node: Number, id: NodeId, next: Local, effect: Effect) -> Change {
        let lines = if self.explain {
            describe::effect(id, self.local(node), &next, &effect)
        } else {
            Vec::new()
        };
        let mail = |e: Envelope| Mail {
            from: id,
            to: e.to,
            message: e.message,
        };
        let sends = effect.sends.into_iter().map(mail);
        let sends = sends.map(|m| self.mail.enter(m).0).collect();
        let after = self.node(id, next);
        // With changes of the members the checks also look at what is sent.
        let same = self.view(node) == self.view(after) && self.bound.changes == 0;
        Change {
            node: after,
            sends,
            calm: same && effect.reads.is_empty() && effect.applied.is_none(),
            reads: effect.reads,
            applied: effect.applied,
            lines,
        }
    }

    /// Whether a message can have no effect at its receiver, now or later. The kind of message must
    /// allow it, and a step of the core must confirm it, so that the model does not assume what the
    /// core has to ensure.
    pub fn is_deaf(&mut self, node: Number, mail: Number) -> bool {
        if let Some(known) = self.deaf.get(&pair(node, mail)) {
            return *known;
        }
        let Mail { from, message, .. } = &**self.mail.get(mail);
        let kind = self.locals.get(node).1.is_deaf_to(*from, message);
        let nothing = |c: &Change| c.node == node && c.sends.is_empty() && c.reads.is_empty();
        let deaf = kind && matches!(self.receive(node, mail, false), Some(Ok(c)) if nothing(&c));
        self.deaf.insert(pair(node, mail), deaf);
        deaf
    }

    /// Distinct nodes, distinct messages, and steps of a single node that were computed.
    pub fn sizes(&self) -> (usize, usize, usize) {
        (self.locals.len(), self.mail.len(), self.outcomes.len())
    }
}

/// Makes node 1 the leader. All messages arrive.
fn elect_first(nodes: &mut [Local], bound: &Bound) {
    let mut step = |id: NodeId, event: &Event| {
        let node = &mut nodes[id as usize - 1];
        let done = node.step(event, false, id, bound, false);
        let done = done.expect("the event is possible");
        let (next, effect) = done.expect("it violates nothing");
        *node = next;
        effect.sends.into_iter().map(move |send| (id, send))
    };
    // The heartbeat tells the others what is committed.
    for event in [Event::Stand, Event::Beat] {
        let mut mail: VecDeque<(NodeId, Envelope)> = step(1, &event).collect();
        while let Some((from, Envelope { to, message })) = mail.pop_front() {
            mail.extend(step(to, &Event::Receive(from, message)));
        }
    }
}
