//! Consecutive scripts of a connection. They share an execution at a leader, or a transaction
//! batch.

use super::function::Checked;
use super::program::{Program, Step};
use super::{Caller, Request, Scripts, Task, supply};
use crate::redis::command_context::{Kind, Outcomes};
use futures_util::FutureExt;
use futures_util::future::join;
use kv_engine::{Job, are_spread};
use kv_script::Code;
use kv_wire::api::Outcome;
use std::collections::VecDeque;
use std::sync::Arc;

/// Scripts that were begun one after the other.
#[derive(Default)]
pub(in crate::redis) struct Pipeline {
    /// The first ones, which have their code.
    ready: VecDeque<(Caller, Arc<Program>)>,
    fresh: VecDeque<(Caller, Task)>,
}

impl Pipeline {
    pub(in crate::redis) fn push(&mut self, caller: Caller, script: Task) {
        self.fresh.push_back((caller, script));
    }

    pub(in crate::redis) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.fresh.is_empty()
    }
}

impl Scripts {
    /// Executes the first scripts of a pipeline, at least one, and returns their outcomes.
    pub(in crate::redis) async fn perform_some(&self, all: &mut Pipeline) -> Vec<Outcomes> {
        // All these scripts have arrived, so the calls of a function share one read of the library.
        let (mut unshared, mut checked) = (Vec::new(), Checked::new());
        while all.ready.len() + all.fresh.len() > 1
            && let Some((caller, Task::Script(request))) = all.fresh.front()
            && let Some(program) = self
                .prepare(
                    caller,
                    request,
                    all.ready.is_empty(),
                    &mut unshared,
                    &mut checked,
                )
                .await
        {
            all.ready
                .extend(all.fresh.pop_front().map(|(caller, _)| (caller, program)));
        }
        let Some((caller, _)) = all.ready.front() else {
            let (caller, script) = all.fresh.pop_front().expect("it has a script");
            return vec![self.perform(caller, vec![script]).await];
        };
        let share = async {
            if !unshared.is_empty() {
                Box::pin(self.share(caller, unshared)).await;
            }
        };
        let (done, ()) = join(self.run_some(&all.ready), share).await;
        for (caller, program) in all.ready.drain(..done.len()) {
            caller.log_denial_in(&program);
        }
        done
    }

    /// `None`: it goes alone, when those before it are done. Only the first may wait for its code.
    async fn prepare(
        &self,
        caller: &Caller,
        request: &Request,
        is_first: bool,
        unshared: &mut Vec<Arc<Code>>,
        checked: &mut Checked,
    ) -> Option<Arc<Program>> {
        if caller.port == Kind::Cluster && are_spread(&request.keys) {
            return None;
        }
        let step = self.with_code(caller, request.clone(), unshared, checked);
        let step = if is_first {
            step.await
        } else {
            step.now_or_never()?
        };
        // A failure to read the library becomes the reply, as it does for a script that goes alone.
        let program = self.program(caller, vec![step.unwrap_or_else(Step::Reply)]);
        program.find_first_key();
        Some(program)
    }

    async fn run_some(&self, ready: &VecDeque<(Caller, Arc<Program>)>) -> Vec<Outcomes> {
        let has_script = |program: &Program| matches!(program.steps[..], [Step::Script { .. }]);
        let (caller, first) = &ready[0];
        if !has_script(first) {
            return vec![self.run(caller, first).await];
        }
        let jobs = ready
            .iter()
            .map_while(|(_, program)| has_script(program).then(|| program.clone() as Arc<dyn Job>));
        let mut done = caller
            .context
            .compute_some(Vec::from_iter(jobs).into_iter())
            .await;
        // The first script may be missing a listing or a keyless reply. Then none has followed it.
        if matches!(&done[..], [Ok(outcomes)] if outcomes.iter().any(Outcome::fails)) {
            match supply(caller, first).await {
                Ok(false) => {}
                Ok(true) => done[0] = self.run(caller, first).await,
                Err(error) => done[0] = Err(error),
            }
        }
        done
    }
}
