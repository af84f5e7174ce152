//! Decodes a shared step, and leaves its plain `SET`s where they are: as slices of the entry.
//!
//! A plain `SET` is a write of its own, without options, whose value fits into the row of its key.
//! In the decoded step an empty write keeps its place.
//!
//! The short words of commands on collections are copied side by side into a few buffers. One word
//! keeps its whole buffer alive, so a row or a table that outlives the entry must copy it.

use super::command::{Command, DATED};
use super::value::PIECE_BYTES;
use bytes::{Bytes, BytesMut};
use kv_redis::BorrowedWords;
use kv_redis::op::{Condition, Lifetime, SetReply, Write};
use kv_wire::api::{MAX_BATCH, MAX_BATCH_BYTES, MAX_KEY, Op};
use kv_wire::limits::size;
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
/// The bytes of a [`Write::Words`] operation before its words.
const WORDS: [u8; 3] = [4, 1, 24];
/// Most bytes of a buffer for words.
const BUFFER: usize = 16 << 10;
/// Longest word in such a buffer. A longer one gets an allocation of its own.
const SHORT_WORD: usize = BUFFER / 16;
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
        buffer_bytes: bytes.len().min(BUFFER),
        ..Decoder::default()
    };
    match decoder.command() {
        // The limits that an empty write would pass are left to the whole step.
        Some(command) if decoder.ops <= MOST && decoder.bytes <= MAX_BATCH_BYTES => {
            if !decoder.sets.is_empty() {
                decoder.sets.resize(decoder.writes, None);
            }
            Some((command, decoder.sets))
        }
        _ => Some((Command::from_bytes(bytes)?, Vec::new())),
    }
}

#[derive(Default)]
struct Decoder<'a> {
    rest: &'a [u8],
    /// It ends with the last plain `SET` so far.
    sets: Vec<Option<PlainSet<'a>>>,
    /// The unused rest of the newest buffer for words.
    buffer: BytesMut,
    /// The size of each such buffer.
    buffer_bytes: usize,
    /// The writes so far, their operations, and the bytes of those.
    writes: usize,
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
        let ops = match self.plain_set() {
            Some(set) => {
                self.sets.resize(self.writes, None);
                self.sets.push(Some(set));
                self.ops += 1;
                self.bytes += set.bytes();
                Vec::new()
            }
            None => self.list::<_, 0>(Self::op)?.into_vec(),
        };
        self.writes += 1;
        self.ops += ops.len();
        self.bytes += size(&ops);
        Some(AtomicWrite(ops))
    }

    fn op(&mut self) -> Option<Op> {
        let Some(rest) = self.rest.strip_prefix(&WORDS) else {
            return self.take();
        };
        self.rest = rest;
        let borrowed: BorrowedWords<'a> = self.take()?;
        let words = borrowed.to_words(|word| self.copy(word))?;
        Some(Op::Redis(kv_redis::Op::Write(Write::Words(words))))
    }

    fn copy(&mut self, word: &[u8]) -> Bytes {
        if word.len() > SHORT_WORD {
            return Bytes::copy_from_slice(word);
        }
        if self.buffer.capacity() < word.len() {
            self.buffer = BytesMut::with_capacity(self.buffer_bytes);
        }
        self.buffer.extend_from_slice(word);
        self.buffer.split().freeze()
    }

    fn plain_set(&mut self) -> Option<PlainSet<'a>> {
        let rest = self.rest.strip_prefix(&BEFORE)?;
        let ((key, value), rest): ((&[u8], &[u8]), _) = postcard::take_from_bytes(rest).ok()?;
        let is_short = key.len() <= MAX_KEY && value.len() <= PIECE_BYTES;
        self.rest = rest.strip_prefix(&AFTER).filter(|_| is_short)?;
        Some(PlainSet { key, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_redis::parse::{self, Clock};

    fn op(line: &str) -> Op {
        let words = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
        let name = line.split(' ').next().expect("a name");
        let parsed = parse::op(name, &words, Clock { unix_ms: 0 });
        Op::Redis(parsed.expect("a command on keys").expect("its arguments"))
    }

    fn entry(writes: Vec<Vec<Op>>) -> Command {
        let writes = writes.into_iter().map(AtomicWrite).collect();
        let (shard, seq) = (0, None);
        let step = Step::Shared(vec![Share::Run(writes)]).into();
        Command::Step { shard, seq, step }
    }

    #[test]
    fn short_words_share_a_few_buffers() {
        let long = "x".repeat(SHORT_WORD + 1);
        let mut writes = Vec::from_iter((0..500).map(|n| vec![op(&format!("hset h {n:050} "))]));
        writes.push(vec![
            op(&format!("sadd s {long}")),
            op("incr n"),
            op("llen l"),
        ]);
        let command = entry(writes);
        let bytes = command.to_bytes();
        let (decoded, sets) = decode(&bytes).expect("it is sound");
        assert!(decoded == command && sets.is_empty());
        let Command::Step { step, .. } = &decoded else {
            panic!("it is a step");
        };
        let words = step.ops().take(500).filter_map(Op::words);
        let words = words.flat_map(|words| words.request());
        let spans = words.filter(|word| !word.is_empty());
        let spans = Vec::from_iter(spans.map(|word| word.as_ptr_range()));
        let buffers = spans.chunk_by(|one, next| one.end == next.start).count();
        assert!(spans.len() == 1500 && buffers <= 2, "{buffers} buffers");
    }

    #[test]
    fn plain_sets_keep_their_places_among_other_writes() {
        let lines = ["incr a", "set b 1", "sadd c 1", "set d 2", "incr e"];
        let bytes = entry(lines.map(|line| vec![op(line)]).into()).to_bytes();
        let (_, sets) = decode(&bytes).expect("it is sound");
        let keys = Vec::from_iter(sets.iter().map(|set| set.map(|set| set.key[0])));
        assert_eq!(keys, [None, Some(b'b'), None, Some(b'd'), None]);
    }
}
