//! Chooses how work reaches its keys, and what follows when that way does not take it. Pure.
//!
//! Nothing here is about safety: after each [`RetryReason`] the work has had no effect. An unknown outcome
//! is no stop, and is never tried again under another number.

use ctrler_client::config::ShardId;
use kv_wire::step::Obstacle;

/// A way to the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// In the entry that all writes of a turn share, for one group.
    Shared,
    /// In a request of its own.
    Alone,
    /// In a request of its own, while it is first in the line for its keys.
    InTurn,
    /// It only reads, and looks twice: it counts if its keys have not changed in between.
    Unlocked,
    /// As a [job](crate::Job), which takes the next six.
    Job,
    /// The group's leader runs it on its rows. Its effects then go into a shared entry.
    Leader,
    /// Under locks of its own, if nobody else has or wants its keys.
    Attempt,
    /// In a round at the leader of its home.
    BatchLeader,
    /// In a round of its own server.
    LocalBatch,
    /// The same, with the jobs that wait for the group of this shard.
    Blocked(ShardId),
    /// The same, with those that have its first key. It has all its time and memory there.
    Heavy,
    /// Under locks of its own, in as many entries as it needs, and beside the server's other work.
    Staged,
    /// As one request for each shard. A read is validated afterwards, and a `DEL` is not atomic.
    Parts,
}

/// Where the keys of some work seem to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    /// In one shard.
    Shard,
    /// In several shards of one group.
    Group,
    /// In several groups.
    Groups,
}

/// What some work is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One command that changes nothing.
    Read,
    /// An `MGET` or `EXISTS` of several keys, which may be done in parts.
    DivisibleRead,
    /// The versions of keys for `WATCH`. They need not be of one moment.
    Versions,
    /// A write with a short reply.
    Write,
    /// One that may return a long value. In a shared entry, the session could not keep all replies.
    WriteWithValue,
    /// A `DEL`, which may be done in parts.
    Delete,
    /// Scripts, and the commands of their transaction.
    Script,
    /// Something else that only a coordinator can do.
    Program,
    /// Any of those, as a job that no leader runs at first.
    Job,
}

/// What the choice depends on, of one read, one write, or one run of jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkShape {
    /// What it is.
    pub kind: Kind,
    /// Where its keys are.
    pub span: Span,
    /// It is too large for one entry, or others would wait too long for that.
    pub is_large: bool,
    /// It is a transaction that changes nothing.
    pub only_reads: bool,
}

impl WorkShape {
    /// Work that is small, and alone.
    pub fn new(kind: Kind, span: Span) -> WorkShape {
        WorkShape {
            kind,
            span,
            is_large: false,
            only_reads: false,
        }
    }

    fn is_read(self) -> bool {
        matches!(self.kind, Kind::Read | Kind::DivisibleRead | Kind::Versions)
    }
}

/// What its sender knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenderView {
    /// It sends through sessions, and so to any group. The cluster port has none.
    pub has_sessions: bool,
    /// It can share an entry or a home with others, and has the time to fall back from that.
    pub shares: bool,
    /// Its work may wait in a round. That of the Rust client may not: a call that is dropped must
    /// give up its transaction.
    pub has_rounds: bool,
    /// It has met other work on its keys, or those are noted for a home.
    pub has_met: bool,
}

/// Why a route has not taken some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryReason {
    /// Its entry or its round had no room left for it.
    Unreached,
    /// Its shared entry was refused as a whole, perhaps for another one's sake.
    Unshared,
    /// A transaction has locked one of its keys in this shard.
    Locked(ShardId),
    /// That lock lasts, or the group of this shard is silent.
    Blocked(ShardId),
    /// Another job of its server is trying its keys.
    Met,
    /// One of its shards is served by another group.
    Split,
    /// It is too much work for the group's own turn.
    Heavy,
    /// Its reply is too long for a receipt.
    Long,
    /// A key has changed since it was read.
    Changed,
    /// It has waited for a lock, and that is gone.
    Free,
    /// The group's feature level is too low.
    TooNew,
    /// It exceeds a limit.
    Limit,
}

impl From<Obstacle> for RetryReason {
    fn from(obstacle: Obstacle) -> RetryReason {
        match obstacle {
            Obstacle::Split => RetryReason::Split,
            Obstacle::Locked(shard) => RetryReason::Locked(shard),
            Obstacle::Crowded | Obstacle::Heavy => RetryReason::Heavy,
            Obstacle::Changed => RetryReason::Changed,
        }
    }
}

/// The first route.
pub fn route(work: WorkShape, view: SenderView) -> Route {
    let is_staged_read = work.is_large && view.has_sessions;
    let may_look = view.has_sessions && !view.has_met;
    match (work.kind, work.span) {
        (Kind::Script | Kind::Job, _) if work.is_large => Route::Staged,
        (Kind::Script | Kind::Job, _) if view.has_met => round(view),
        (Kind::Script, Span::Shard | Span::Group) => Route::Leader,
        (Kind::Script | Kind::Job, _) => Route::Attempt,
        (Kind::Versions, _) if view.has_sessions => Route::Parts,
        (_, Span::Shard) if work.is_read() && !is_staged_read => Route::Alone,
        _ if work.is_read() => coordinated_read(work, view),
        (_, Span::Groups) if work.only_reads && may_look => Route::Unlocked,
        _ if work.is_large => Route::Staged,
        (Kind::Program, _) | (_, Span::Groups) => Route::Job,
        _ if view.has_met => Route::Job,
        (Kind::Write | Kind::Delete, _) if view.shares => Route::Shared,
        _ => Route::Alone,
    }
}

/// The route of a read that no member carries out by itself.
fn coordinated_read(work: WorkShape, view: SenderView) -> Route {
    match (work.is_large, view.has_met) {
        (true, _) => Route::Staged,
        (false, true) => Route::Job,
        (false, false) => Route::Unlocked,
    }
}

/// That of a job which has met others.
fn round(view: SenderView) -> Route {
    if view.shares {
        Route::BatchLeader
    } else {
        Route::LocalBatch
    }
}

/// What follows the stop of a route. `None`: its sender gets an error.
pub fn next(tried: Route, stop: RetryReason, work: WorkShape, view: SenderView) -> Option<Route> {
    use Route::{
        Alone, Attempt, BatchLeader, Blocked, Heavy, InTurn, Job, Leader, LocalBatch, Parts,
        Shared, Staged, Unlocked,
    };
    let is_divisible = matches!(work.kind, Kind::Delete | Kind::DivisibleRead) && view.has_sessions;
    Some(match (tried, stop) {
        // A coordinator has higher limits than a member.
        (Alone, RetryReason::Heavy | RetryReason::Limit) if work.is_read() => {
            coordinated_read(work, view)
        }
        (Unlocked, RetryReason::Changed) if work.is_read() => Job,
        // A read may have a longer reply than a write.
        (Job, _) if work.is_read() => Staged,
        (Alone | Unlocked | Staged, _) if work.is_read() && is_divisible => Parts,
        _ if work.is_read() => return None,
        (Unlocked, _) if work.is_large => Staged,
        (Unlocked, _) => Job,
        (Shared | Leader, RetryReason::Unreached) => tried,
        // Without a session it waits in the leader's line by itself.
        (Shared, RetryReason::Locked(_)) if view.has_sessions => Job,
        (Shared, _) => Alone,
        (Alone, RetryReason::Locked(_)) if !view.has_rounds => InTurn,
        (Alone | InTurn, RetryReason::Locked(_) | RetryReason::Split | RetryReason::Heavy) => Job,
        (Leader | Attempt, RetryReason::Locked(_) | RetryReason::Met | RetryReason::Changed) => {
            round(view)
        }
        (Leader, _) => Attempt,
        (BatchLeader | LocalBatch | Blocked(_), RetryReason::Blocked(shard)) => Blocked(shard),
        (BatchLeader | LocalBatch | Blocked(_), RetryReason::Heavy) => Heavy,
        (BatchLeader | LocalBatch | Blocked(_), RetryReason::Unreached) => round(view),
        (Heavy, RetryReason::Unreached) => Heavy,
        (Job, RetryReason::Free) => route(work, view),
        (_, RetryReason::Free) => return None,
        (BatchLeader, _) => LocalBatch,
        (LocalBatch | Blocked(_) | Heavy, _) => Staged,
        (Alone | Job | Staged, RetryReason::Limit) if is_divisible => Parts,
        (Alone | InTurn | Job | Attempt | Staged | Parts, _) => return None,
    })
}

#[cfg(test)]
mod tests;
