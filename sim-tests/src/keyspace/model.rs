//! The keys at one moment, and what an operation does to them.

use super::{Event, History, Key, Kind, Life, Op, Put, Seen, Step, Token};
use crate::history::End;

/// One key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Value {
    /// None: it does not exist.
    pub(super) tokens: Vec<Token>,
    pub(super) life: Option<Life>,
    /// The tokens that may go back, each with the number of its [`Step::Lend`].
    pub(super) lent: Vec<(usize, Token)>,
    /// The `WATCH`es since which it has not changed, a bit for each.
    watches: u64,
    /// The latest time that a script on it has shown.
    shown: i64,
    /// The events of its feed that are explained.
    pub(super) heard: usize,
}

/// All keys of a history.
pub(super) type Keys = Vec<Value>;

/// Whether a step that was seen like this may have changed anything.
pub(super) fn changes(step: &Step, seen: &Seen) -> bool {
    match (step, seen) {
        (Step::Read(_) | Step::Len(_) | Step::Exists(_) | Step::Ttl(_), _) => false,
        (Step::Put(_, _, Put::IfAbsent(_)), Seen::Tokens(found)) => found.is_empty(),
        (Step::Take(_), Seen::Tokens(found)) => !found.is_empty(),
        (Step::Time(_) | Step::Add(..), _) => true,
        (_, seen) => !matches!(seen, Seen::Number(0) | Seen::Popped(None)),
    }
}

/// The time of day that an operation names.
fn dated(op: &Op) -> Option<Life> {
    let mut lives = op.steps.iter().filter_map(|(step, _)| life_of(step));
    lives.find(|life| life.date.is_some())
}

fn life_of(step: &Step) -> Option<Life> {
    match step {
        Step::Put(_, _, Put::Always(life) | Put::IfAbsent(life)) => *life,
        Step::Expire(_, life) => Some(*life),
        _ => None,
    }
}

/// What the store may choose when it carries out an operation.
#[derive(Clone, Copy, Default)]
pub(super) struct Choice {
    /// The time of day that it names has passed.
    is_late: bool,
    /// That of a key which a return creates.
    life: Option<Life>,
}

/// The choices of an operation. A return may give its key any deadline that was ever named.
pub(super) fn choices(history: &History, op: &Op) -> Vec<Choice> {
    let mut all = vec![Choice::default()];
    if dated(op).is_some_and(|life| life.earliest <= op.returned()) {
        let (is_late, life) = (true, None);
        all.push(Choice { is_late, life });
    } else if let [(Step::Return(..), _)] = op.steps[..] {
        let steps = history.ops.iter().flat_map(|op| &op.steps);
        all.extend(steps.filter_map(|(step, _)| life_of(step)).map(|life| {
            let (is_late, latest) = (false, u64::MAX);
            let life = Some(Life { latest, ..life });
            Choice { is_late, life }
        }));
    }
    all
}

/// An operation while its steps are carried out.
struct Run<'a> {
    history: &'a History,
    op: &'a Op,
    choice: Choice,
    keys: Keys,
    /// The keys that it has changed, a bit for each.
    changed: u64,
}

/// The keys after an operation. `None`: it would have been seen otherwise.
pub(super) fn apply(history: &History, keys: &Keys, op: &Op, choice: Choice) -> Option<Keys> {
    if keys
        .iter()
        .any(|key| key.life.is_some_and(|life| life.latest < op.called))
    {
        return None;
    }
    let mut run = Run {
        history,
        op,
        choice,
        keys: keys.clone(),
        changed: 0,
    };
    for (step, seen) in &op.steps {
        let found = run.step(step, seen)?;
        if *seen != Seen::Anything && found != *seen {
            return None;
        }
    }
    for key in (0..keys.len()).filter(|key| run.changed >> key & 1 == 1) {
        let (existed, value) = (!keys[key].tokens.is_empty(), &mut run.keys[key]);
        let tokens = value.tokens.clone();
        let fits = |event: &Event| match event {
            Event::Put(told) => !tokens.is_empty() && told.as_ref().is_none_or(|t| *t == tokens),
            Event::Delete | Event::Flush => tokens.is_empty(),
            Event::Expire => false,
        };
        // A key that comes and goes within one operation has not changed.
        if existed || !tokens.is_empty() {
            value.watches = 0;
            hear(history, key, value, existed, op.returned(), fits)?;
        }
    }
    Some(run.keys)
}

/// The keys after one has expired, and with it those of the same date.
pub(super) fn expire(history: &History, keys: &Keys, key: Key) -> Option<Keys> {
    let date = keys[key].life?.date.filter(|_| history.dates_agree);
    let mut keys = keys.clone();
    for (other, value) in keys.iter_mut().enumerate() {
        if other == key || date.is_some() && value.life.is_some_and(|life| life.date == date) {
            (value.tokens, value.life, value.watches) = (Vec::new(), None, 0);
            // It is told when its rows are deleted, which may be after the feed has ended.
            let fits = |event: &Event| matches!(event, Event::Expire | Event::Flush);
            hear(history, other, value, true, u64::MAX, fits)?;
        }
    }
    Some(keys)
}

/// Takes the next event of a key, if it `fits`. Its operation has `returned` at that time.
fn hear(
    history: &History,
    key: Key,
    value: &mut Value,
    existed: bool,
    returned: u64,
    fits: impl Fn(&Event) -> bool,
) -> Option<()> {
    let Some(Some(feed)) = history.feeds.get(key) else {
        return Some(());
    };
    while !existed && feed.events.get(value.heard) == Some(&Event::Flush) {
        value.heard += 1;
    }
    let Some(event) = feed.events.get(value.heard) else {
        return (returned > feed.whole_until).then_some(());
    };
    value.heard += 1;
    fits(event).then_some(())
}

impl Run<'_> {
    /// What the step finds. `None`: it cannot be carried out here.
    fn step(&mut self, step: &Step, seen: &Seen) -> Option<Seen> {
        let number = |yes: bool| Seen::Number(yes.into());
        Some(match *step {
            Step::Read(key) if *seen == Seen::GoneOrDue => {
                let is_due = |life: Life| life.earliest <= self.op.returned();
                (!self.exists(key) || self.keys[key].life.is_some_and(is_due))
                    .then(|| seen.clone())?
            }
            Step::Read(key) => Seen::Tokens(self.keys[key].tokens.clone()),
            Step::Len(key) => self.len(key),
            Step::Exists(key) => number(self.exists(key)),
            Step::Ttl(key) => self.ttl(key, seen)?,
            Step::Add(key, token) => {
                self.add(key, token);
                self.len(key)
            }
            Step::Put(key, token, put) => {
                let found = self.keys[key].tokens.clone();
                match put {
                    Put::IfAbsent(_) if self.exists(key) => {}
                    Put::Always(life) | Put::IfAbsent(life) => {
                        self.set(key, vec![token], None);
                        self.limit(key, life);
                    }
                    Put::KeepLife => self.set(key, vec![token], self.keys[key].life),
                }
                Seen::Tokens(found)
            }
            Step::Take(key) => Seen::Tokens(self.take(key)),
            Step::Delete(key) => number(!self.take(key).is_empty()),
            Step::Expire(key, life) => {
                let exists = self.exists(key);
                if exists {
                    self.limit(key, Some(life));
                }
                number(exists)
            }
            Step::Persist(key) => {
                let is_limited = self.keys[key].life.is_some();
                if is_limited {
                    self.limit(key, None);
                }
                number(is_limited)
            }
            Step::Pop(ref keys) => Seen::Popped(keys.iter().find_map(|key| self.pop(*key))),
            Step::Lend(ref keys, number) => {
                let (key, token) = keys.iter().find_map(|key| self.pop(*key))?;
                self.keys[key].lent.push((number, token));
                Seen::Anything
            }
            Step::Return(key, number) => {
                let value = &mut self.keys[key];
                let place = value.lent.iter().position(|(own, _)| *own == number)?;
                let mut tokens = [&[value.lent.remove(place).1], &value.tokens[..]].concat();
                if self.history.kinds[key].is_sorted() {
                    tokens.sort_unstable();
                }
                let life = match tokens.len() {
                    1 => self.choice.life,
                    _ => value.life,
                };
                self.set(key, tokens, life);
                Seen::Anything
            }
            Step::Trim(key, kept) => {
                let Value { tokens, life, .. } = self.keys[key].clone();
                let removed = tokens.len().saturating_sub(kept);
                // As in Redis, a list counts as changed even if it loses nothing.
                if removed > 0 || self.exists(key) && self.history.kinds[key] == Kind::List {
                    self.set(key, tokens[removed..].to_vec(), life);
                }
                Seen::Number(removed as i64)
            }
            Step::Move(from, to) => {
                let popped = self.pop(from);
                popped.inspect(|(_, token)| self.add(to, *token));
                Seen::Popped(popped)
            }
            Step::Rename(from, to) | Step::Copy(from, to) => {
                let exists = self.exists(from);
                if exists {
                    // A lifetime that travels counts anew from a later moment.
                    let later = |life: Life| Life {
                        latest: life.date.map_or(u64::MAX, |_| life.latest),
                        ..life
                    };
                    let Value { tokens, life, .. } = self.keys[from].clone();
                    self.set(to, tokens, life.map(later));
                    if matches!(step, Step::Rename(..)) {
                        self.take(from);
                    }
                }
                number(exists)
            }
            Step::Publish(channel, token) => {
                let fits = |event: &Event| *event == Event::Put(Some(vec![token]));
                let (value, returned) = (&mut self.keys[channel], self.op.returned());
                hear(self.history, channel, value, true, returned, fits)?;
                match self.history.feeds.get(channel) {
                    Some(Some(feed)) if returned <= feed.whole_until => Seen::Number(1),
                    _ => seen.clone(),
                }
            }
            Step::Time(ref keys) => {
                if let Seen::Number(time) = *seen {
                    for key in keys {
                        let before = std::mem::replace(&mut self.keys[*key].shown, time);
                        (before <= time).then_some(())?;
                    }
                }
                seen.clone()
            }
            Step::Watch(key, number) => {
                self.keys[key].watches |= 1 << number;
                Seen::Anything
            }
            Step::Guard(key, number) => {
                (self.keys[key].watches >> number & 1 == 1).then_some(())?;
                self.keys[key].watches &= !(1 << number);
                Seen::Anything
            }
        })
    }

    fn exists(&self, key: Key) -> bool {
        !self.keys[key].tokens.is_empty()
    }

    fn len(&self, key: Key) -> Seen {
        Seen::Number(self.keys[key].tokens.len() as i64)
    }

    /// The time left must agree with the bounds of the key's life.
    fn ttl(&self, key: Key, seen: &Seen) -> Option<Seen> {
        match (self.keys[key].life, seen, self.op.end) {
            (Some(life), &Seen::Number(ms @ 0..), End::Done(returned)) => {
                let left = 1000 * ms as u64;
                let fits = returned + left >= life.earliest && self.op.called + left <= life.latest;
                fits.then(|| seen.clone())
            }
            (Some(_), ..) => Some(Seen::Limited),
            (None, ..) => Some(Seen::Number(if self.exists(key) { -1 } else { -2 })),
        }
    }

    fn set(&mut self, key: Key, tokens: Vec<Token>, life: Option<Life>) {
        let value = &mut self.keys[key];
        (value.life, value.tokens) = (life.filter(|_| !tokens.is_empty()), tokens);
        self.changed |= 1 << key;
    }

    /// Gives a key that exists a new deadline, or none.
    fn limit(&mut self, key: Key, life: Option<Life>) {
        let tokens = self.take(key);
        if !(self.choice.is_late && life.is_some_and(|life| life.date.is_some())) {
            self.set(key, tokens, life);
        }
    }

    fn take(&mut self, key: Key) -> Vec<Token> {
        let tokens = std::mem::take(&mut self.keys[key].tokens);
        if !tokens.is_empty() {
            self.set(key, Vec::new(), None);
        }
        tokens
    }

    fn add(&mut self, key: Key, token: Token) {
        let tokens = &mut self.keys[key].tokens;
        tokens.push(token);
        if Kind::is_sorted(self.history.kinds[key]) {
            tokens.sort_unstable();
        }
        self.changed |= 1 << key;
    }

    fn pop(&mut self, key: Key) -> Option<(Key, Token)> {
        let (first, rest) = self.keys[key].tokens.split_first()?;
        let (first, rest) = (*first, rest.to_vec());
        self.set(key, rest, self.keys[key].life);
        Some((key, first))
    }
}
