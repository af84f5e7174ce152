//! Requests and their answers in a few words.

use super::log::Log;
use crate::campaign::span::{Kind, Span, key_name};
use crate::history::short;
use bytes::Bytes;
use kv_client::Op;
use kv_client::api::{Request, Response};
use kv_engine::answer::Answer;
use kv_redis::database;
use kv_wire::activity::Activity;
use kv_wire::lock_queue::NumberedQueueRequest;
use kv_wire::step::{BatchCommit, LockOwner, Step, StepReply};
use kv_wire::txn::{Call, Notice};
use std::any::Any;
use std::fmt::{Debug, Write};
use world::observe::Outcome;

/// Keys as clients call them, without their database.
pub(super) fn names<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Vec<String> {
    let name = |key: &Bytes| key_name(database::split(key).1);
    keys.into_iter().map(name).collect()
}

/// A priority, which is a time of day, as a time of the run. It keeps the order of priorities.
pub(super) fn priority(log: &Log, time: u64) -> u64 {
    let unix = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    time.saturating_sub((unix.as_micros() as u64).saturating_sub(log.now))
}

/// The name of the variant of an enum.
fn variant(value: &impl Debug) -> String {
    struct Name(String);
    impl Write for Name {
        fn write_str(&mut self, text: &str) -> std::fmt::Result {
            let is_name = text.chars().all(char::is_alphanumeric);
            self.0.extend(is_name.then_some(text));
            is_name.then_some(()).ok_or(std::fmt::Error)
        }
    }
    let mut name = Name(String::new());
    let _end_of_the_name = write!(name, "{value:?}");
    name.0
}

pub(super) fn notice(notice: &Notice) -> String {
    variant(notice)
}

pub(super) fn activity(log: &Log, activity: &Activity) -> Span {
    let call = |server: &str, request| {
        let mut span = log.here(Kind::Call, String::new());
        span.server = log.server(server);
        fill(&mut span, request);
        span
    };
    match activity {
        Activity::Method(name, keys) => {
            let keys = names(keys);
            let text = format!("{name}({})", keys[..keys.len().min(4)].join(", "));
            Span {
                keys,
                ..log.here(Kind::Command, text)
            }
        }
        Activity::Write(ops) => Span {
            keys: names(ops.iter().flat_map(Op::key_list)),
            ..log.here(Kind::Command, format!("batch({})", short(ops)))
        },
        Activity::Call(server, request) => call(server, request),
        Activity::LateCall(server, request) => {
            let mut span = call(server, request);
            span.text.insert_str(0, "a late copy of ");
            span
        }
        Activity::Coordinator(ticket, keys) => Span {
            owner: Some(ticket.name),
            priority: Some(priority(log, ticket.time)),
            keys: names(keys),
            ..log.here(Kind::Coordinator, String::new())
        },
    }
}

/// Gives the span of a call its text, its keys and its transaction.
fn fill(span: &mut Span, request: &Request) {
    span.text = variant(request);
    match request {
        Request::Get { key, .. } => span.keys = names([key]),
        Request::Read { reads, .. } => {
            span.keys = names(reads.iter().flat_map(kv_redis::Read::key_list));
        }
        Request::Write { shard, ops, .. } => {
            span.keys = names(ops.iter().flat_map(Op::key_list));
            if ops.iter().any(Op::is_flush) {
                span.text = format!("Flush in shard {shard}");
            }
        }
        Request::Step { shard, step, .. } => {
            span.text = format!("{} in shard {shard}", variant(step));
            span.owner = owner(step);
            let claimed = step.claims().flat_map(|claim| claim.keys.keys());
            let changed = step.parts().flat_map(|part| part.subjects());
            let written = step.ops().flat_map(Op::key_list);
            span.keys = names(claimed.chain(changed).chain(written));
        }
        Request::Txn { shard, call } => fill_call(span, *shard, call),
        _ => {}
    }
}

fn owner(step: &Step) -> Option<u64> {
    match step {
        Step::Begin(secret, _) | Step::LockAll(LockOwner::Begin(secret), _) => Some(*secret),
        Step::Lock(id, _)
        | Step::Commit(id, _)
        | Step::Widen(id, _)
        | Step::LockMore(id, _)
        | Step::LockAll(LockOwner::Lock(id) | LockOwner::Widen(id), _)
        | Step::CommitAll { id, .. }
        | Step::Stage { id, .. }
        | Step::CommitBatch(_, BatchCommit::Commit { id, .. }) => Some(id.secret),
        _ => None,
    }
}

fn fill_call(span: &mut Span, shard: u32, call: &Call) {
    span.text = variant(call);
    match call {
        Call::ReadKeys { holder, claim, .. } => {
            span.owner = holder.map(|id| id.secret);
            span.keys = names(claim.keys.keys());
        }
        Call::Wait {
            keys,
            ticket,
            locks,
        } => (span.owner, span.keys) = (locks.then_some(*ticket), names(keys)),
        Call::Queue(queue) | Call::NumberedQueue(NumberedQueueRequest { queue, .. }) => {
            span.text = "Queue".into();
            (span.owner, span.keys) = (Some(queue.ticket.name), names(&queue.keys));
            if queue.keys.is_empty() {
                span.text = "Queue, to leave".into();
            }
        }
        Call::Ask(id) => span.owner = Some(id.secret),
        Call::Tell(id, what) => {
            span.owner = Some(id.secret);
            span.text = format!("Tell {} in shard {shard}", notice(what));
        }
        Call::TellAll(notices) => {
            if let Some((_, id, what)) = notices.first() {
                span.owner = Some(id.secret);
                span.text = format!("Tell {} ({} notices)", notice(what), notices.len());
            }
        }
        Call::Pages(fetch) | Call::Blocks(fetch) => span.keys = names([&fetch.key]),
        Call::Await(key, _) => span.keys = names([key]),
        Call::Jobs(jobs) | Call::AgedJobs(jobs, ..) => {
            span.text = format!("Jobs ({}) for shard {shard}", jobs.jobs.len())
        }
        _ => {}
    }
}

pub(super) fn outcome(outcome: &dyn Outcome) -> String {
    let any: &dyn Any = outcome;
    if let Some(text) = any.downcast_ref::<&str>() {
        return (*text).into();
    } else if let Some(text) = any.downcast_ref::<String>() {
        return text.clone();
    }
    match any.downcast_ref::<Result<Response, Answer>>() {
        Some(Ok(response)) => answer(response),
        Some(Err(Answer::RouteError(error))) => error.to_string(),
        _ => short(&outcome),
    }
}

fn answer(response: &Response) -> String {
    match response {
        Response::StepReply(
            StepReply::QueueStatus(own) | StepReply::NumberedQueueStatus(own, _),
        ) if own.is_turn => "its turn".into(),
        Response::StepReply(StepReply::QueueStatus(_) | StepReply::NumberedQueueStatus(..)) => {
            "not its turn".into()
        }
        Response::StepReply(StepReply::Ran(_, Some(obstacle))) => format!("Stopped({obstacle:?})"),
        Response::StepReply(StepReply::Report(report)) => {
            let fates = report.outcomes.iter().take(8).map(variant);
            Vec::from_iter(fates).join(", ")
        }
        Response::StepReply(
            refusal @ (StepReply::Stopped(_) | StepReply::Full(_) | StepReply::Invalid(_)),
        ) => short(refusal),
        Response::StepReply(other) => variant(other),
        Response::WrongGroup { .. }
        | Response::Refused(_)
        | Response::Invalid(_)
        | Response::Malformed(_)
        | Response::Full(_) => short(response),
        other => variant(other),
    }
}
