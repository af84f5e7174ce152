//! MULTI, EXEC and WATCH: commands that take effect together, or not at all when a watched key has
//! changed.

use super::{Begun, Done, Phase, Session};
use crate::redis::info;
use crate::redis::store::{Store, Unread};
use bytes::Bytes;
use kv_client::api::{MAX_BATCH, MAX_BATCH_BYTES, Op, Outcome};
use kv_redis::parse::{self, Clock};
use kv_redis::table::Command;
use kv_redis::{Read, Reply};
use world::clock::unix_ms;

/// Keys that a connection may watch.
const MAX_WATCHED: usize = 1024;

/// A key that a transaction depends on, and its version.
pub(super) type Watched = (Bytes, Option<u64>);

/// Commands between MULTI and EXEC.
#[derive(Default)]
pub(super) struct Transaction {
    steps: Vec<Step>,
    /// One of them was refused: EXEC refuses all.
    pub(super) broken: bool,
    pub(super) bytes: usize,
}

impl Transaction {
    /// Number of commands that are queued.
    pub(super) fn commands(&self) -> usize {
        self.steps.len()
    }
}

enum Step {
    Op(kv_redis::Op),
    /// Answered without the store.
    Reply(Reply),
}

impl Session {
    /// A command between MULTI and EXEC.
    pub(super) fn enqueue(&mut self, command: &'static Command, arguments: &[Bytes]) -> Reply {
        let clock = Clock { unix_ms: unix_ms() };
        // A copy: the request's buffer is not kept.
        let copies: Vec<Bytes> = arguments
            .iter()
            .map(|a| Bytes::copy_from_slice(a))
            .collect();
        let step = match parse::op(command.name, &copies, clock) {
            Some(Ok(op)) => Ok(Step::Op(op)),
            // Redis queues them and fails them in EXEC.
            Some(Err(error)) => Ok(Step::Reply(error)),
            None => match self.answer(command, &copies[1..]) {
                Some(reply) => Ok(Step::Reply(reply)),
                None if matches!(command.name, "object" | "memory") => {
                    let about = info::about_key(command.name, &copies[1..]);
                    Ok(about.map_or_else(Step::Reply, Step::Op))
                }
                None => Err(Reply::error("Command not allowed inside a transaction")),
            },
        };
        let Some(transaction) = &mut self.transaction else {
            return Reply::error("EXEC without MULTI");
        };
        transaction.bytes += copies
            .iter()
            .map(|a| a.len() + size_of::<Bytes>())
            .sum::<usize>();
        let step = step.and_then(|step| {
            if transaction.steps.len() >= MAX_BATCH || transaction.bytes > MAX_BATCH_BYTES {
                return Err(Reply::error(format_args!(
                    "a transaction may have {MAX_BATCH} commands and {MAX_BATCH_BYTES} bytes"
                )));
            }
            Ok(step)
        });
        match step {
            Ok(step) => {
                transaction.steps.push(step);
                Reply::Simple("QUEUED".into())
            }
            Err(error) => {
                transaction.broken = true;
                error
            }
        }
    }

    pub(super) fn exec(&mut self) -> Begun {
        let watched = std::mem::take(&mut self.watched);
        let Some(transaction) = self.transaction.take() else {
            return self.now(Reply::error("EXEC without MULTI"));
        };
        if transaction.broken {
            return self.now(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".into(),
            ));
        }
        let mut ops: Vec<Op> = watched
            .into_iter()
            .map(|(key, version)| Op::Expect { key, version })
            .collect();
        let expectations = ops.len();
        let mut replies = Vec::with_capacity(transaction.steps.len());
        for step in transaction.steps {
            replies.push(match step {
                Step::Op(op) => {
                    ops.push(Op::Redis(op));
                    None
                }
                Step::Reply(reply) => Some(reply),
            });
        }
        let returns_value = ops.iter().any(|op| match op {
            Op::Redis(kv_redis::Op::Write(write)) => write.returns_value(),
            Op::Redis(kv_redis::Op::Read(_)) => true,
            _ => false,
        });
        let (store, flow) = (self.store(), self.flow.clone());
        let command = async move {
            if ops.is_empty() {
                return Reply::Array(replies.into_iter().flatten().collect());
            }
            match store.write(ops, &flow).await {
                Ok(outcomes) => transacted(replies, outcomes, expectations),
                Err(error) => error,
            }
        };
        match returns_value {
            true => self.later_with_value(command),
            false => self.later(Phase::Write, command),
        }
    }

    pub(super) fn watch(&mut self, keys: &[Bytes]) -> Begun {
        if self.transaction.is_some() {
            return self.now(Reply::error("WATCH inside MULTI is not allowed"));
        }
        if self.watched.len() + keys.len() > MAX_WATCHED {
            let text = format!("a connection may watch {MAX_WATCHED} keys");
            return self.now(Reply::error(text));
        }
        let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
        let (store, read_only) = (self.store(), self.read_only);
        let command = async move {
            let versions = Read::Versions(keys.clone());
            let found = store.read(versions, read_only, usize::MAX).await;
            let (reply, watched) = match found {
                Ok(Reply::Array(versions)) => {
                    let version = |reply| match reply {
                        Reply::Integer(version) => Some(version as u64),
                        _ => None,
                    };
                    let versions = versions.into_iter().map(version);
                    (Reply::ok(), Some(keys.into_iter().zip(versions).collect()))
                }
                Ok(other) | Err(Unread::Error(other)) => (other, None),
                Err(Unread::Long(_)) => (Reply::error("too many keys"), None),
            };
            Done {
                watched,
                counted: true,
                ..Done::reply(reply)
            }
        };
        Begun::Later(Phase::Alone, Box::pin(command))
    }
}

/// The reply to EXEC. `replies` has a place for each command; the outcomes fill the empty ones.
fn transacted(replies: Vec<Option<Reply>>, outcomes: Vec<Outcome>, expectations: usize) -> Reply {
    if outcomes.contains(&Outcome::Changed) {
        return Reply::NullArray;
    }
    let mut outcomes = outcomes.into_iter().skip(expectations).map(Store::reply);
    let missing = || Reply::error("the server gave no reply to this command");
    let replies = replies
        .into_iter()
        .map(|reply| reply.unwrap_or_else(|| outcomes.next().unwrap_or_else(missing)));
    Reply::Array(replies.collect())
}
