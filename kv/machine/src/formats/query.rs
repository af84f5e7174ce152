//! Queries to the state machine, and their answers. A query changes nothing.

use super::archive::Archiving;
use super::backup::History;
use super::chunk::Chunk;
use super::copy_passes::{Delta, Position, Turn};
use super::feed::Summary;
use super::index_query::{self, Batch, IndexQuery, Overview};
use super::quota::Usage;
use super::state::Cursor;
use super::txn::{Backlog, Chore};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use ctrler_client::report::{Arriving, Sizes};
use kv_wire::api::{Outcome, Response, ShardStatus};
use kv_wire::feed::FeedRequest;
use kv_wire::question::{AwaitedKeyState, QuestionReply, Questions};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Parts, TxnId};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;
use world::codec::encode;

/// Most entries per other group in each list of [`PendingWork`]. The rest follows when these are
/// done. The limit is per group, so that the work with a dead group does not hide that with others.
pub const PENDING_WORK_ENTRIES: usize = 64;

/// A query. The same process answers it: it is neither stored nor sent, so variants may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The value of a key. Answered with [`Answer::Timed`].
    Get {
        /// The shard.
        shard: ShardId,
        /// The key.
        key: Bytes,
    },
    /// What the group has to do. Answered with [`PendingWork`].
    PendingWork,
    /// For the status page; answered with a [`Page`].
    Page,
    /// Rows of a Leaving shard, for its new owner. Answered with [`PullReply`].
    Pull {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it moves.
        num: ConfigNum,
        /// The first row to return.
        from: Cursor,
        /// The group that asks, and its bootstrap id.
        by: (GroupId, u128),
        /// Its feature level.
        level: u32,
    },
    /// Which of these shards have arrived here completely. Answered with a list of them.
    Installed {
        /// The shards.
        shards: Vec<ShardId>,
        /// The configuration in which they move.
        num: ConfigNum,
    },
    /// Which of these shards are leaving to this group in this configuration. Answered with a list
    /// of them.
    Leaving {
        /// The shards.
        shards: Vec<ShardId>,
        /// The configuration in which they move.
        num: ConfigNum,
        /// The new owner, and its bootstrap id.
        to: (GroupId, u128),
    },
    /// Bytes of the rows of a shard. Answered with a `u64`: 0 if the shard is not here.
    Size {
        /// The shard.
        shard: ShardId,
    },
    /// Redis commands that change nothing, all on one state. Answered with [`Answer::Timed`].
    Read {
        /// The shard that all keys belong to.
        shard: ShardId,
        /// The commands.
        reads: Vec<kv_redis::Read>,
        /// Most bytes of the replies together.
        limit: u64,
    },
    /// Keys of a shard in the order of their places. Answered with a `Response`.
    Scan {
        /// The shard.
        shard: ShardId,
        /// The cursor, as in `kv_wire::api::Request::Scan`.
        from: u64,
        /// About how many keys to return.
        count: u32,
    },
    /// The earliest deadline in log time of all keys served here. Answered with `Option<Deadline>`.
    Deadline,
    /// The earliest of the deadlines that are wall-clock times, of all keys served here. Answered
    /// with `Option<Deadline>`.
    Date,
    /// The sizes of all shards that are served here, as `kv_redis::Read::Sizes` describes them.
    /// Answered with a `Response`.
    Sizes {
        /// A shard that must be among them, or the answer is a refusal.
        shard: Option<ShardId>,
    },
    /// How many keys are converted from level 1, while that runs. Answered with a `u64`.
    Converted,
    /// The last backup, and a restore under way. Answered with a [`History`].
    Backups,
    /// Rows of a Leaving shard, for a new owner that fetches it in copy passes. Answered with
    /// [`PullReply`].
    Copy {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it moves.
        num: ConfigNum,
        /// How far the new owner is.
        from: Position,
        /// The group that asks, and its bootstrap id.
        by: (GroupId, u128),
        /// Its feature level.
        level: u32,
    },
    /// How far the shards are that arrive in copy passes. Answered with a list of [`Arriving`].
    Arrivals,
    /// The quota, and how much of it is taken. Answered with a [`Usage`].
    Usage,
    /// See [`kv_wire::txn::Call::ReadKeys`]. Answered with [`Answer::Timed`].
    ReadKeys {
        /// The shard.
        shard: ShardId,
        /// The transaction that has locked the keys.
        holder: Option<TxnId>,
        /// The keys.
        claim: Box<Claim>,
        /// Most bytes of values.
        room: u64,
    },
    /// Whether a transaction has a record. Answered with a `Response`.
    Record(TxnId),
    /// What is to be done about transactions at this log time. Answered with a list of [`Chore`].
    Chores(u64),
    /// Answered with a [`Backlog`]. A leader gives its log time, which is ahead of the state's.
    Backlog(Option<u64>),
    /// The changes in a committed record. Answered with `Option<Parts>`.
    Parts(TxnId),
    /// The shards that know the outcome of a large transaction and have some of it left, divided
    /// among the entries in which they proceed. Answered with `Vec<Vec<ShardId>>`.
    Remains(TxnId),
    /// A `Scan` or `Sizes` that is answered with [`Answer::Locked`] while its shards have locks.
    Unlocked(Box<Query>),
    /// A request that changes nothing. Answered with a `Response`.
    Feed(Arc<FeedRequest>),
    /// Answered with the [`Summary`] of the feeds at this log time.
    Feeds(u64),
    /// A `Scan` with its shard, cursor and count, of the keys that pass a filter.
    ScanFiltered(ShardId, u64, u32, kv_wire::api::ScanFilter),
    /// Pages of a collection. Answered with a `Response`.
    Pages(ShardId, Box<kv_wire::txn::Fetch>),
    /// Whether a key holds a collection. Answered with a `Response`.
    Presence(ShardId, Bytes),
    /// What awaited keys hold. Answered with a list of [`AwaitedKeyState`].
    AwaitedKeys(Vec<Bytes>),
    /// Blocks of a string. Answered with a `Response`.
    Blocks(ShardId, Box<kv_wire::txn::Fetch>),
    /// The shards that have a small database without a list. Answered with a list of them.
    Unlisted,
    /// Weighs some keys of databases that evict. Answered with a `u64`: 0 when all are weighed.
    Weigh,
    /// Which keys are to be evicted, besides those that were. Answered with a [`Chosen`].
    Victims(Box<Chosen>),
    /// The bytes of the rows of each served shard. Answered with a map.
    RowBytes,
    /// The largest among some keys of a shard, from a cursor on. Answered with an `Option<Sizes>`.
    Largest(ShardId, u64),
    /// Who archives, and the newest cut. Answered with an [`Archiving`].
    Archive,
    /// A query at a leader's log time, which is ahead of that of the state while the group is idle.
    At(u64, Box<Query>),
    /// Questions of a leader. Answered with [`Answer::Each`].
    #[serde(skip)]
    Each(Arc<Asked>),
    /// About indexes.
    #[serde(skip)]
    Index(Arc<IndexQuery>),
}

/// A key to evict, with its version.
pub type Victim = (Bytes, u64);

/// What a leader has chosen to evict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chosen {
    /// The keys of the last query.
    pub victims: Vec<Victim>,
    /// For each database: the bytes of all keys that are chosen, and not deleted yet.
    pub bytes: [u64; kv_redis::database::COUNT as usize],
    /// For each: the shard that was sampled last.
    pub shards: [ShardId; kv_redis::database::COUNT as usize],
    /// For each: its bytes in other groups, if they are known.
    pub elsewhere: [Option<u64>; kv_redis::database::COUNT as usize],
    /// Bytes that are to go for the sake of the quota.
    pub lacking: u64,
}

/// [`Questions`], as the machine needs them.
#[derive(Debug, PartialEq, Eq)]
pub struct Asked {
    /// The questions.
    pub questions: Arc<Questions>,
    /// For each of those with programs, in their order. `None`: the first lacks its source.
    pub programs: Vec<Option<Programs>>,
    /// The time of the leader. `None`: it does not know both clocks, and runs no programs.
    pub now: Option<kv_redis::Now>,
}

/// Runs programs in a workspace, and returns the outcomes of the first. The others have had no
/// effect.
pub type Runner = dyn Fn(&mut Workspace<'_>) -> Vec<Vec<Outcome>> + Send + Sync;

/// Programs that are ready to run. They may run several times.
pub struct Programs(pub Box<Runner>);

impl std::fmt::Debug for Programs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Programs")
    }
}

impl PartialEq for Programs {
    fn eq(&self, other: &Programs) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Programs {}

/// The answer to a [`Query`]. Its encoding is that of the content alone.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Answer {
    /// To `Get` and `Read`: the earliest deadline of the keys read, until which the response is
    /// valid, and the response.
    Timed(
        #[serde(serialize_with = "times")] Option<kv_redis::Deadline>,
        Response,
    ),
    /// To `Scan` and `Sizes`.
    Response(Response),
    /// To `Deadline` and `Date`.
    Deadline(Option<Deadline>),
    /// To `PendingWork`.
    PendingWork(PendingWork),
    /// To `Page`.
    Page(Page),
    /// To `Pull` and `Copy`.
    Pull(PullReply),
    /// To `Installed` and `Leaving`.
    Shards(Vec<ShardId>),
    /// To `Size` and `Converted`.
    Size(u64),
    /// To `Backups`.
    Backups(History),
    /// To `Arrivals`.
    Arrivals(Vec<Arriving>),
    /// To `Usage`.
    Usage(Usage),
    /// To `Each`: the answers to the first questions, each with the deadline until which it holds.
    Each(#[serde(serialize_with = "answers")] Vec<(Option<kv_redis::Deadline>, QuestionReply)>),
    /// To `Get`, `Read`, `ReadKeys` and `Unlocked`: it has to wait for these keys.
    Locked(Vec<Bytes>),
    /// To `Chores`.
    Chores(Vec<Chore>),
    /// To `Backlog`.
    Backlog(Backlog),
    /// To `Parts`.
    Parts(Option<Parts>),
    /// To `Remains`.
    Remains(Vec<Vec<ShardId>>),
    /// To `Feeds`.
    Feeds(Summary),
    /// To `AwaitedKeys`.
    AwaitedKeys(Vec<AwaitedKeyState>),
    /// To `Victims`.
    Chosen(Box<Chosen>),
    /// To `RowBytes`.
    RowBytes(BTreeMap<ShardId, u64>),
    /// To `Largest`.
    Largest(Option<Sizes>),
    /// To `Archive`.
    Archive(Archiving),
    /// To `Index`.
    Overview(Box<Overview>),
    /// To `Index`.
    Batch(Box<Batch>),
    /// To `Index`.
    IndexChores(Box<index_query::Chores>),
    /// To `Index`.
    Census(index_query::Census),
}

fn answers<S: Serializer>(
    all: &[(Option<kv_redis::Deadline>, QuestionReply)],
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.iter().map(|(_, answered)| answered))
}

/// Encodes a deadline in the fixed length that [`Timed`] reads.
fn times<S: Serializer>(deadline: &Option<kv_redis::Deadline>, to: S) -> Result<S::Ok, S::Error> {
    let times = [
        deadline.map(|at| at.log_ms),
        deadline.and_then(|at| at.unix_ms),
    ];
    times
        .map(|ms| ms.unwrap_or(u64::MAX).to_le_bytes())
        .serialize(to)
}

/// Lets a caller take the content that its query is answered with. The error is any other answer.
macro_rules! contents {
    ($($variant:ident($content:ty)),*) => {$(
        impl TryFrom<Answer> for $content {
            type Error = Answer;

            fn try_from(answer: Answer) -> Result<$content, Answer> {
                match answer {
                    Answer::$variant(content) => Ok(content),
                    other => Err(other),
                }
            }
        }
    )*};
}

contents!(
    Response(Response),
    Deadline(Option<Deadline>),
    PendingWork(PendingWork),
    Page(Page),
    Pull(PullReply),
    Shards(Vec<ShardId>),
    Size(u64),
    Backups(History),
    Archive(Archiving),
    Arrivals(Vec<Arriving>),
    Usage(Usage),
    Chores(Vec<Chore>),
    Backlog(Backlog),
    Parts(Option<Parts>),
    Remains(Vec<Vec<ShardId>>),
    Feeds(Summary),
    AwaitedKeys(Vec<AwaitedKeyState>),
    Chosen(Box<Chosen>),
    RowBytes(BTreeMap<ShardId, u64>),
    Largest(Option<Sizes>),
    Overview(Box<Overview>),
    Batch(Box<Batch>),
    IndexChores(Box<index_query::Chores>),
    Census(index_query::Census)
);

/// A shard, and the earliest deadline of its keys, milliseconds.
pub type Deadline = (ShardId, u64);

/// The bytes of an [`Answer::Timed`], for callers of [`raft::Machine::read`]. The deadline comes
/// first and has a fixed length.
pub struct Timed;

impl Timed {
    /// Length of the deadline, bytes: log time, then wall-clock time.
    const LEN: usize = 16;

    /// Encodes both.
    pub fn encode(deadline: Option<kv_redis::Deadline>, response: &Response) -> Bytes {
        encode(&Answer::Timed(deadline, response.clone()))
    }

    /// The deadline in log time, or `u64::MAX` if there is none, and the encoded response.
    pub fn split(answer: Bytes) -> (u64, Bytes) {
        if answer.len() < Timed::LEN {
            return (u64::MAX, answer);
        }
        (Timed::time(&answer, 0), answer.slice(Timed::LEN..))
    }

    /// The deadline that is a wall-clock time, or `u64::MAX` if there is none.
    pub fn date(answer: &[u8]) -> u64 {
        Timed::time(answer, 8)
    }

    fn time(answer: &[u8], at: usize) -> u64 {
        let bytes = answer.get(at..).and_then(<[u8]>::first_chunk);
        bytes.map_or(u64::MAX, |bytes| u64::from_le_bytes(*bytes))
    }
}

impl Query {
    /// Encodes the query for [`raft::Machine::read`].
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }
}

/// What a group has to do, with the state that it follows from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingWork {
    /// The bootstrap id. `None`: the group is not bootstrapped.
    pub uid: Option<u128>,
    /// The configuration that the group is in.
    pub config: ConfigNum,
    /// Shards to fetch.
    pub arriving: Vec<Arrival>,
    /// Shards to hand off, until their new owners have committed them.
    pub leaving: Vec<Departure>,
    /// All migrations for the present configuration are complete.
    pub settled: bool,
    /// The group has data of some shard, served or not.
    pub holds: bool,
    /// Copies that were handed off and still have rows: shard and incarnation.
    pub dead: Vec<(ShardId, ConfigNum)>,
    /// The shards whose moves were cancelled, and that no configuration has moved since.
    pub kept: Vec<ShardId>,
}

/// A shard to fetch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The shard.
    pub shard: ShardId,
    /// The group that has it.
    pub from: GroupId,
    /// The first row that is missing.
    pub cursor: Cursor,
    /// The number of the attempt at a move in copy passes. 0: none has begun.
    pub attempt: u8,
    /// The copy pass that the cursor belongs to.
    pub pass: u8,
}

/// A shard to hand off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// The shard.
    pub shard: ShardId,
    /// Its new owner.
    pub to: GroupId,
    /// The new owner has asked for its rows.
    pub frozen: bool,
}

/// The part of the status page that the state machine knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The bootstrap id. `None`: the group is not bootstrapped.
    pub uid: Option<u128>,
    /// The configuration that the group is in.
    pub config: ConfigNum,
    /// Shards that are not Absent.
    pub shards: Vec<ShardStatus>,
    /// Bytes of keys and values that were handed off and are not deleted yet.
    pub sweeping: u64,
    /// Number of copies that were handed off and still have rows.
    pub dead: u64,
}

/// The answer to [`Query::Pull`] and [`Query::Copy`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullReply {
    /// This group has not entered the configuration yet.
    NotYet,
    /// The shard is still served: it must be frozen first.
    Freeze,
    /// Rows of the shard.
    Chunk(Chunk),
    /// The shard is not here, or not any more: it was released.
    Gone,
    /// The shard goes to another group than the one that asks.
    Foreign,
    /// The copy pass still takes changes: it must be ended first.
    Turn(Turn),
    /// Rows of a copy pass.
    Delta(Delta),
    /// This group is below level 3, and has no copy passes.
    NoCopyPasses,
}
