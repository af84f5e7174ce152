//! All of a collection in memory: what `DUMP` and `RESTORE` carry.

use super::Collection;
use super::db::{CommandResult, Db};
use super::sorted::Scored;
use super::stream::{ALL, Entry, Group, Pending, Presence, Stream, Totals, id_text};
use super::table::Pair;
use crate::level::CORRECTED_STREAMS;
use crate::{Kind, double};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The latest deadline that Redis takes for a field, milliseconds since 1970.
pub const LATEST: i64 = (1 << 46) - 1;

/// Most elements of one of [`Content::commands`].
const COMMAND_ELEMENTS: usize = 256;
/// About the most bytes of one of [`Content::commands`].
const COMMAND_BYTES: usize = 256 << 10;

/// The elements of a collection.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Fields and their values.
    Hash(Vec<Pair>),
    /// Elements from the left.
    List(Vec<Bytes>),
    /// Members.
    Set(Vec<Bytes>),
    /// Members and their scores.
    SortedSet(Vec<Scored>),
    /// Entries and groups.
    Stream(History),
    /// The same as a hash, and the deadlines of some fields, milliseconds since 1970. Level 4.
    TimedHash(Vec<Pair>, Vec<(Bytes, u64)>),
    /// The compact text of a document. Level 5.
    Json(Bytes),
}

/// The content of a stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    pub(crate) entries: Vec<Entry>,
    pub(crate) totals: Totals,
    pub(crate) groups: Vec<Readers>,
}

/// A group with all that belongs to it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Readers {
    pub(crate) group: Group,
    /// Each with the time at which it was last seen.
    pub(crate) consumers: Vec<(Bytes, u64)>,
    /// When they were last active, where a payload of Redis 7.2 or later tells it.
    pub(crate) active: BTreeMap<Bytes, Option<u64>>,
    pub(crate) pending: Vec<Pending>,
}

fn are_distinct<'a>(names: impl ExactSizeIterator<Item = &'a Bytes>) -> bool {
    names.len() > 0 && names.len() == BTreeSet::from_iter(names).len()
}

impl Content {
    pub(crate) fn read(db: &dyn Db, key: &Bytes, kind: Kind) -> CommandResult<Content> {
        let found = Collection::open(db, key, kind)?;
        Ok(match kind {
            Kind::Hash => match found.timed_len() {
                0 => Content::Hash(found.main.pairs()?),
                timed => {
                    let mut deadlines = found.deadlines(0..timed)?;
                    deadlines.retain(|(_, at)| *at > db.now().unix_ms);
                    Content::hash(found.fields()?, deadlines)
                }
            },
            Kind::List => Content::List(found.main.items(0..found.len(), false)?),
            Kind::Set => Content::Set(found.main.names()?),
            Kind::SortedSet => Content::SortedSet(found.ranked(0..found.len(), false)?),
            Kind::Json => Content::Json(found.document()?.unwrap_or_default()),
            Kind::Stream | Kind::String => Content::Stream(History::read(&Stream::open(db, key)?)?),
        })
    }

    pub(crate) fn hash(pairs: Vec<Pair>, deadlines: Vec<(Bytes, u64)>) -> Content {
        match deadlines.is_empty() {
            true => Content::Hash(pairs),
            false => Content::TimedHash(pairs, deadlines),
        }
    }

    /// What holds it.
    pub fn kind(&self) -> Kind {
        match self {
            Content::Hash(_) | Content::TimedHash(..) => Kind::Hash,
            Content::List(_) => Kind::List,
            Content::Set(_) => Kind::Set,
            Content::SortedSet(_) => Kind::SortedSet,
            Content::Stream(_) => Kind::Stream,
            Content::Json(_) => Kind::Json,
        }
    }

    /// What a replica must have of it at a time of day, in one order. That leaves out expired
    /// fields, and what Redis does not replicate of streams: idle consumers, times and counts of
    /// deliveries, and the number of entries that a group has read. No field lives for longer than
    /// it could in Redis. `None`: nothing is left.
    pub fn replicated(mut self, unix_ms: u64) -> Option<Content> {
        match &mut self {
            Content::Hash(pairs) => pairs.sort_unstable(),
            Content::List(_) | Content::Json(_) => {}
            Content::Set(members) => members.sort_unstable(),
            Content::SortedSet(all) => all.sort_unstable_by(|one, other| one.0.cmp(&other.0)),
            Content::Stream(History { groups, .. }) => {
                groups.sort_unstable_by(|one, other| one.group.name.cmp(&other.group.name));
                for readers in groups {
                    (readers.group.read, readers.consumers, readers.active) = Default::default();
                    readers.pending.sort_unstable_by_key(|one| one.id);
                    for one in &mut readers.pending {
                        (one.delivered_ms, one.deliveries) = (0, 0);
                    }
                }
            }
            Content::TimedHash(pairs, deadlines) => {
                let expired = deadlines.extract_if(.., |(_, at)| *at <= unix_ms);
                let expired = BTreeSet::from_iter(expired.map(|(field, _)| field));
                pairs.retain(|(field, _)| !expired.contains(field));
                pairs.sort_unstable();
                deadlines.sort_unstable();
                for (_, at) in deadlines.iter_mut() {
                    *at = (*at).min(LATEST as u64);
                }
                let (pairs, deadlines) = (std::mem::take(pairs), std::mem::take(deadlines));
                return (!pairs.is_empty()).then(|| Content::hash(pairs, deadlines));
            }
        }
        Some(self)
    }

    /// Whether two are equal, but for the order of members in JSON, which Redis changes when it
    /// removes one, and for this share of each float there.
    pub fn resembles(&self, other: &Content, share: f64) -> bool {
        let (Content::Json(one), Content::Json(other)) = (self, other) else {
            return self == other;
        };
        let parsed = kv_json::Value::parse(one)
            .ok()
            .zip(kv_json::Value::parse(other).ok());
        parsed.is_some_and(|(one, other)| one.resembles(&other, share))
    }

    /// The same as a group of this feature level stores it.
    pub(crate) fn at_level(mut self, level: u32) -> Content {
        if let (Content::Stream(History { groups, .. }), ..CORRECTED_STREAMS) = (&mut self, level) {
            groups.iter_mut().for_each(|readers| readers.active.clear());
        }
        self
    }

    /// Whether commands could have made it.
    pub(crate) fn is_sound(&self) -> bool {
        match self {
            Content::Hash(pairs) | Content::TimedHash(pairs, _) => {
                are_distinct(pairs.iter().map(|pair| &pair.0))
            }
            Content::List(elements) => !elements.is_empty(),
            Content::Json(text) => !text.is_empty(),
            Content::Set(members) => are_distinct(members.iter()),
            Content::SortedSet(all) => {
                are_distinct(all.iter().map(|one| &one.0)) && !all.iter().any(|one| one.1.is_nan())
            }
            Content::Stream(History {
                entries, totals, ..
            }) => {
                entries.is_sorted_by(|one, next| one.0 < next.0)
                    && entries.last().is_none_or(|entry| entry.0 <= totals.last)
            }
        }
    }

    /// Replaces whatever a key holds.
    pub(crate) fn store(&self, db: &dyn Db, key: &Bytes) -> CommandResult<()> {
        let mut new = Collection::new(db, key, self.kind());
        match self {
            Content::Hash(pairs) => new.main.set_all(pairs.iter().cloned())?,
            Content::TimedHash(pairs, deadlines) => {
                new.main.set_all(pairs.iter().cloned())?;
                new.set_deadlines(deadlines)?;
            }
            Content::List(elements) => new.main.splice(0..0, elements)?,
            Content::Set(members) => new
                .main
                .set_all(members.iter().map(|member| (member, "")))?,
            Content::SortedSet(all) => new.set_scores(all)?,
            Content::Stream(history) => return history.store(new),
            Content::Json(text) => return new.save_document(text.clone()),
        }
        new.save()
    }

    /// Short commands that build it under a key that does not exist.
    pub fn commands(self, key: &Bytes) -> Vec<Vec<Bytes>> {
        let scored = |(member, score)| [double::text(score).into(), member];
        let (name, width, words): (_, _, Vec<Bytes>) = match self {
            Content::Hash(pairs) => (
                "HSET",
                2,
                pairs.into_iter().flat_map(<[_; 2]>::from).collect(),
            ),
            Content::List(elements) => ("RPUSH", 1, elements),
            Content::Set(members) => ("SADD", 1, members),
            Content::SortedSet(all) => ("ZADD", 2, all.into_iter().flat_map(scored).collect()),
            Content::Stream(history) => return history.commands(key),
            Content::Json(text) => {
                return vec![vec!["JSON.SET".into(), key.clone(), "$".into(), text]];
            }
            Content::TimedHash(pairs, deadlines) => {
                let expire = |(field, at): (Bytes, u64)| {
                    let at = at.to_string().into();
                    vec![
                        "HPEXPIREAT".into(),
                        key.clone(),
                        at,
                        "FIELDS".into(),
                        "1".into(),
                        field,
                    ]
                };
                let fields = Content::Hash(pairs).commands(key).into_iter();
                return fields.chain(deadlines.into_iter().map(expire)).collect();
            }
        };
        let (mut commands, mut bytes) = (Vec::<Vec<Bytes>>::new(), 0);
        for element in words.chunks(width) {
            let own: usize = element.iter().map(Bytes::len).sum();
            bytes += own;
            match commands.last_mut() {
                Some(last) if last.len() < COMMAND_ELEMENTS * width && bytes <= COMMAND_BYTES => {
                    last.extend_from_slice(element)
                }
                _ => {
                    commands.push([&[name.into(), key.clone()], element].concat());
                    bytes = own;
                }
            }
        }
        commands
    }
}

impl History {
    /// Its entries, each with its id as text.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (Bytes, &[Bytes])> {
        self.entries
            .iter()
            .map(|(id, words)| (id_text(*id), &words[..]))
    }

    fn read(stream: &Stream<'_>) -> CommandResult<History> {
        let readers = |group: Group| {
            Ok(Readers {
                consumers: stream.consumers(&group.name)?,
                active: BTreeMap::new(),
                pending: stream.pending_list(&group.name, None, ALL, u64::MAX)?,
                group,
            })
        };
        Ok(History {
            entries: stream.entries(ALL, u64::MAX, false)?,
            totals: stream.totals,
            groups: stream
                .groups()?
                .into_iter()
                .map(readers)
                .collect::<CommandResult<_>>()?,
        })
    }

    fn store(&self, stored: Collection<'_>) -> CommandResult<()> {
        let totals = self.totals;
        let mut stream = Stream { stored, totals };
        for (id, words) in &self.entries {
            stream.append(*id, words)?;
        }
        for Readers {
            group,
            consumers,
            active,
            pending,
        } in &self.groups
        {
            stream.put_group(group)?;
            for &(ref consumer, seen_ms) in consumers {
                match active.get(consumer) {
                    Some(&active_ms) => stream.put_presence(
                        &group.name,
                        consumer,
                        Presence { seen_ms, active_ms },
                    )?,
                    None => stream.put_consumer(&group.name, consumer, seen_ms)?,
                }
            }
            pending
                .iter()
                .try_for_each(|one| stream.put_pending(&group.name, one))?;
        }
        stream.save()
    }

    /// Only an entry that exists can be claimed, so deleted ones that are pending exist for a time.
    fn commands(self, key: &Bytes) -> Vec<Vec<Bytes>> {
        let mut all = Vec::new();
        let mut push = |name: &'static str, args: &[Bytes]| {
            let name = name.split(' ').map(Bytes::from);
            all.push(
                name.chain([key.clone()])
                    .chain(args.iter().cloned())
                    .collect(),
            );
        };
        let number = |number: u64| Bytes::from((number as i64).to_string());
        let mut entries = BTreeMap::from_iter(self.entries);
        let first = entries.keys().next().copied();
        let pending = self.groups.iter().flat_map(|readers| &readers.pending);
        let gone: BTreeSet<_> = pending
            .map(|one| one.id)
            .filter(|id| !entries.contains_key(id))
            .collect();
        entries.extend(gone.iter().map(|id| (*id, vec![Bytes::new(); 2])));
        if entries.is_empty() {
            push("XADD", &["0-1", "", ""].map(Bytes::from));
        }
        for (id, words) in entries {
            push("XADD", &[vec![id_text(id)], words].concat());
        }
        for Readers {
            group,
            consumers,
            pending,
            ..
        } in self.groups
        {
            let (name, read) = (group.name, number(group.read.unwrap_or(u64::MAX)));
            push(
                "XGROUP CREATE",
                &[
                    name.clone(),
                    id_text(group.last),
                    "ENTRIESREAD".into(),
                    read,
                ],
            );
            for (consumer, _) in consumers {
                push("XGROUP CREATECONSUMER", &[name.clone(), consumer]);
            }
            for one in pending {
                let mut args = vec![name.clone(), one.consumer, "0".into(), id_text(one.id)];
                args.extend(["TIME".into(), number(one.delivered_ms), "FORCE".into()]);
                args.extend(["RETRYCOUNT".into(), number(one.deliveries), "JUSTID".into()]);
                push("XCLAIM", &args);
            }
        }
        match first {
            Some(first) => push("XTRIM", &["MINID".into(), id_text(first)]),
            None => push("XTRIM", &["MAXLEN".into(), "0".into()]),
        }
        gone.into_iter().for_each(|id| push("XDEL", &[id_text(id)]));
        let Totals {
            last,
            deleted,
            added,
        } = self.totals;
        let [added, deleted] = [number(added), id_text(deleted)];
        push(
            "XSETID",
            &[
                id_text(last),
                "ENTRIESADDED".into(),
                added,
                "MAXDELETEDID".into(),
                deleted,
            ],
        );
        all
    }
}
