//! Scripts, and transactions that this server computes.

use super::{ClientState, Completion, Dispatched, Phase, Script};
use crate::redis::command_context::{Outcomes, only_reply};
use crate::redis::port::Port;
use crate::redis::remote;
use crate::redis::scripts::{Caller, Inquiry, Pipeline, Task};
use kv_redis::Reply;
use kv_wire::api::Outcome;
use kv_wire::capacity::are_many;
use raft::measure::Limit;
use world::account::Use;
use world::net::BoxFuture;

fn count_limits(port: &Port, outcomes: &Outcomes) {
    if outcomes
        .iter()
        .flatten()
        .any(|one| matches!(one, Outcome::TooLarge(_)))
    {
        port.instruments.measures().hit(Limit::Script);
    }
}

impl ClientState {
    /// This connection, for tasks that are begun now.
    fn caller(&self) -> Caller {
        let (port, store) = (self.port.clone(), self.relay());
        let keys = store.apart();
        let ask = move |asked: Inquiry| -> BoxFuture<Reply> {
            let (port, store) = (port.clone(), keys.apart());
            Box::pin(async move {
                let memory = &mut store.account().charge(Use::Listings);
                remote::answer(
                    &port,
                    &store,
                    asked.database,
                    asked.remote,
                    &asked.args,
                    memory,
                )
                .await
            })
        };
        let instruments = &self.port.instruments;
        Caller {
            store,
            rights: self.rights.clone(),
            from: self.from,
            denied: Box::new(self.denials("lua")),
            port: self.port.kind,
            footprint: self.footprint.clone(),
            is_full: false,
            ask: Box::new(ask),
            monitored: instruments.monitors.any().then(|| instruments.clone()),
        }
    }

    /// Carries out tasks as one transaction.
    pub(super) fn compute(&self, tasks: Vec<Task>) -> impl Future<Output = Outcomes> + use<> {
        let (port, mut caller, is_long) = (self.port.clone(), self.caller(), are_many(tasks.len()));
        let has_scripts = tasks.iter().any(|task| matches!(task, Task::Script(_)));
        let limited = (has_scripts && caller.store.has_binding_limits()).then_some(self.database);
        let computing = async move {
            if let Some(database) = limited {
                let is_full = port.shared.fullness.is_full(&caller.store, database, 0);
                caller.is_full = Box::pin(is_full).await;
            }
            let outcomes = port.shared.scripts.perform(caller, tasks).await;
            count_limits(&port, &outcomes);
            outcomes
        };
        world::sync::apart(Box::pin(computing), move || is_long)
    }

    pub(super) fn compute_one(&self, task: Task) -> Dispatched {
        let outcomes = self.compute(vec![task]);
        self.later(Phase::Alone, async {
            outcomes.await.map_or_else(|error| error, only_reply)
        })
    }

    /// Begins a script. It goes alone if something has to happen right before or after it.
    pub(super) fn script(&self, task: Task) -> Dispatched {
        match self.port.instruments.monitors.any() || self.port.store.has_binding_limits() {
            true => self.compute_one(task),
            false => Dispatched::Script(Script(self.caller(), task).into()),
        }
    }

    /// Makes a script that was begun go alone.
    pub(super) fn alone(&self, begun: Dispatched) -> Dispatched {
        match begun {
            Dispatched::Script(script) => self.compute_one(script.1),
            other => other,
        }
    }

    /// Carries out the first scripts, at least one. Returns the others too.
    pub(in crate::redis) fn run_some(
        &self,
        mut all: Pipeline,
    ) -> BoxFuture<(Vec<Completion>, Option<Pipeline>)> {
        let port = self.port.clone();
        Box::pin(async move {
            let done = |outcomes: Outcomes| {
                count_limits(&port, &outcomes);
                Completion {
                    counted: true,
                    ..Completion::reply(outcomes.map_or_else(|error| error, only_reply))
                }
            };
            let first = port.shared.scripts.perform_some(&mut all).await;
            (
                first.into_iter().map(done).collect(),
                (!all.is_empty()).then_some(all),
            )
        })
    }
}
