//! Decodes a shared step, and leaves its plain `SET`s where they are: as slices of the entry.
//!
//! A plain `SET` is a write of its own, without options, whose value fits into the row of its key.
//! In the decoded step an empty write keeps its place.

use super::command::{Command, DATED};
use super::value::PIECE_BYTES;
use bytes::Bytes;
use kv_redis::op::{Condition, Lifetime, SetReply, Write};
use kv_wire::api::{MAX_BATCH, MAX_BATCH_BYTES, MAX_KEY, Op};
use kv_wire::step::{AtomicWrite, SHARED_RUNS, Share, Step};
use serde::Deserialize;
use smallvec::SmallVec;

/// The numbers of the variants [`Command::Step`], [`Step::Shared`] and [`Share::Run`].
const STEP: u32 = 20;
const SHARED: u32 = 7;
const RUN: u8 = 0;
/// The bytes of such a write before its key, and after its value.
const BEFORE: [u8; 4] = [1, 4, 1, 0];
const AFTER: [u8; 3] = [0, 0, 0];
/// Most writes of a step, and most operations.
const MOST: usize = SHARED_RUNS * MAX_BATCH;

#[derive(Clone, Copy)]
pub(crate) struct PlainSet<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

/// For each write of a step, the plain `SET` that it stands for. Empty if it has none.
pub(crate) type Sets<'a> = [Option<PlainSet<'a>>];

impl PlainSet<'_> {
    pub(crate) fn bytes(self) -> usize {
        self.key.len() + self.value.len()
    }

    pub(crate) fn to_op(self) -> Op {
        Op::Redis(kv_redis::Op::Write(Write::Set {
            key: Bytes::copy_from_slice(self.key),
            value: Bytes::copy_from_slice(self.value),
            condition: Condition::Always,
            lifetime: Lifetime::Unlimited,
            reply: SetReply::Done,
        }))
    }
}

/// Like [`Command::from_bytes`].
pub(crate) fn decode(bytes: &[u8]) -> Option<(Command, Vec<Option<PlainSet<'_>>>)> {
    let mut decoder = Decoder {
        rest: bytes,
        ..Decoder::default()
    };
    match decoder.command() {
        // The limits that an empty write would pass are left to the whole step.
        Some(command) if decoder.ops <= MOST && decoder.bytes <= MAX_BATCH_BYTES => {
            Some((command, decoder.sets))
        }
        _ => Some((Command::from_bytes(bytes)?, Vec::new())),
    }
}

#[derive(Default)]
struct Decoder<'a> {
    rest: &'a [u8],
    sets: Vec<Option<PlainSet<'a>>>,
    /// The operations so far, and their bytes.
    ops: usize,
    bytes: usize,
}

impl<'a> Decoder<'a> {
    fn take<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let value;
        (value, self.rest) = postcard::take_from_bytes(self.rest).ok()?;
        Some(value)
    }

    fn list<T, const N: usize>(
        &mut self,
        item: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<SmallVec<T, N>> {
        let count = self.take().filter(|count: &usize| *count <= MOST)?;
        let mut all = SmallVec::with_capacity(count);
        for _ in 0..count {
            all.push(item(self)?);
        }
        Some(all)
    }

    /// `None`: it is no shared step, or not a sound one.
    fn command(&mut self) -> Option<Command> {
        let (unix_ms, variant) = match self.take()? {
            DATED => (Some(self.take()?), self.take()?),
            variant => (None, variant),
        };
        (variant == STEP).then_some(())?;
        let (shard, seq, SHARED) = self.take()? else {
            return None;
        };
        let step = Step::Shared(self.list::<_, 0>(Self::share)?.into_vec()).into();
        let command = Command::Step { shard, seq, step };
        self.rest.is_empty().then(|| match unix_ms {
            Some(unix_ms) => Command::Dated {
                unix_ms,
                command: command.into(),
            },
            None => command,
        })
    }

    fn share(&mut self) -> Option<Share> {
        if self.rest.first() != Some(&RUN) {
            return self
                .take()
                .filter(|share| matches!(share, Share::Effects(_)));
        }
        self.rest = &self.rest[1..];
        self.list(Self::write).map(Share::Run)
    }

    fn write(&mut self) -> Option<AtomicWrite> {
        let set = self.plain_set();
        let write = match set {
            Some(_) => AtomicWrite(Vec::new()),
            None => self.take()?,
        };
        self.ops += write.0.len() + usize::from(set.is_some());
        self.bytes += set.map_or_else(|| write.0.iter().map(Op::bytes).sum(), PlainSet::bytes);
        self.sets.push(set);
        Some(write)
    }

    fn plain_set(&mut self) -> Option<PlainSet<'a>> {
        let rest = self.rest.strip_prefix(&BEFORE)?;
        let ((key, value), rest): ((&[u8], &[u8]), _) = postcard::take_from_bytes(rest).ok()?;
        let is_short = key.len() <= MAX_KEY && value.len() <= PIECE_BYTES;
        self.rest = rest.strip_prefix(&AFTER).filter(|_| is_short)?;
        Some(PlainSet { key, value })
    }
}
