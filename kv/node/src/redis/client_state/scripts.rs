//! Dispatches scripts, and the transactions that cannot be sent as one plain write, to the [script
//! runner](crate::redis::scripts). That calls them [`Task`]s, and learns the connection's rights
//! and context from a [`Caller`].

use super::{ClientState, Completion, Dispatched, Phase, Script};
use crate::redis::command_context::{Outcomes, only_reply};
use crate::redis::port::Port;
use crate::redis::remote;
use crate::redis::scripts::{Caller, KeylessCommand, Pipeline, Task};
use kv_redis::Reply;
use kv_wire::api::Outcome;
use kv_wire::capacity::are_many;
use raft::measure::Limit;
use world::account::Use;
use world::net::BoxFuture;

/// Counts in the metrics if an outcome shows that a limit was exceeded.
pub(super) fn count_limits(port: &Port, outcomes: &[Outcome]) {
    if outcomes
        .iter()
        .any(|outcome| matches!(outcome, Outcome::TooLarge(_)))
    {
        port.instruments.measures().hit(Limit::Script);
    }
}

impl ClientState {
    /// What the script runner needs of this connection, for tasks that begin now.
    pub(super) fn caller(&self) -> Caller {
        let (port, context) = (self.port.clone(), self.relay_context());
        // A keyless command within a task has a timeout of its own.
        let base = context.detached();
        let ask = move |inquiry: KeylessCommand| -> BoxFuture<Reply> {
            let (port, context) = (port.clone(), base.detached());
            Box::pin(async move {
                let memory = &mut context.account().charge(Use::Listings);
                remote::answer(
                    &port,
                    &context,
                    inquiry.database,
                    inquiry.remote,
                    &inquiry.args,
                    memory,
                )
                .await
            })
        };
        let instruments = &self.port.instruments;
        Caller {
            context,
            rights: self.rights.clone(),
            from: self.from,
            denied: Box::new(self.denials("lua")),
            port: self.port.kind,
            footprint: self.footprint.clone(),
            is_full: false,
            execute_keyless: Box::new(ask),
            monitored: instruments.monitors.any().then(|| instruments.clone()),
        }
    }

    /// Executes tasks as one transaction. If they are many, it is polled on the blocking pool.
    pub(super) fn compute(&self, tasks: Vec<Task>) -> impl Future<Output = Outcomes> + use<> {
        let (port, mut caller, is_long) = (self.port.clone(), self.caller(), are_many(tasks.len()));
        let has_scripts = tasks.iter().any(|task| matches!(task, Task::Script(_)));
        let limited = (has_scripts && caller.context.has_binding_limits()).then_some(self.database);
        let computing = async move {
            if let Some(database) = limited {
                // What a script adds is not known, so this asks with 0 further bytes.
                let is_full = port.shared.fullness.is_full(&caller.context, database, 0);
                caller.is_full = Box::pin(is_full).await;
            }
            let outcomes = port.shared.scripts.perform(caller, tasks).await;
            count_limits(&port, outcomes.as_deref().unwrap_or_default());
            outcomes
        };
        world::sync::apart(Box::pin(computing), move || is_long)
    }

    /// Dispatches a task as a transaction, with no other command beside it.
    pub(super) fn compute_one(&self, task: Task) -> Dispatched {
        let outcomes = self.compute(vec![task]);
        self.later(Phase::Alone, async {
            outcomes.await.map_or_else(|error| error, only_reply)
        })
    }

    /// Dispatches a script. It may be executed together with consecutive scripts, unless a monitor
    /// or a `maxmemory` limit needs something done right before or after it.
    pub(super) fn script(&self, task: Task) -> Dispatched {
        match self.port.instruments.monitors.any() || self.port.context.has_binding_limits() {
            true => self.compute_one(task),
            false => Dispatched::Script(Script(self.caller(), task).into()),
        }
    }

    /// Turns a dispatched script into a future that runs with no other command beside it. Other
    /// commands are unchanged.
    pub(super) fn alone(&self, dispatched: Dispatched) -> Dispatched {
        match dispatched {
            Dispatched::Script(script) => self.compute_one(script.1),
            other => other,
        }
    }

    /// Executes the first scripts of a pipeline, at least one. Returns their completions, and the
    /// rest of the pipeline if any is left.
    pub(in crate::redis) fn run_some(
        &self,
        mut pipeline: Pipeline,
    ) -> BoxFuture<(Vec<Completion>, Option<Pipeline>)> {
        let port = self.port.clone();
        Box::pin(async move {
            let complete = |outcomes: Outcomes| {
                count_limits(&port, outcomes.as_deref().unwrap_or_default());
                Completion {
                    counted: true,
                    ..Completion::reply(outcomes.map_or_else(|error| error, only_reply))
                }
            };
            let first = port.shared.scripts.perform_some(&mut pipeline).await;
            (
                first.into_iter().map(complete).collect(),
                (!pipeline.is_empty()).then_some(pipeline),
            )
        })
    }
}
