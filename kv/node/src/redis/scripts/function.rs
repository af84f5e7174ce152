//! `FCALL` checks its library beside its run.
//!
//! The group's leader runs the code that the function had at its last call. That changes nothing.
//! Meanwhile this server reads the library. It commits the effects, or returns the outcome, only if
//! the function is still the same.

use super::cache::Callable;
use super::program::Program;
use super::{Caller, Request, Scripts};
use crate::redis::command_context::Outcomes;
use bytes::Bytes;
use kv_engine::route::RetryReason;
use kv_engine::{Burst, BurstResult, JoinResult, SentBurst};
use kv_redis::Reply;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;

/// The functions that were read from the library, by name, for commands that had all arrived
/// before. `None`: there is no such function.
pub(super) type Checked = BTreeMap<String, Option<Callable>>;

/// How the attempt beside the check has ended.
pub(super) enum Attempt {
    /// The call is over.
    Done(Outcomes),
    /// The call has had no effect. It has a reason if the leader has tried the right code.
    Retry(Option<RetryReason>),
}

impl Scripts {
    /// The function of a request. The library is read once for each name.
    pub(super) async fn check_function(
        &self,
        caller: &Caller,
        request: &Request,
        checked: &mut Checked,
    ) -> Result<Option<Callable>, Reply> {
        let name = request.lower_name();
        if let Some(found) = checked.get(&name) {
            return Ok(found.clone());
        }
        let found = self.cache.function(&caller.context, &name).await?;
        checked.insert(name, found.clone());
        Ok(found)
    }

    /// Calls a function at its group's leader, if this server has called it before.
    pub(super) async fn call_beside_check(
        &self,
        caller: &Caller,
        request: &Request,
        checked: &mut Checked,
    ) -> Attempt {
        let Some(guess) = self.cache.last_function(&request.lower_name()) else {
            return Attempt::Retry(None);
        };
        let Some((program, mut sent)) = self.send_to_leader(caller, request, &guess) else {
            return Attempt::Retry(None);
        };
        let is_guess = |found: &Callable| {
            found.writes == guess.writes && found.library.digest == guess.library.digest
        };
        match self.check_function(caller, request, checked).await {
            Ok(Some(found)) if is_guess(&found) => {}
            Ok(_) => {
                world::mark!("script: a function has changed, and its run is discarded");
                return Attempt::Retry(None);
            }
            Err(error) => return Attempt::Done(Err(error)),
        }
        world::mark!("script: a function has run beside the check of its library");
        // Only this poll commits the effects.
        let context = &caller.context;
        let mut results = poll_fn(|cx| context.engine().poll_burst(&mut sent, cx)).await;
        match results.next() {
            Some(BurstResult::Written(outcomes)) => {
                caller.log_denial_in(&program);
                Attempt::Done(Ok(outcomes))
            }
            Some(BurstResult::Failed(failure)) => Attempt::Done(Err(context.refusal(failure))),
            Some(BurstResult::Retry(reason)) => Attempt::Retry(Some(reason)),
            Some(BurstResult::Reply(_) | BurstResult::Long(_)) | None => Attempt::Retry(None),
        }
    }

    /// Sends a call as a burst of its own. `None`: it needs another route, or is refused.
    fn send_to_leader(
        &self,
        caller: &Caller,
        request: &Request,
        function: &Callable,
    ) -> Option<(Arc<Program>, SentBurst)> {
        let request = request.clone().authorize(&caller.rights).ok()?;
        let (code, seed) = (function.library.clone(), world::random::random_u64());
        let step = request.into_step(Some(function.writes), code, seed).ok()?;
        let program = self.program(caller, vec![step]);
        program.find_first_key();
        let keys: Vec<Bytes> = program.keys().collect();
        let (engine, mut burst) = (caller.context.engine(), Burst::default());
        (engine.join_script(&mut burst, &*program, &keys) == JoinResult::Yes).then_some(())?;
        Some((program, engine.send(burst)?))
    }
}
