//! Draws the commands of a round from the whole command table, and their wrappings.

use super::unit::{Command, Unit, Wrapping};
use bytes::Bytes;
use kv_redis::patterns::{self, Author, Pattern};
use kv_redis::{Kind, Protocol};
use world::random::random_u64;
use world::rng::Rng;

/// Begins the messages that are numbered: by their unit, and in the last byte by their place there.
pub(super) const NEWS: &str = "news";

pub(super) struct Style {
    pub(super) rng: Rng,
    pub(super) protocol: Protocol,
    author: Author,
    /// Lists of patterns, each as likely as any other.
    lists: Vec<Vec<Pattern>>,
    /// The keys of its kinds.
    pub(super) keys: Vec<Bytes>,
}

impl Style {
    /// A round has keys of one or two kinds. `most`: see [`Author::most`].
    pub(super) fn draw(prefix: &str, most: u64) -> Style {
        let mut rng = Rng::new(random_u64());
        let kinds = [(); 2].map(|()| char::from(rng.pick(b"TTTHHLLSSZZXXXJJNGOPU")));
        let with = |is_wanted: &dyn Fn(&Pattern) -> bool| {
            Vec::from_iter(patterns::all().filter(is_wanted))
        };
        let own = with(&|it| kinds.iter().any(|kind| it.names(*kind)));
        let fills = Vec::from_iter(own.iter().copied().filter(|it| it.row.has("denyoom")));
        let mut lists = vec![fills, own.clone(), own, with(&|it| it.names('K'))];
        lists.extend(vec![with(&|it| it.names('C')); rng.pick(&[0, 0, 1, 4])]);
        let mut any = String::from_iter(kinds.iter().filter(|kind| "THLSZXJ".contains(**kind)));
        any.extend(any.is_empty().then_some('T'));
        let names = any
            .chars()
            .chain(kinds)
            .flat_map(|kind| [0, 1].map(|n| format!("{prefix}{kind}{n}")));
        Style {
            protocol: rng.pick(&[Protocol::V2, Protocol::V3]),
            keys: names.map(Bytes::from).collect(),
            author: Author {
                prefix: prefix.into(),
                kinds: any,
                most,
                lifetimes: 0,
            },
            lists,
            rng,
        }
    }

    pub(super) fn unit(&self, wrapping: Wrapping, commands: Vec<Command>) -> Unit {
        Unit {
            wrapping,
            protocol: self.protocol,
            commands,
        }
    }

    fn command(&mut self) -> Command {
        let list = &self.lists[self.rng.index(self.lists.len())];
        let pattern = self.rng.pick(list);
        let words = self.author.request(&mut self.rng, pattern);
        match pattern.row.takes(words.len()) {
            true => Command {
                words,
                is_blurred: pattern.tags.contains('~'),
            },
            false => self.command(),
        }
    }

    /// Units that are sent at once.
    pub(super) fn pipeline(&mut self) -> Vec<Unit> {
        let count = self.rng.pick(&[1, 1, 2, 3, 8]);
        let unit = |_| {
            let wrapping = match self.rng.below(if count > 3 { 4 } else { 9 }) {
                0..4 => Wrapping::Plain,
                4 | 5 => Wrapping::Multi,
                6 | 7 => Wrapping::Script(self.rng.pick(&[0, 1, usize::MAX])),
                _ => Wrapping::ScriptInMulti,
            };
            let most = if wrapping == Wrapping::Plain { 1 } else { 6 };
            let mut commands =
                Vec::from_iter((0..self.rng.between(1, most)).map(|_| self.command()));
            // Applications announce what a transaction has changed.
            let number = self.rng.next_u64();
            for place in 0..self.rng.pick(&[0, 0, most - 1]) {
                let (prefix, channel) = (&self.author.prefix, self.rng.below(2));
                let line = format!("publish {prefix}C{channel} {NEWS}{number:x}.{place}");
                commands.push(Command {
                    is_blurred: true,
                    ..Command::of(&line)
                });
            }
            match commands.iter().any(|it| it.row().has("noscript")) {
                true if most > 1 => self.unit(Wrapping::Multi, commands),
                _ => self.unit(wrapping, commands),
            }
        };
        (0..count).map(unit).collect()
    }

    /// Reads all of these keys at one moment.
    pub(super) fn audit(&self, keys: impl Iterator<Item = (Bytes, Kind)>) -> Unit {
        let reads = keys.flat_map(|(key, kind)| {
            let read = match kind {
                Kind::String => "get #",
                Kind::Hash => "hgetall #",
                Kind::List => "lrange # 0 -1",
                Kind::Set => "smembers #",
                Kind::SortedSet => "zrange # 0 -1 withscores",
                Kind::Stream => "xrange # - +",
                Kind::Json => "json.get #",
            };
            let key = key.escape_ascii().to_string();
            [read, "pttl #"].map(|line| Command::of(&line.replace('#', &key)))
        });
        self.unit(Wrapping::Multi, reads.collect())
    }
}
