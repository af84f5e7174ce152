//! The routing policy: which way a command takes to its keys, and which way it tries next.
//!
//! [`route`] chooses the cheapest route for some work, and [`next`] chooses the fallback when a
//! lock, a shard move or a limit gets in the way. Both are pure functions. The loop in
//! `retry_loop.rs` calls them and makes the attempts.
//!
//! Nothing here is about safety: after every [`RetryReason`] the work has had no effect. An unknown
//! outcome is not a retry reason, and such a write is never sent again under a new sequence number.
//!
//! A *transaction batch* executes the waiting jobs on contended keys as one transaction. Servers
//! forward such jobs to one *batch leader*, and remember it for each key as a *leader hint*. A job
//! is *heavy* if it needs more time or memory than it gets while other jobs wait for it.

use ctrler_client::config::ShardId;
use kv_wire::step::Obstacle;

/// A way in which work is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// In the log entry that the writes of all connections to one group share (group commit).
    Shared,
    /// In the transaction that the writes of all connections across the same groups share.
    SharedAttempt,
    /// In a request of its own.
    Alone,
    /// In a request of its own, which is sent once it is first in the lock queue of its keys.
    InTurn,
    /// Optimistically, for work that only reads: the keys are read without locks, and the result
    /// counts if a second read finds them unchanged. A job takes it if it is expected only to read.
    Unlocked,
    /// As a [job](crate::Job). The job is then routed by itself, on `Unlocked` or the routes below.
    Job,
    /// Optimistically at the group's leader, which executes the job on its rows. The effects are
    /// then validated and committed in a shared entry.
    Leader,
    /// As a transaction of its own, which gives up if anybody else holds or wants its keys.
    Attempt,
    /// Forwarded to the batch leader of its keys, which executes it in a transaction batch.
    BatchLeader,
    /// In a transaction batch that its own server coordinates.
    LocalBatch,
    /// In a local batch, with the jobs that are blocked by the group of this shard.
    Blocked(ShardId),
    /// In a local batch, with the heavy jobs that have the same first key. There the job may use
    /// all its time and memory.
    Heavy,
    /// As a transaction of its own, in as many log entries as it needs. A large one runs on other
    /// threads, so that the server's other work goes on.
    Staged,
    /// As one request for each shard. A read is validated afterwards, and a `DEL` is not atomic.
    Parts,
}

/// Where the keys of some work are, according to the sender's routing cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    /// In one shard.
    Shard,
    /// In several shards of one group.
    Group,
    /// In several groups.
    Groups,
}

/// The kinds of work that routing tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One command that changes nothing.
    Read,
    /// An `MGET` or `EXISTS` of several keys, which may be split by shard.
    DivisibleRead,
    /// A read of the versions of keys, for `WATCH`. The versions need not be of one moment.
    Versions,
    /// A write with a short reply.
    Write,
    /// A write that may return a long value. It shares no entry, because the session could not
    /// store all the replies of such an entry.
    WriteWithValue,
    /// A `DEL` of keys in several hash slots, which may be split by shard.
    Delete,
    /// Scripts and the other commands of their transaction, if a group's leader can execute them.
    Script,
    /// Other work that only a transaction coordinator can execute.
    Program,
    /// Work of another kind that has become a job. Unlike a script, it does not begin on
    /// [`Route::Leader`].
    Job,
}

/// The properties of a read, a write or a job sequence that its route depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkShape {
    pub kind: Kind,
    pub span: Span,
    /// The work is too large for one log entry, or such an entry would delay others too long.
    pub is_large: bool,
    /// The work is a transaction that changes nothing, or a job that is expected to change nothing.
    pub only_reads: bool,
}

impl WorkShape {
    /// The shape of work that is neither large nor a read-only transaction.
    pub fn new(kind: Kind, span: Span) -> WorkShape {
        WorkShape {
            kind,
            span,
            is_large: false,
            only_reads: false,
        }
    }

    fn is_job(self) -> bool {
        matches!(self.kind, Kind::Script | Kind::Job)
    }

    fn is_read(self) -> bool {
        matches!(self.kind, Kind::Read | Kind::DivisibleRead | Kind::Versions)
    }
}

/// What the sender of some work can do and knows. Unlike [`WorkShape`], it may change between
/// attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenderView {
    /// The sender writes through sessions, and so can reach any group. False on the cluster port.
    pub has_sessions: bool,
    /// The work may join a shared entry or be forwarded to a batch leader, and has enough time to
    /// fall back from that.
    pub may_share: bool,
    /// The work may wait in a transaction batch. False for the Rust client, where a call that is
    /// dropped must give up its transaction.
    pub may_join_batch: bool,
    /// The work has conflicted with other work on its keys, or one of those has a leader hint.
    pub is_contended: bool,
}

/// Why work has to be retried on another route, or on the same one. It has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryReason {
    /// The shared entry or transaction batch ended before it came to this work.
    Unreached,
    /// The shared request was refused as a whole, perhaps because of other work in it, or the work
    /// could not join one.
    Unshared,
    /// A transaction has locked one of the work's keys in this shard.
    Locked(ShardId),
    /// A lock in the group of this shard has lasted long, or that group does not answer.
    Blocked(ShardId),
    /// Other work of the same server is making an attempt on the same keys.
    Met,
    /// One of the work's shards is served by another group.
    Split,
    /// The work is too expensive to execute while other work waits for it.
    Heavy,
    /// The reply is too long for a *receipt*, in which a batch's commit stores the replies to
    /// forwarded jobs.
    Long,
    /// A key has changed since it was read.
    Changed,
    /// A job that was expected only to read has changed a key, or has depended on the time.
    NeedsLocks,
    /// A write had become a job because of a lock, and can return to the shared entries.
    Free,
    /// The group's feature level is too low.
    TooNew,
    /// The work exceeds a limit of the route.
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

/// Chooses the first route of some work.
pub fn route(work: WorkShape, view: SenderView) -> Route {
    let is_staged_read = work.is_large && view.has_sessions;
    let may_read_unlocked = (view.has_sessions || work.span == Span::Shard) && !view.is_contended;
    let suits_leader = work.kind == Kind::Script
        && work.span != Span::Groups
        && !(work.is_large || view.is_contended);
    let may_share_attempt = view.may_share && !(view.is_contended || work.only_reads);
    match (work.kind, work.span) {
        // The first arm that matches wins. Jobs come first, then reads, then writes.
        _ if suits_leader => Route::Leader,
        (Kind::Script | Kind::Job, _) if work.only_reads => Route::Unlocked,
        (Kind::Script | Kind::Job, _) if work.is_large => Route::Staged,
        (Kind::Script | Kind::Job, _) if view.is_contended => batch_route(view),
        (Kind::Script | Kind::Job, _) => Route::Attempt,
        (Kind::Versions, _) if view.has_sessions => Route::Parts,
        (_, Span::Shard) if work.is_read() && !is_staged_read => Route::Alone,
        _ if work.is_read() => coordinated_read(work, view),
        _ if work.only_reads && may_read_unlocked => Route::Unlocked,
        _ if work.is_large => Route::Staged,
        (Kind::Write | Kind::Delete, Span::Groups) if may_share_attempt => Route::SharedAttempt,
        (Kind::Program, _) | (_, Span::Groups) => Route::Job,
        _ if view.is_contended => Route::Job,
        (Kind::Write | Kind::Delete, _) if view.may_share => Route::Shared,
        _ => Route::Alone,
    }
}

/// The route of a read that no single member can execute, and that so needs a coordinator.
fn coordinated_read(work: WorkShape, view: SenderView) -> Route {
    match (work.is_large, view.is_contended) {
        (true, _) => Route::Staged,
        (false, true) => Route::Job,
        (false, false) => Route::Unlocked,
    }
}

/// The route of a contended job: a batch at its batch leader if it can be forwarded, or else a
/// local one.
fn batch_route(view: SenderView) -> Route {
    if view.may_share {
        Route::BatchLeader
    } else {
        Route::LocalBatch
    }
}

/// Chooses the route to take after `tried` has ended with a retry reason. `None`: no route is left,
/// and the sender gets an error.
pub fn next(tried: Route, reason: RetryReason, work: WorkShape, view: SenderView) -> Option<Route> {
    use Route::{
        Alone, Attempt, BatchLeader, Blocked, Heavy, InTurn, Job, Leader, LocalBatch, Parts,
        Shared, SharedAttempt, Staged, Unlocked,
    };
    let is_divisible = matches!(work.kind, Kind::Delete | Kind::DivisibleRead) && view.has_sessions;
    Some(match (tried, reason) {
        // Reads. A coordinator has higher limits than a member.
        (Alone, RetryReason::Heavy | RetryReason::Limit) if work.is_read() => {
            coordinated_read(work, view)
        }
        (Unlocked, RetryReason::Changed) if work.is_read() => Job,
        // A read may have a longer reply than a write.
        (Job, _) if work.is_read() => Staged,
        (Alone | Unlocked | Staged, _) if work.is_read() && is_divisible => Parts,
        _ if work.is_read() => return None,
        // Writes and jobs.
        (Unlocked, _) if work.is_large => Staged,
        (Unlocked, RetryReason::Changed | RetryReason::Locked(_)) if work.is_job() => {
            batch_route(view)
        }
        (Unlocked, _) if work.is_job() && view.is_contended => batch_route(view),
        (Unlocked, _) if work.is_job() => Attempt,
        // Within one group, a single log entry is cheaper than locks.
        (Unlocked, _) if work.span != Span::Groups && work.kind != Kind::Program => Alone,
        (Unlocked | SharedAttempt, _) => Job,
        (Shared | Leader, RetryReason::Unreached) => tried,
        // Without a session, the write goes alone, and waits in the leader's lock queue.
        (Shared, RetryReason::Locked(_)) if view.has_sessions => Job,
        (Shared, _) => Alone,
        (Alone, RetryReason::Locked(_)) if !view.may_join_batch => InTurn,
        (Alone | InTurn, RetryReason::Locked(_) | RetryReason::Split | RetryReason::Heavy) => Job,
        (Leader | Attempt, RetryReason::Locked(_) | RetryReason::Met | RetryReason::Changed) => {
            batch_route(view)
        }
        (Leader, RetryReason::Split | RetryReason::Heavy) if work.only_reads => Unlocked,
        (Leader, _) => Attempt,
        (BatchLeader | LocalBatch | Blocked(_), RetryReason::Blocked(shard)) => Blocked(shard),
        (BatchLeader | LocalBatch | Blocked(_), RetryReason::Heavy) => Heavy,
        (BatchLeader | LocalBatch | Blocked(_), RetryReason::Unreached) => batch_route(view),
        (Heavy, RetryReason::Unreached) => Heavy,
        (Job, RetryReason::Free) => route(work, view),
        (_, RetryReason::Free) => return None,
        // Whatever else a batch cannot take goes to a route with higher limits.
        (BatchLeader, _) => LocalBatch,
        (LocalBatch | Blocked(_) | Heavy, _) => Staged,
        (Alone | Job | Staged, RetryReason::Limit) if is_divisible => Parts,
        (Alone | InTurn | Job | Attempt | Staged | Parts, _) => return None,
    })
}

#[cfg(test)]
mod tests;
