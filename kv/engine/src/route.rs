//! Chooses how work reaches its keys, and what follows when that way does not take it. Pure.
//!
//! Nothing here is about safety: after each [`Stop`] the work has had no effect. An unknown outcome
//! is no stop, and is never tried again under another number.

use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::step::Obstacle;

/// A way to the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// In the entry that all writes of a turn share, for one group.
    Shared,
    /// In a request of its own.
    Alone,
    /// As a write of feature level 2, which has neither steps nor locks.
    Older,
    /// The group's leader runs it on its rows. Its effects then go into a shared entry.
    Leader,
    /// It only reads, and looks twice: it counts if its keys have not changed in between.
    Unlocked,
    /// Under locks, in one transaction with others that want the same keys.
    Locks,
    /// Under locks of its own, in as many entries as it needs, and beside the server's other work.
    Staged,
    /// As one request for each shard, and so not atomically.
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
}

/// What the choice depends on, of one read, one write, or one batch of programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// What it is.
    pub kind: Kind,
    /// Where its keys are.
    pub span: Span,
    /// Level 2 has no form of it.
    pub needs_steps: bool,
    /// It is too large for one entry, or others would wait too long for that.
    pub is_large: bool,
    /// It is a transaction that changes nothing.
    pub only_reads: bool,
    /// Further writes of its caller wait behind it.
    pub is_run: bool,
}

impl Shape {
    /// Work that is small, and alone.
    pub fn new(kind: Kind, span: Span) -> Shape {
        Shape {
            kind,
            span,
            needs_steps: true,
            is_large: false,
            only_reads: false,
            is_run: false,
        }
    }

    fn is_read(self) -> bool {
        matches!(self.kind, Kind::Read | Kind::DivisibleRead | Kind::Versions)
    }
}

/// What its sender knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// The feature level that the group seems to have.
    pub level: u32,
    /// It sends through sessions, and so to any group. The cluster port has none.
    pub has_sessions: bool,
    /// It has others to share an entry with, and the time to fall back from that.
    pub shares: bool,
    /// Others keep changing its keys under locks.
    pub is_contended: bool,
}

/// Why a route has not taken some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Its entry had no room left for it.
    Unreached,
    /// Its shared entry was refused as a whole, perhaps for another one's sake.
    Unshared,
    /// A transaction has locked one of its keys in this shard.
    Locked(ShardId),
    /// One of its shards is served by another group.
    Split,
    /// It is too much work for the group's own turn.
    Heavy,
    /// A key has changed since it was read.
    Changed,
    /// The group's feature level is too low.
    TooNew,
    /// It exceeds a limit.
    Limit,
}

impl From<Obstacle> for Stop {
    fn from(obstacle: Obstacle) -> Stop {
        match obstacle {
            Obstacle::Split => Stop::Split,
            Obstacle::Locked(shard) => Stop::Locked(shard),
            Obstacle::Crowded | Obstacle::Heavy => Stop::Heavy,
            Obstacle::Changed => Stop::Changed,
        }
    }
}

/// What follows a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// It takes this route.
    Take(Route),
    /// It waits for its turn at its keys in this shard, and takes the same route again.
    AfterTurn(ShardId),
    /// Its sender gets an error.
    Refuse,
}

/// The first route.
pub fn route(work: Shape, view: View) -> Route {
    let is_older = view.level < 3 && (!view.has_sessions || !work.needs_steps);
    let is_staged_read = work.is_large && view.level >= 4 && view.has_sessions;
    let may_look = view.level >= 3 && view.has_sessions && !view.is_contended;
    match (work.kind, work.span) {
        (Kind::Versions, _) if view.has_sessions => Route::Parts,
        (_, Span::Shard) if work.is_read() && !is_staged_read => Route::Alone,
        _ if work.is_read() => coordinated_read(work, view),
        (_, Span::Groups) if work.only_reads && may_look => Route::Unlocked,
        _ if work.is_large && view.level >= 3 => Route::Staged,
        (Kind::Program, _) | (_, Span::Groups) => Route::Locks,
        (Kind::Script, _) if view.level < 4 => Route::Locks,
        (Kind::Script, _) => Route::Leader,
        (_, Span::Shard) if is_older => Route::Older,
        (Kind::Write | Kind::Delete, _) if view.shares && view.level >= 3 => Route::Shared,
        _ => Route::Alone,
    }
}

/// The route of a read that no member carries out by itself.
fn coordinated_read(work: Shape, view: View) -> Route {
    match (work.is_large, view.is_contended) {
        (true, _) => Route::Staged,
        (false, true) => Route::Locks,
        (false, false) => Route::Unlocked,
    }
}

/// What follows the stop of a route. It is the work's `stops`-th for a lock or a change.
pub fn next(tried: Route, stop: Stop, stops: usize, work: Shape, view: View) -> Next {
    use Route::{Alone, Leader, Locks, Older, Parts, Shared, Staged, Unlocked};
    // A turn lets the whole run through and a lock only its first write, so a run tries longer.
    let is_patient = stops / (1 + usize::from(work.is_run)) < Threshold::WriteTries.get();
    let is_divisible = matches!(work.kind, Kind::Delete | Kind::DivisibleRead) && view.has_sessions;
    match (tried, stop) {
        // A coordinator has higher limits than a member.
        (Alone, Stop::Heavy) if work.is_read() => Next::Take(coordinated_read(work, view)),
        (Alone, Stop::Limit) if work.is_read() && view.level >= 4 => {
            Next::Take(coordinated_read(work, view))
        }
        (Unlocked, Stop::Changed) if work.is_read() => Next::Take(Locks),
        // A read may have a longer reply than a write.
        (Locks, _) if work.is_read() => Next::Take(Staged),
        (Alone | Unlocked | Staged, _) if work.is_read() && is_divisible => Next::Take(Parts),
        _ if work.is_read() => Next::Refuse,
        (Unlocked, _) => Next::Take(if work.is_large { Staged } else { Locks }),
        (Shared | Leader, Stop::Unreached) => Next::Take(tried),
        (Shared | Alone, Stop::Locked(shard)) if view.has_sessions && is_patient => {
            Next::AfterTurn(shard)
        }
        // Without a session it waits in the leader's line by itself.
        (Shared, Stop::Locked(_)) if view.has_sessions => Next::Take(Locks),
        (Shared, _) => Next::Take(Alone),
        (Leader, Stop::Changed) if is_patient => Next::Take(Leader),
        (Leader, _) => Next::Take(Locks),
        (Alone, Stop::TooNew) if work.span == Span::Shard => Next::Take(Older),
        (Alone | Older, Stop::Locked(_) | Stop::Split | Stop::Heavy) => Next::Take(Locks),
        (Staged, Stop::TooNew) if work.kind != Kind::Program => Next::Take(Alone),
        (Alone | Locks | Staged, Stop::TooNew | Stop::Limit) if is_divisible => Next::Take(Parts),
        (Alone | Older | Locks | Staged | Parts, _) => Next::Refuse,
    }
}

#[cfg(test)]
mod tests;
