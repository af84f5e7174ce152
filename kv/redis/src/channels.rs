//! Channels: their messages, who listens, and keyspace notifications.
//!
//! Logs and rows contain these types, so variants are only appended.

use crate::database;
use crate::popped::PopEvent;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use world::glob;

/// With a database, `__:` and a key behind it, the channel that tells what happens to that key.
pub const KEYSPACE: &[u8] = b"__keyspace@";
/// The same with an event: the channel that tells to which keys that happens.
pub const KEYEVENT: &[u8] = b"__keyevent@";

/// What stands before a channel that is [`ordered`]: a hash tag of 96 random bits.
pub const ORDERED: &[u8] = b"{\xf7\x92\x0c\xe1\xb8\x85\xd3\x1e\xa6\xcf\x99\x04}";
/// Longest name of a channel, as of a key.
const MAX_NAME: usize = 64 << 10;

/// The name under which `PUBLISH` sends to a channel, from feature level 4 on. All such names are
/// of one shard, so their messages have one order. `None`: the channel keeps its own shard.
pub fn ordered(channel: &[u8]) -> Option<Bytes> {
    let is_of_keys = channel.starts_with(KEYSPACE) || channel.starts_with(KEYEVENT);
    (!is_of_keys && channel.len() + ORDERED.len() <= MAX_NAME)
        .then(|| [ORDERED, channel].concat().into())
}

/// What clients call a channel that may be [`ordered`].
pub fn plain(channel: &[u8]) -> &[u8] {
    channel.strip_prefix(ORDERED).unwrap_or(channel)
}

/// The key that a channel tells about, or else the channel itself.
pub fn subject(channel: &[u8]) -> &[u8] {
    match channel.strip_prefix(KEYSPACE) {
        Some([b'1', b'0'..=b'5', rest @ ..] | [b'0'..=b'9', rest @ ..]) => {
            rest.strip_prefix(b"__:").unwrap_or(channel)
        }
        _ => channel,
    }
}

/// What `PUBLISH` and `SPUBLISH` send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Its channel.
    pub channel: Bytes,
    /// Its content.
    pub payload: Bytes,
    /// It is of `SPUBLISH`, whose channels are apart from the others.
    pub sharded: bool,
}

impl Message {
    /// Its channel, as clients call it.
    pub fn name(&self) -> Bytes {
        match self.sharded {
            true => self.channel.clone(),
            false => self.channel.slice_ref(plain(&self.channel)),
        }
    }
}

/// The three ways to subscribe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// `PSUBSCRIBE`. It sorts first.
    Pattern,
    /// `SUBSCRIBE`.
    Channel,
    /// `SSUBSCRIBE`.
    Sharded,
}

impl Kind {
    /// "message", "subscribe" or "unsubscribe" with the letter of this kind before it.
    pub fn word(self, word: &str) -> String {
        match self {
            Kind::Pattern => format!("p{word}"),
            Kind::Channel => word.to_owned(),
            Kind::Sharded => format!("s{word}"),
        }
    }
}

/// What a client has subscribed to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Filter {
    /// How it has.
    pub kind: Kind,
    /// The channel or the pattern.
    pub name: Bytes,
}

/// The entries whose filters take a channel: the channel itself first, then patterns. Those see
/// its [`plain`] name.
pub fn matching<'a, T>(
    filters: &'a BTreeMap<Filter, T>,
    channel: &'a Bytes,
    sharded: bool,
) -> impl Iterator<Item = (&'a Filter, &'a T)> {
    let kind = if sharded {
        Kind::Sharded
    } else {
        Kind::Channel
    };
    let exact = filters.get_key_value(&Filter {
        kind,
        name: channel.clone(),
    });
    let (mut rest, channel) = (filters.range(..), plain(channel));
    let next_pattern = move || loop {
        let found = rest
            .next()
            .filter(|(of, _)| !sharded && of.kind == Kind::Pattern)?;
        match behind_mismatch(&found.0.name, channel) {
            Some(name) => {
                rest = filters.range(
                    Filter {
                        kind: Kind::Pattern,
                        name,
                    }..,
                )
            }
            None if glob::matches(&found.0.name, channel, false) => return Some(found),
            None => {}
        }
    };
    exact.into_iter().chain(std::iter::from_fn(next_pattern))
}

/// If a pattern differs from a channel before its first wildcard, so do all that begin alike.
/// Returns the first name behind those.
fn behind_mismatch(pattern: &[u8], channel: &[u8]) -> Option<Bytes> {
    let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
    let (at, byte) = literal
        .enumerate()
        .find(|(at, byte)| channel.get(*at) != Some(byte))?;
    Some([&pattern[..at], &[byte.checked_add(1)?]].concat().into())
}

/// The letters of `notify-keyspace-events`. The place of each is its bit.
const LETTERS: &str = "g$lshzxetdnKEm";
/// So many of the first ones are abbreviated as `A`.
const IN_ALL: usize = 10;

/// Letters of `notify-keyspace-events`: which notifications are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Classes(u32);

impl Classes {
    /// `g`: commands for keys of any type.
    pub const GENERIC: Classes = Classes(1);
    /// `$`: commands for strings.
    pub const STRING: Classes = Classes(1 << 1);
    /// `x`: a key has expired.
    pub const EXPIRED: Classes = Classes(1 << 6);
    /// `e`: a key was evicted.
    pub const EVICTED: Classes = Classes(1 << 7);
    /// `n`: a key is new.
    pub const NEW: Classes = Classes(1 << 10);
    const KEYSPACE: Classes = Classes(1 << 11);
    const KEYEVENT: Classes = Classes(1 << 12);
    const ALL: Classes = Classes((1 << IN_ALL) - 1);

    /// The class of the commands for a kind of key.
    pub fn of(kind: crate::Kind) -> Classes {
        Classes(
            1 << match kind {
                crate::Kind::String => 1,
                crate::Kind::List => 2,
                crate::Kind::Set => 3,
                crate::Kind::Hash => 4,
                crate::Kind::SortedSet => 5,
                crate::Kind::Stream => 8,
                crate::Kind::Json => 9,
            },
        )
    }

    /// `None`: a letter is not known.
    pub fn parse(letters: &[u8]) -> Option<Classes> {
        let add = |bits, letter: &u8| match letter {
            b'A' => Some(bits | Classes::ALL.0),
            _ => Some(bits | 1 << LETTERS.find(char::from(*letter))?),
        };
        letters.iter().try_fold(0, add).map(Classes)
    }

    /// Whether it has all of these.
    pub fn has(self, these: Classes) -> bool {
        self.0 & these.0 == these.0
    }

    /// The messages that tell of an event of a class.
    pub fn messages<'a>(
        self,
        class: Classes,
        event: &'a str,
        key: &'a [u8],
    ) -> impl Iterator<Item = Message> {
        let (event, (database, key)) = (event.as_bytes(), database::split(key));
        [
            (Classes::KEYSPACE, KEYSPACE, key, event),
            (Classes::KEYEVENT, KEYEVENT, event, key),
        ]
        .into_iter()
        .filter(move |(form, ..)| self.has(*form) && self.has(class) && database < database::COUNT)
        .map(move |(_, prefix, name, payload)| Message {
            channel: [prefix, format!("{database}__:").as_bytes(), name]
                .concat()
                .into(),
            payload: Bytes::copy_from_slice(payload),
            sharded: false,
        })
    }
}

impl fmt::Display for Classes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, skipped) = if self.has(Classes::ALL) {
            ("A", IN_ALL)
        } else {
            ("", 0)
        };
        let letters = LETTERS.char_indices().skip(skipped);
        let set = letters.filter(|(bit, _)| self.has(Classes(1 << bit)));
        write!(
            f,
            "{all}{}",
            set.map(|(_, letter)| letter).collect::<String>()
        )
    }
}

/// What a write tells subscribers, or the shard of a key, if it takes effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// A message.
    Published(Message),
    /// An event of a class has happened to a key.
    Happened(Classes, Cow<'static, str>, Bytes),
    /// Something has happened to a key that matters to the returns of its pops. Level 6.
    Returns(Bytes, Box<PopEvent>),
}

impl Note {
    /// Its key or its channel, which decides the shard and the rights.
    pub fn subject(&self) -> &Bytes {
        match self {
            Note::Published(message) => &message.channel,
            Note::Happened(_, _, key) | Note::Returns(key, _) => key,
        }
    }

    /// Bytes of its texts.
    pub fn bytes(&self) -> usize {
        match self {
            Note::Published(message) => message.channel.len() + message.payload.len(),
            Note::Happened(_, event, key) => event.len() + key.len(),
            Note::Returns(key, event) => key.len() + event.bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classes(letters: &str) -> Classes {
        Classes::parse(letters.as_bytes()).unwrap()
    }

    #[test]
    fn letters_are_shown_in_the_order_of_redis() {
        for (set, shown) in [
            ("", ""),
            ("Ex", "xE"),
            ("KEA", "AKE"),
            ("dtexzhsl$gK", "AK"),
        ] {
            assert_eq!(classes(set).to_string(), shown);
        }
        assert_eq!(Classes::parse(b"Kq"), None);
    }

    #[test]
    fn no_pattern_that_matches_is_skipped() {
        let mut names = vec![Bytes::new()];
        for at in 0..1 + 8 + 64 {
            names.extend(
                b"ab*?[]\\\xff".map(|byte| Bytes::from([&names[at][..], &[byte]].concat())),
            );
        }
        let pattern = |name| {
            (
                Filter {
                    kind: Kind::Pattern,
                    name,
                },
                (),
            )
        };
        let filters: BTreeMap<_, _> = names.iter().cloned().map(pattern).collect();
        for channel in &names {
            let all = filters
                .iter()
                .filter(|(of, _)| glob::matches(&of.name, channel, false));
            assert!(matching(&filters, channel, false).eq(all), "{channel:?}");
        }
    }

    #[test]
    fn an_event_needs_its_class_and_a_form() {
        let channels = |letters| -> Vec<Bytes> {
            let messages = classes(letters).messages(Classes::EXPIRED, "expired", b"k");
            messages.map(|message| message.channel).collect()
        };
        assert_eq!(
            channels("KEA"),
            ["__keyspace@0__:k", "__keyevent@0__:expired"]
        );
        assert_eq!(channels("Ex"), ["__keyevent@0__:expired"]);
        assert!(channels("A").is_empty() && channels("KEg$n").is_empty());
    }
}
