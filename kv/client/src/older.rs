//! Requests for groups of feature level 2, and for servers whose build knows no higher one.
//!
//! Such a server answers a newer request with `Malformed`, and does nothing. It is then sent the
//! older form. Both forms of a write have the same number, so at most one of them takes effect.

use crate::api::{Op, Request};
use kv_redis::Read;
use world::clock::unix_ms;

/// The older form of a write, if it has another one. That of a flush has no operations.
pub fn ops(ops: &[Op]) -> Option<Vec<Op>> {
    let is_newer = |op: &Op| matches!(op, Op::Redis(op) if op.level() > 2);
    let older = |op: &Op| match op {
        Op::Redis(op) => op.older(unix_ms()).map(Op::Redis),
        other => Some(other.clone()),
    };
    let all = || ops.iter().map(older).collect::<Option<_>>();
    ops.iter().any(is_newer).then(|| all().unwrap_or_default())
}

/// The older form of a request, if it has another one.
pub(crate) fn request(request: &Request) -> Option<Request> {
    match *request {
        Request::Write {
            shard,
            seq,
            ref ops,
        } => self::ops(ops).map(|ops| Request::Write { shard, seq, ops }),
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
