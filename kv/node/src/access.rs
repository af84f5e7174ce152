//! The rights that an operation on keys needs. The server's own port and both Redis ports ask here.
//! A right on a key holds in all databases.

use crate::redis::acl;
use bytes::Bytes;
use ctrler::access::Rights;
use ctrler_client::users::Right;
use kv_redis::database::name;
use kv_redis::{KeyList, Read, Words};
use kv_wire::api::Op;
use kv_wire::feed::{self, Topic};
use kv_wire::lock_queue::NumberedQueueRequest;
use kv_wire::question::Question;
use kv_wire::step::Step;
use kv_wire::txn::effects::Effects;
use kv_wire::txn::{Call, Fetch, Notice, Part};

/// Checks an operation of a write, on the server's own port.
pub(crate) fn check(rights: &Rights, op: &Op) -> Result<(), String> {
    if !matches!(op, Op::Expect { .. } | Op::Redis(kv_redis::Op::Read(_))) {
        acl::check_native(rights, "write", op.is_flush())?;
    }
    match op {
        Op::Redis(op) if op.message().is_some() && rights.rules().is_some() => {
            rights.check(Right::Admin, b"")
        }
        Op::Redis(op) => check_granted(rights, op),
        Op::Expect { key, .. } => rights.check(Right::Read, name(key)),
        op => check_keys(rights, Right::Write, op.key_list()),
    }
}

/// Checks a step. Whoever may read a key may lock it: reads of hot keys need that.
pub(crate) fn check_step(rights: &Rights, step: &Step) -> Result<(), String> {
    let read = |key: &Bytes| rights.check(Right::Read, name(key));
    let claimed = step.claims().flat_map(|claim| claim.keys.keys());
    claimed
        .chain(step.effects().flat_map(Effects::keys))
        .try_for_each(read)?;
    // Its receipts name the sessions of others.
    if let Step::CommitBatch(..) = step {
        check_all(rights)?;
    }
    let mut changed = step.parts().flat_map(Part::subjects).peekable();
    if changed.peek().is_some() {
        acl::check_native(rights, "write", false)?;
    }
    changed.try_for_each(|key| rights.check(Right::Write, name(key)))?;
    if let Step::Flush(_, database) = step {
        check(rights, &Op::flush(*database))?;
    }
    step.ops().try_for_each(|op| check(rights, op))
}

/// Checks a request about a transaction. Only its coordinator and the servers know its name.
pub(crate) fn check_call(rights: &Rights, call: &Call) -> Result<(), String> {
    match call {
        Call::ReadKeys { claim, .. } => {
            check_keys(rights, Right::Read, claim.keys.keys().collect())
        }
        Call::Queue(queue) | Call::NumberedQueue(NumberedQueueRequest { queue, .. }) => {
            match queue.keys.is_empty() {
                true => Ok(()),
                false => check_keys(rights, Right::Read, queue.keys.iter().collect()),
            }
        }
        Call::Wait { keys, .. } => check_keys(rights, Right::Read, keys.iter().collect()),
        Call::Pages(Fetch { key, .. }) | Call::Blocks(Fetch { key, .. }) | Call::Await(key, _) => {
            rights.check(Right::Read, name(key))
        }
        Call::Ask(_) | Call::AwaitTime(_) => Ok(()),
        Call::Tell(_, notice) => check_notice(rights, notice),
        Call::TellAll(all) => all
            .iter()
            .try_for_each(|(.., one)| check_notice(rights, one)),
        Call::Questions(questions) => questions.questions.iter().try_for_each(|one| match one {
            Question::ReadKeys(_, claim, _) => {
                check_keys(rights, Right::Read, claim.keys.keys().collect())
            }
            // Servers send the others, and the next calls, for their connections.
            _ => check_all(rights),
        }),
        Call::Jobs(_) | Call::AgedJobs(..) | Call::Search(_) => check_all(rights),
        Call::Interest(_) | Call::Poll(_) => rights.check(Right::Write, b""),
    }
}

/// For a request that may do anything with any key.
fn check_all(rights: &Rights) -> Result<(), String> {
    rights.check(Right::Write, b"")?;
    acl::check_native(rights, "write", true)
}

fn check_notice(rights: &Rights, notice: &Notice) -> Result<(), String> {
    match notice {
        Notice::Finish(_) | Notice::Forget => rights
            .check(Right::Write, b"")
            .and_then(|()| acl::check_native(rights, "write", false)),
        Notice::Renew | Notice::Abort | Notice::Release => Ok(()),
        Notice::Proceed | Notice::Prolong => Ok(()),
    }
}

/// Checks a request about feeds. Those about channels come from servers.
pub(crate) fn check_feed(rights: &Rights, call: &feed::Call) -> Result<(), String> {
    use feed::Call::{Follow, Join, Pull};
    match call {
        Join(topic @ (Topic::Key(key) | Topic::Prefix(key)))
        | Follow(topic @ (Topic::Key(key) | Topic::Prefix(key)), _)
        | Pull(topic @ (Topic::Key(key) | Topic::Prefix(key))) => {
            acl::check_native(rights, "read", false)?;
            // A pattern that matches a prefix need not match the keys that begin with it.
            let is_partial = matches!(topic, Topic::Prefix(_))
                && rights.user().is_some_and(|(_, user)| {
                    user.rules().is_some_and(|rules| {
                        !rules.own().has_prefix(key) && !user.is_granted(Right::Read, key)
                    })
                });
            rights.check(Right::Read, if is_partial { b"" } else { key })
        }
        _ => rights.check(Right::Admin, b""),
    }
}

/// Checks a command on a Redis port. A user's rules have [judged](acl::check) the keys that it
/// names.
pub(crate) fn check_redis(rights: &Rights, op: &kv_redis::Op) -> Result<(), String> {
    match rights.rules() {
        Some(_) => Ok(()),
        None => check_granted(rights, op),
    }
}

/// Checks that the user may read the keys that `WATCH` or a script names. A user with ACL rules
/// passes, because those have [judged](acl::check) the keys already.
pub(crate) fn check_named(rights: &Rights, keys: &[Bytes]) -> Result<(), String> {
    match rights.rules() {
        Some(_) => Ok(()),
        None => keys
            .iter()
            .try_for_each(|key| rights.check(Right::Read, key)),
    }
}

/// A command that writes needs that right on all its keys.
fn check_granted(rights: &Rights, op: &kv_redis::Op) -> Result<(), String> {
    match op {
        // Without making a list of its keys.
        _ if rights.may(Right::Write, b"") => Ok(()),
        _ if op.words().is_some_and(Words::roams) && !rights.may(Right::Read, b"") => {
            rights.check(Right::Read, b"")
        }
        kv_redis::Op::Read(read) => check_read(rights, read),
        op => match op.message() {
            Some(message) => rights.check(Right::Write, name(&message.name())),
            None => check_keys(rights, Right::Write, op.key_list()),
        },
    }
}

/// Checks a read. Everybody may know how many keys there are.
pub(crate) fn check_read(rights: &Rights, read: &Read) -> Result<(), String> {
    match read {
        Read::Sizes => Ok(()),
        read => check_keys(rights, Right::Read, read.key_list()),
    }
}

/// An operation that names no key, such as a flush, is about all of them.
fn check_keys(rights: &Rights, right: Right, keys: KeyList<'_>) -> Result<(), String> {
    match keys.is_empty() {
        true => rights.check(right, b""),
        false => keys
            .iter()
            .try_for_each(|key| rights.check(right, name(key))),
    }
}
