//! Draws what a Redis client of a crowd sends.

use super::chance::{one_in, pick};
use super::line::{Line, Request, Way};
use super::round::Round;
use super::scene::{Scene, User};
use crate::campaign::crowd::Habit;
use crate::keyspace::{Key, Kind, Life, Put, Step};
use crate::sim::RedisPort;
use world::random::random_u64;

/// A pipeline while it is drawn.
struct Drawing<'a> {
    scene: &'a Scene,
    round: &'a Round,
    /// The keys that the client can use together. The channel is not among them.
    keys: Vec<Key>,
    /// It is a client of the proxy port that may write.
    is_free: bool,
    /// How many more requests may write.
    room: usize,
    /// What the present request gives as a deadline, and as a time to live (ms).
    life: Option<Life>,
    ttl_ms: u64,
}

/// The next requests of a client, by its number in the team.
pub(super) fn draw(scene: &Scene, round: &Round, client: usize, line: &Line) -> Vec<Request> {
    let mut keys: Vec<Key> = round.names.keys().collect();
    if line.port == RedisPort::Cluster {
        // Always the same slot of a round, so that it stays with the right server.
        let tag = round.names.tags[client % keys.len()];
        keys.retain(|key| round.names.tags[*key] == tag);
    }
    let mut drawing = Drawing {
        scene,
        round,
        keys,
        is_free: line.port == RedisPort::Proxy && line.user != User::Reader,
        room: round.room(),
        life: None,
        ttl_ms: 0,
    };
    if line.user == User::Reader {
        let step = if one_in(4) {
            drawing.add()
        } else {
            drawing.read()
        };
        return vec![drawing.request(Way::Plain, vec![step])];
    }
    drawing.pipeline()
}

fn up_to(most: u64) -> u64 {
    1 + random_u64() % most
}

impl Drawing<'_> {
    fn may(&self, habit: Habit, of: u64) -> bool {
        self.round.may(habit, of)
    }

    fn pipeline(&mut self) -> Vec<Request> {
        if self.room >= 5 && self.may(Habit::Bursts, 8) {
            let count = 5 + random_u64() % 4;
            if one_in(2) {
                // To and fro between two groups, if the keys are in two.
                let keys = [self.key(), self.key()];
                let add = |n| Step::Add(keys[n as usize % 2], self.round.token());
                return (0..count)
                    .map(|n| self.request(Way::Plain, vec![add(n)]))
                    .collect();
            }
            return (0..count).map(|_| self.plain_write()).collect();
        }
        if self.room >= 3 && self.may(Habit::Pipelines, 12) {
            return (0..1 + up_to(2)).map(|_| self.plain_write()).collect();
        }
        if self.room >= 4 && self.may(Habit::Pipelines, 24) {
            // Reads between writes, which keep changing their group if the keys are in two.
            let keys = [self.key(), self.key()];
            let pair = |n: u64| {
                let add = Step::Add(keys[n as usize % 2], self.round.token());
                [add, Step::Read(pick(&keys))]
            };
            let plain = |step: Step| self.request(Way::Plain, vec![step]);
            return (0..1 + up_to(3)).flat_map(pair).map(plain).collect();
        }
        if self.may(Habit::Pipelines, 4) {
            let is_whole = !one_in(3);
            let step = || {
                if is_whole {
                    Step::Read(self.key())
                } else {
                    self.read()
                }
            };
            let read = |_| self.request(Way::Plain, vec![step()]);
            return (0..2 + up_to(4)).map(read).collect();
        }
        let mut all: Vec<Request> = (0..up_to(self.scene.crowd.pipeline))
            .map(|_| self.one())
            .collect();
        if self.room > 0 && self.may(Habit::Guards, 4) {
            self.guard(&mut all);
        } else if self.room > 0 && self.may(Habit::Blocking, 4) {
            all.truncate(up_to(3) as usize - 1);
            all.extend(self.blocking());
            all.extend((0..pick(&[0, 0, 0, 1, 3])).map(|_| self.one()));
        }
        all
    }

    fn request(&self, way: Way, steps: Vec<Step>) -> Request {
        let ttl_ms = self.ttl_ms;
        Request { way, steps, ttl_ms }
    }

    fn one(&mut self) -> Request {
        if self.is_free && self.may(Habit::Listing, 15) {
            let steps = self.round.names.keys().map(Step::Exists).collect();
            return self.request(Way::Listing, steps);
        }
        let writes = self.room > 0 && up_to(6) <= self.round.writes;
        if self.may(Habit::Scripts, 4) {
            self.script(writes)
        } else if self.may(Habit::Transactions, 4) {
            self.transaction(writes)
        } else if writes {
            self.plain_write()
        } else {
            self.request(Way::Plain, vec![self.read()])
        }
    }

    fn plain_write(&mut self) -> Request {
        self.begin_write();
        self.request(Way::Plain, vec![self.write()])
    }

    /// Draws the deadline of the next request.
    fn begin_write(&mut self) {
        self.room = self.room.saturating_sub(1);
        self.ttl_ms = 5 + up_to(pick(&[40, 40, 150, 150, 600, 2500]));
        let is_dated = self.may(Habit::Dates, 2);
        let life = Life {
            earliest: 0,
            latest: u64::MAX,
            date: is_dated.then(|| self.round.names.date(self.ttl_ms + 40)),
        };
        self.life = (is_dated || self.round.has(Habit::Lifetimes)).then_some(life);
    }

    fn steps(&mut self, writes: bool) -> Vec<Step> {
        if writes {
            self.begin_write();
        }
        if one_in(4) || self.may(Habit::Dates, 8) {
            return self.sweep(writes);
        }
        let step = |_| match writes && !one_in(3) {
            true => self.write(),
            false => self.read(),
        };
        (0..1 + up_to(3)).map(step).collect()
    }

    /// The same for each key, so that no part of it can go missing unseen.
    fn sweep(&self, writes: bool) -> Vec<Step> {
        let life = self.life.filter(|life| life.date.is_some() || one_in(2));
        let step = |&key: &Key| match (writes, life) {
            (false, _) => Step::Read(key),
            (true, Some(life)) => Step::Expire(key, life),
            (true, None) => Step::Add(key, self.round.token()),
        };
        self.keys.iter().map(step).collect()
    }

    fn transaction(&mut self, writes: bool) -> Request {
        if writes && self.scene.crowd.width < 1000 && self.may(Habit::Bursts, 8) {
            self.begin_write();
            let key = self.key();
            let steps = (0..up_to(40)).map(|_| Step::Add(key, self.round.token()));
            return self.request(Way::Multi { scripted: 0 }, steps.collect());
        }
        let strings = self.of(|kind| kind == Kind::String);
        if strings.len() > 1 && one_in(3) {
            let step = |key| match writes {
                true => Step::Put(key, self.round.token(), Put::Always(None)),
                false => Step::Read(key),
            };
            let steps = strings.into_iter().map(step).collect();
            self.room -= usize::from(writes);
            return self.request(Way::Together, steps);
        }
        let steps = self.steps(writes);
        let scripted = match self.may(Habit::Scripts, 4) {
            true => up_to(steps.len() as u64) as usize,
            false => 0,
        };
        self.request(Way::Multi { scripted }, steps)
    }

    fn script(&mut self, writes: bool) -> Request {
        let mut steps = self.steps(writes);
        steps.truncate(up_to(9) as usize);
        if one_in(3) {
            let keys = steps.iter().flat_map(Step::keys);
            steps.insert(0, Step::Time(keys.collect()));
        }
        let fails = one_in(12);
        self.request(Way::Script { fails }, steps)
    }

    /// Puts a `WATCH` before the requests, and a transaction that it guards behind them.
    fn guard(&mut self, all: &mut Vec<Request>) {
        let Some(number) = self.round.guard() else {
            return;
        };
        let mut keys: Vec<Key> = (0..up_to(2)).map(|_| self.key()).collect();
        keys.dedup();
        // Any other EXEC would end the watch.
        all.retain(|request| !matches!(request.way, Way::Multi { .. }));
        all.truncate(up_to(3) as usize - 1);
        let watches = keys.iter().map(|key| Step::Watch(*key, number));
        all.insert(0, self.request(Way::Watch, watches.collect()));
        let mut steps: Vec<Step> = keys.iter().map(|key| Step::Guard(*key, number)).collect();
        steps.extend(self.steps(!one_in(6)));
        let scripted = usize::from(self.may(Habit::Scripts, 2));
        all.push(self.request(Way::Multi { scripted }, steps));
    }

    /// At most half of a team waits.
    fn blocking(&mut self) -> Option<Request> {
        let waits = self.round.state().waiters.len() as u64;
        let queues = self.of(|kind| matches!(kind, Kind::List | Kind::SortedSet | Kind::Stream));
        if queues.is_empty() || 2 * (waits + 1) > self.scene.crowd.clients {
            return None;
        }
        let key = pick(&queues);
        let step = match self.round.names.kinds[key] {
            Kind::Stream => Step::Read(key),
            _ => self.pop(key),
        };
        self.room -= 1;
        let ms = pick(&[0, 0, 20, 300, 3000]);
        Some(self.request(Way::Blocking(ms), vec![step]))
    }

    fn key(&self) -> Key {
        pick(&self.keys)
    }

    fn of(&self, fits: impl Fn(Kind) -> bool) -> Vec<Key> {
        let keys = self.keys.iter().copied();
        keys.filter(|key| fits(self.round.names.kinds[*key]))
            .collect()
    }

    /// Another key of the same kind.
    fn like(&self, key: Key) -> Option<Key> {
        let mut others = self.of(|kind| kind == self.round.names.kinds[key]);
        others.retain(|other| *other != key);
        (!others.is_empty()).then(|| pick(&others))
    }

    fn read(&self) -> Step {
        let expires = self.round.has(Habit::Lifetimes) || self.round.has(Habit::Dates);
        match random_u64() % 12 {
            0 => Step::Len(self.key()),
            1 => Step::Exists(self.key()),
            2..=4 if expires => Step::Ttl(self.key()),
            _ => Step::Read(self.key()),
        }
    }

    fn add(&self) -> Step {
        Step::Add(self.key(), self.round.token())
    }

    fn pop(&self, key: Key) -> Step {
        let is_list = self.round.names.kinds[key] == Kind::List;
        match (self.like(key), random_u64() % 4) {
            (Some(other), 0) if is_list => Step::Move(key, other),
            (Some(other), 1 | 2) => Step::Pop(vec![key, other]),
            _ => Step::Pop(vec![key]),
        }
    }

    fn write(&self) -> Step {
        let (key, names) = (self.key(), &self.round.names);
        let (kind, token) = (names.kinds[key], || self.round.token());
        let is_queue = matches!(kind, Kind::List | Kind::SortedSet);
        if let Some(channel) = names
            .channel()
            .filter(|_| self.is_free && self.may(Habit::Messages, 5))
        {
            Step::Publish(channel, token())
        } else if matches!(kind, Kind::List | Kind::Stream) && self.may(Habit::Trims, 24) {
            Step::Trim(key, up_to(3) as usize)
        } else if is_queue && self.may(Habit::Pops, 3) {
            self.pop(key)
        } else if let Some(life) = self
            .life
            .filter(|_| self.may(Habit::Lifetimes, 4) || self.may(Habit::Dates, 4))
        {
            match (kind, random_u64() % 8) {
                (_, 0) => Step::Persist(key),
                (Kind::String, 1 | 2) => Step::Put(key, token(), Put::Always(Some(life))),
                (Kind::String, 3 | 4) => Step::Put(key, token(), Put::IfAbsent(Some(life))),
                (Kind::String, 5) => Step::Put(key, token(), Put::KeepLife),
                _ => Step::Expire(key, life),
            }
        } else if let Some(other) = self.like(key).filter(|_| self.may(Habit::Renames, 6)) {
            pick(&[Step::Rename(key, other), Step::Copy(key, other)])
        } else if self.may(Habit::Deletes, 4) {
            match (kind, random_u64() % 4) {
                (Kind::String, 0) => Step::Take(key),
                (Kind::String, 1) => Step::Put(key, token(), Put::Always(None)),
                (Kind::String, 2) => Step::Put(key, token(), Put::IfAbsent(None)),
                _ => Step::Delete(key),
            }
        } else {
            Step::Add(key, token())
        }
    }
}
