//! What a soloist's keys may be like, and what its observers must have heard by then. Pure.
//!
//! There is one *world* as long as every outcome is known. A write in doubt makes two of each, and
//! every later reply leaves those that would have given it.

use super::unit::{Command, Unit, Wrapping};
use bytes::Bytes;
use kv_redis::channels::Classes;
use kv_redis::memory::Memory;
use kv_redis::{Keyspace, Kind, Reply, database};
use std::collections::{BTreeMap, BTreeSet};

/// Bytes of the longest string that an event of a watch has.
const SHOWN: usize = 16 << 10;
/// The commands about a stream's groups and ids. Their route decides whether they are changes.
const OF_GROUPS: &[&str] = &[
    "xack",
    "xautoclaim",
    "xclaim",
    "xgroup",
    "xnack",
    "xreadgroup",
    "xackdel",
    "xsetid",
];

/// What a watch shows of a key: its new value if that is a short string. `None`: it is deleted.
pub(super) type Event = Option<Option<Bytes>>;
/// Channels and their messages, in lists that each have an order.
pub(super) type Messages = BTreeMap<Bytes, Vec<(Bytes, Bytes)>>;

/// A write that may yet take effect.
#[derive(Clone)]
struct Doubt {
    unit: Unit,
    /// The number of the connection that has sent the write.
    connection: u64,
    /// The write takes no effect after a later write of the present connection.
    is_ordered: bool,
}

/// The strings and scores of a reply, in their order.
fn texts(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Array(all) | Reply::Set(all) => all.iter().flat_map(texts).collect(),
        Reply::Bulk(text) => vec![text.clone()],
        Reply::Double(score) => vec![score.clone().into()],
        _ => Vec::new(),
    }
}

/// The write with which a server may put back what a pop has taken for nobody. It belongs to no
/// connection, so it may come at any time.
fn return_of(pop: &Unit, replies: &[Reply]) -> Option<Doubt> {
    let (Wrapping::Plain, [command], [reply]) = (&pop.wrapping, &pop.commands[..], replies) else {
        return None;
    };
    let (words, mut taken) = (&command.words, texts(reply));
    let is_left = words.iter().any(|word| word.eq_ignore_ascii_case(b"left"));
    let (push, names_key): (&[&'static str], _) = match &words[0][..] {
        b"lpop" => (&["lpush"], false),
        b"rpop" => (&["rpush"], false),
        b"lmpop" if is_left => (&["lpush"], true),
        b"lmpop" => (&["rpush"], true),
        b"spop" => (&["sadd"], false),
        b"zpopmin" | b"zpopmax" => (&["zadd", "nx"], false),
        b"zmpop" => (&["zadd", "nx"], true),
        _ => return None,
    };
    taken.first()?;
    let key = if names_key {
        taken.remove(0)
    } else {
        words[1].clone()
    };
    // The last element goes back first, and a score stands before its member.
    let head = push.iter().map(|word| Bytes::from(*word));
    let mut unit = pop.clone();
    unit.commands[0].words = head.chain(taken.into_iter().rev()).collect();
    unit.commands[0].words.insert(1, key);
    Some(Doubt {
        unit,
        connection: u64::MAX,
        is_ordered: false,
    })
}

#[derive(Clone, Default)]
pub(super) struct World {
    pub(super) memory: Memory,
    doubts: Vec<Doubt>,
    /// The events of each key. False: it may be missing.
    events: BTreeMap<Bytes, Vec<(Event, bool)>>,
    pub(super) messages: Messages,
    /// The keys that have changed since this was last cleared. False: perhaps they have not.
    pub(super) changed: BTreeMap<Bytes, bool>,
    /// Those of them that a cache must forget.
    pub(super) stale: BTreeSet<Bytes>,
    /// The names of all that ever may have, in any database.
    pub(super) names: BTreeSet<Bytes>,
}

/// Adds a message to the list in which it has its order. Those of `PUBLISH` have one for all.
pub(super) fn hear(all: &mut Messages, is_published: bool, channel: &Bytes, payload: &Bytes) {
    let list = if is_published {
        Bytes::new()
    } else {
        channel.clone()
    };
    all.entry(list)
        .or_default()
        .push((channel.clone(), payload.clone()));
}

impl World {
    fn versions(&mut self) -> BTreeSet<(Bytes, u64)> {
        let keys = self.memory.keys().into_iter();
        let stats = keys.filter_map(|key| Some((self.memory.stat(&key).ok()??, key)));
        stats.map(|(stat, key)| (key, stat.version)).collect()
    }

    /// The replies to a unit, and whether it has certainly changed a key.
    fn carry_out(&mut self, unit: &Unit, notified: Classes) -> (Vec<Reply>, bool) {
        let (existed, mut changed) = (self.memory.keys(), BTreeMap::<Bytes, bool>::new());
        let mut run = |command: &Command| {
            let (before, words) = (self.versions(), &command.words);
            self.memory.notified = Some(Vec::new());
            let reply = self.memory.run(words, unit.inner_protocol());
            let is_certain = !OF_GROUPS.iter().any(|name| words[0] == name);
            for (key, _) in before.symmetric_difference(&self.versions()) {
                *changed.entry(key.clone()).or_default() |= is_certain;
            }
            for key in command.keys().filter(|_| !is_certain) {
                changed.entry(key.clone()).or_default();
            }
            if command.is_message() {
                hear(
                    &mut self.messages,
                    words[0] == "publish",
                    &words[1],
                    &words[2],
                );
            }
            let happened = self.memory.notified.take().into_iter().flatten();
            for (class, event, key) in happened.filter(|(.., key)| database::of(key) == 0) {
                for message in notified.messages(class, event, &key) {
                    hear(
                        &mut self.messages,
                        false,
                        &message.channel,
                        &message.payload,
                    );
                }
            }
            reply
        };
        let replies = unit.commands.iter().map(&mut run).collect();
        for (key, is_certain) in &changed {
            let Ok(stat) = self.memory.stat(key);
            let shown = stat.filter(|it| it.kind == Kind::String && it.len <= SHOWN);
            let event = stat.map(|_| shown.and_then(|_| self.memory.get(key).ok()?));
            // No reader sees a key that comes and goes within one unit.
            let is_seen = stat.is_some() || existed.contains(key);
            if database::of(key) == 0 && is_seen {
                self.events
                    .entry(key.clone())
                    .or_default()
                    .push((event, *is_certain));
            }
            *self.changed.entry(key.clone()).or_default() |= is_certain;
            self.stale
                .extend((*is_certain && is_seen).then(|| key.clone()));
            self.names.insert(key.slice_ref(database::name(key)));
        }
        (replies, changed.into_values().any(|is_certain| is_certain))
    }

    /// Whether a watch has shown all events, or at least the first of each key. `None`: neither.
    pub(super) fn is_shown(&self, shown: &BTreeMap<Bytes, Vec<Event>>) -> Option<bool> {
        let mut is_whole = true;
        for key in self.events.keys().chain(shown.keys()) {
            let due = self.events.get(key).map_or(&[][..], Vec::as_slice);
            // The numbers of the due events that those so far may have used up.
            let skips =
                |from: usize| from..=from + due[from..].iter().take_while(|it| !it.1).count();
            let mut places = BTreeSet::from_iter(skips(0));
            for event in shown.get(key).into_iter().flatten() {
                let fits = |at: &usize| due.get(*at).is_some_and(|(it, _)| it == event);
                places = places
                    .into_iter()
                    .filter(fits)
                    .flat_map(|at| skips(at + 1))
                    .collect();
            }
            is_whole &= *places.last()? == due.len();
        }
        Some(is_whole)
    }

    pub(super) fn events(&self) -> String {
        format!("{:?}", self.events)
    }
}

pub(super) struct Worlds {
    pub(super) all: Vec<World>,
    /// The keyspace notifications that are on.
    notified: Classes,
    /// The number of the present connection.
    connection: u64,
}

impl Worlds {
    pub(super) fn new(notified: Classes) -> Worlds {
        let all = vec![World::default()];
        Worlds {
            all,
            notified,
            connection: 0,
        }
    }

    pub(super) fn set_time(&mut self, now_ms: u64, unix_ms: u64) {
        for World { memory, .. } in &mut self.all {
            (memory.now_ms, memory.unix_ms) = (now_ms, unix_ms);
        }
    }

    /// The most writes that may yet take effect.
    pub(super) fn doubts(&self) -> usize {
        let each = self.all.iter().map(|world| world.doubts.len());
        each.max().unwrap_or(0)
    }

    /// Whether a later write of the connection would end a doubt.
    pub(super) fn needs_fence(&self) -> bool {
        let mut doubts = self.all.iter().flat_map(|world| &world.doubts);
        doubts.any(|doubt| doubt.is_ordered)
    }

    /// About how many worlds there are when the writes in doubt have taken effect, or not.
    pub(super) fn outcomes(&self) -> usize {
        let of_world = |world: &World| {
            let connections = BTreeSet::from_iter(world.doubts.iter().map(|it| it.connection));
            (1..connections.len()).product::<usize>() << world.doubts.len()
        };
        self.all.iter().map(of_world).sum()
    }

    /// A unit may take effect at any time, or never. If it `is_ordered`, not after a later write.
    pub(super) fn doubt(&mut self, unit: &Unit, is_ordered: bool) {
        for world in self.all.iter_mut().filter(|_| unit.may_write()) {
            world.doubts.push(Doubt {
                unit: unit.clone(),
                connection: self.connection,
                is_ordered,
            });
        }
    }

    /// The next writes go through another connection.
    pub(super) fn forget_order(&mut self) {
        let doubts = self.all.iter_mut().flat_map(|world| &mut world.doubts);
        doubts.for_each(|doubt| doubt.is_ordered = false);
        self.connection += 1;
    }

    /// Adds the worlds in which writes in doubt take effect now.
    pub(super) fn branch(&mut self) {
        let mut open = std::mem::take(&mut self.all);
        while let Some(world) = open.pop() {
            for (place, doubt) in world.doubts.iter().enumerate() {
                let mut other = world.clone();
                // The writes of a connection do not overtake each other.
                let is_own = |it: &mut Doubt| it.connection == doubt.connection;
                other.doubts.extract_if(..=place, is_own).for_each(drop);
                let (replies, _) = other.carry_out(&doubt.unit, self.notified);
                other.doubts.extend(return_of(&doubt.unit, &replies));
                open.push(other);
            }
            self.all.push(world);
        }
    }

    /// Takes in a reply. The error says what it should have been.
    pub(super) fn answer(&mut self, unit: &Unit, reply: &Reply) -> Result<(), String> {
        self.branch();
        let mut wrong = String::new();
        for mut world in std::mem::take(&mut self.all) {
            let (replies, has_written) = world.carry_out(unit, self.notified);
            (world.doubts).retain(|doubt| !(doubt.is_ordered && has_written));
            match unit.differs(&replies, reply) {
                None => self.all.push(world),
                Some(why) => wrong = why,
            }
        }
        if self.all.is_empty() {
            Err(wrong)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(line: &str) -> Unit {
        Unit {
            wrapping: Wrapping::Plain,
            protocol: Default::default(),
            commands: vec![Command::of(line)],
        }
    }

    /// Each step is a command, and its reply or `?`.
    fn tell(story: &str) -> Result<Worlds, String> {
        let mut worlds = Worlds::new(Classes::default());
        for (line, reply) in story.split(';').flat_map(|step| step.split_once('=')) {
            match reply.parse() {
                Ok(number) => worlds.answer(&unit(line), &Reply::Integer(number))?,
                Err(_) => worlds.doubt(&unit(line), true),
            }
        }
        Ok(worlds)
    }

    #[test]
    fn a_write_in_doubt_takes_effect_once_and_not_behind_a_later_one() {
        for (story, is_right) in [
            ("incr a=1;incr a=3", false),
            ("incr a=?;exists a=0;exists a=1;incr a=2", true),
            ("incr a=?;exists a=1;exists a=0", false),
            ("incr a=?;incr a=3", false),
            ("incr a=?;incr b=1;exists a=0;exists a=1", false),
            ("incr a=?;incr b=?;exists b=1;exists a=0;exists a=1", false),
        ] {
            assert_eq!(tell(story).is_ok(), is_right, "{story}");
        }
    }

    #[test]
    fn a_pop_in_doubt_may_be_put_back_once() {
        for (story, is_right) in [
            ("rpush l a b=2;lpop l=?;llen l=1;llen l=2", true),
            ("rpush l a b=2;lpop l=?;llen l=1;llen l=3", false),
            ("sadd s a b=2;spop s 9=?;scard s=0;scard s=2", true),
            ("sadd s a b=2;spop s 9=?;scard s=0;scard s=1", false),
            ("zadd z 1 a=1;zpopmin z=?;zcard z=0;zcount z 1 1=1", true),
            ("rpush l a b=2;lpop l=?;llen l=1;llen l=2;llen l=1", false),
        ] {
            assert_eq!(tell(story).is_ok(), is_right, "{story}");
        }
    }

    #[test]
    fn a_watch_shows_each_change_once_and_no_other() {
        let worlds = tell("incr a=1;exists a=1;incr a=2;del a=1;del a=0").unwrap();
        let judge = |key: &'static str, events: &'static str| {
            let event = |word: &'static str| (word != "-").then(|| Some(word.into()));
            let events = events.split(' ').map(event).collect();
            worlds.all[0].is_shown(&[(key.into(), events)].into())
        };
        assert_eq!(
            (judge("a", "1 2 -"), judge("a", "1")),
            (Some(true), Some(false))
        );
        for (key, wrong) in [("a", "1 -"), ("a", "1 1 2 -"), ("a", "1 2 - -"), ("b", "1")] {
            assert_eq!(judge(key, wrong), None, "{wrong}");
        }
    }

    #[test]
    fn only_the_writes_of_different_connections_overtake_each_other() {
        for reconnects in [false, true] {
            let mut worlds = tell("set k 5=?").expect("nothing is judged");
            if reconnects {
                worlds.forget_order();
            }
            worlds.doubt(&unit("mset k 1 other 1"), true);
            let both = worlds.answer(&unit("incrby other 0"), &Reply::Integer(1));
            let later = worlds.answer(&unit("incrby k 0"), &Reply::Integer(5));
            assert_eq!((both.is_ok(), later.is_ok()), (true, reconnects));
        }
    }
}
