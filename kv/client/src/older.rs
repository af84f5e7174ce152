//! Requests for groups of feature level 2, and for servers whose build knows no higher one.
//!
//! Such a server answers a newer request with `Malformed`, and does nothing. It is then sent the
//! older form. Both forms of a write have the same number, so at most one of them takes effect. A
//! request that has no older form is refused.

use kv_redis::{Kind, Read};
use kv_wire::api::{Op, Request};
pub use kv_wire::older::{TOO_NEW, refusal};
use world::clock::unix_ms;

/// Whether the reason for an invalid request is such a refusal. The errors of this crate are
/// released, and have no other place for it.
pub fn is_refusal(reason: &str) -> bool {
    reason.starts_with(TOO_NEW)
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
        Request::Sift {
            shard,
            from,
            count,
            sieve,
        } => {
            let has_any = sieve.database == 0 && sieve.kind.is_none_or(|kind| kind == Kind::String);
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
        _ => None,
    }
}
