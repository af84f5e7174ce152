//! The adapter for earlier releases. It rewrites requests for their servers, and turns the
//! reasons that released servers give in words into a [`Failure`]. Nothing else reads those.
//!
//! An older server answers a newer request with `Malformed`, and does nothing. It is then sent the
//! older form. Both forms of a write have the same number, so at most one of them takes effect. A
//! request that has no older form is refused.

use crate::failure::Failure;
use kv_redis::{Kind, Read};
use kv_wire::Outcome;
use kv_wire::api::{Op, Request};
use kv_wire::execute::{HEAVY, LONG_VALUE, is_heavy};
pub use kv_wire::older::{TOO_NEW, refusal};
use kv_wire::txn::Call;
use world::clock::unix_ms;

/// What a server's reason for an invalid request means.
pub fn failure(reason: String) -> Failure {
    match reason {
        _ if reason.starts_with(TOO_NEW) => Failure::TooNew(reason),
        _ if reason.starts_with(LONG_VALUE) => Failure::ValueTooLong(reason),
        _ if reason == HEAVY => Failure::TooHeavy,
        _ => Failure::Invalid(reason),
    }
}

/// What the answer `Malformed` means.
pub fn malformed(reason: &str) -> Failure {
    Failure::TooNew(refusal(reason))
}

/// Whether `Malformed` has this reason because the first release cannot forward to its leader.
pub(crate) fn lacks_channel(reason: &str) -> bool {
    reason.starts_with("channel ")
}

/// The outcomes of a write that is no step, unless they say that it was too much work.
pub fn written(outcomes: Vec<Outcome>) -> Result<Vec<Outcome>, Failure> {
    match is_heavy(&outcomes) {
        true => Err(Failure::TooHeavy),
        false => Ok(outcomes),
    }
}

/// The older form of a write, if it has another one. That of a flush has no operations.
pub fn ops(ops: &[Op]) -> Option<Vec<Op>> {
    if matches!(ops, [op] if op.is_flush()) {
        return Some(Vec::new());
    }
    let is_newer = |op: &Op| matches!(op, Op::Redis(op) if op.level() > 2);
    let older = |op: &Op| match op {
        Op::Redis(op) => op.older(unix_ms()).map(Op::Redis),
        other => Some(other.clone()),
    };
    let all = || ops.iter().map(older).collect();
    ops.iter().any(is_newer).then(all)?
}

/// The older form of a request, if it has another one.
pub(crate) fn request(request: &Request) -> Option<Request> {
    match *request {
        Request::Write {
            shard,
            seq,
            ref ops,
        } => self::ops(ops).map(|ops| Request::Write { shard, seq, ops }),
        // Such a server has only strings of database 0: a scan from the last place finds nothing.
        Request::ScanFiltered {
            shard,
            from,
            count,
            filter,
        } => {
            let has_any =
                filter.database == 0 && filter.kind.is_none_or(|kind| kind == Kind::String);
            let from = if has_any {
                from
            } else {
                (u64::from(kv_wire::slot::SLOTS) << 32) - 1
            };
            Some(Request::Scan { shard, from, count })
        }
        // It shows that the server is up to date. Its status then has the sizes.
        Request::Read {
            shard, ref reads, ..
        } if *reads == [Read::Sizes] => Some(Request::Scan {
            shard,
            from: 0,
            count: 1,
        }),
        Request::Read {
            shard,
            ref reads,
            limit,
        } if reads.iter().any(|read| read.older().is_some()) => {
            let older = |read: &Read| read.older().unwrap_or_else(|| read.clone());
            let reads = reads.iter().map(older).collect();
            Some(Request::Read {
                shard,
                reads,
                limit,
            })
        }
        Request::Txn { shard, ref call } => {
            let call = Box::new(match &**call {
                Call::NumberedQueue(poll) => Call::Queue(poll.queue.clone()),
                Call::AgedJobs(jobs, ..) => Call::Jobs(jobs.clone()),
                _ => return None,
            });
            Some(Request::Txn { shard, call })
        }
        _ => None,
    }
}
