//! Checks before each command that a controller can be reached, and which cluster is meant. Nothing
//! has been sent for the command yet, so a failure here certainly had no effect. After a command
//! that was not done in time, checks whether the login was the reason.

use super::args::Common;
use super::{Failure, exit};
use ctrler_client::group::NO_GROUP;
use kv_client::Client;
use std::time::Duration;
use world::clock::Retry;
use world::net::CallError;
use world::net::credentials::DENIED;

/// While all controllers refuse connections, a command waits for this part of its time (1/5): they
/// may be starting.
const GRACE: u32 = 5;
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// Time for the controllers to refuse a login, which they do slowly.
const REFUSAL: Duration = Duration::from_secs(1);

/// Fails early if no controller can answer, because nothing or something else listens at every
/// address. If an address is merely silent, the command itself has to find out. Returns whether a
/// controller has answered.
pub(super) async fn controllers(client: &Client, common: &Common) -> Result<bool, Failure> {
    let grace = common.deadline() / GRACE;
    let retry = Retry::every(PAUSE).within(grace);
    loop {
        // With only the rest of the time, the last attempt would take a refusal for silence.
        let Err(errors) = client.ctrlers().reach(grace).await else {
            let chosen = client.ctrlers().choose_cluster(grace).await;
            let hint = "expected those of one cluster in --ctrlers or KV_CTRLERS";
            chosen.map_err(|error| Failure::no(format!("{error}\n{hint}")))?;
            return Ok(true);
        };
        if let Some(denial) = errors.iter().find(|error| error.is_denial()) {
            return Err(Failure::no(denial.to_string()));
        }
        let strangers = errors.iter().all(is_refusal);
        if !strangers && !errors.iter().all(|e| is_refusal(e) || nobody_listens(e)) {
            return Ok(false);
        }
        if strangers || !retry.again().await {
            return Err(failure(&errors, strangers));
        }
    }
}

/// Turns "not done in time" into a refusal, if the controllers no longer let the user in. A client
/// repeats a login that is refused, because a server may not have heard of a new user yet.
pub(super) async fn explain(client: &Client, failure: Failure, was_admitted: bool) -> Failure {
    // On a busy machine the first login may take longer than the check before the command.
    let was_heard = was_admitted || failure.message.contains(DENIED);
    if failure.code != exit::UNAVAILABLE || !was_heard {
        return failure;
    }
    match client.ctrlers().reach(REFUSAL).await {
        Ok(()) => failure,
        Err(errors) => denied(&errors, failure),
    }
}

/// What `failure` becomes when no controller has let the user in, for these reasons.
fn denied(errors: &[CallError], failure: Failure) -> Failure {
    match errors.iter().find(|error| error.is_denial()) {
        Some(denial) => Failure::no(format!("{denial}\n{}", failure.message).trim_end()),
        // Repeated refusals come ever more slowly, so the command's own may be the last one.
        None if failure.message.contains(DENIED) => Failure::no(failure.message),
        None => failure,
    }
}

fn is_refusal(error: &CallError) -> bool {
    matches!(error, CallError::Refused { .. })
}

/// True for a refused connection. The reason is the text of the system's error.
fn nobody_listens(error: &CallError) -> bool {
    matches!(error, CallError::NotSent { reason, .. } if reason.to_lowercase().contains("connection refused"))
}

fn failure(errors: &[CallError], strangers: bool) -> Failure {
    let list: Vec<String> = errors.iter().map(CallError::to_string).collect();
    let hint = hint(&list, strangers);
    Failure {
        message: format!("no controller answers: {hint}\n  {}", list.join("\n  ")),
        code: exit::UNAVAILABLE,
    }
}

/// What to do about these errors. `strangers`: something other than a controller answers at every
/// address.
fn hint(errors: &[String], strangers: bool) -> &'static str {
    if errors.iter().any(|error| error.contains(NO_GROUP)) {
        "spares and emptied servers do not count. Start the machines that have the controllers, or \
         wait until a new cluster has formed.\nIf the controllers have moved, set --ctrlers or \
         KV_CTRLERS to their addresses"
    } else if strangers {
        "expected the controllers' addresses in --ctrlers or KV_CTRLERS"
    } else {
        "is the cluster running? `holdfast start` or `kvctl up` starts one on this machine.\nTo use \
         another one, set --ctrlers or KV_CTRLERS to the addresses of its controllers"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_tells_spares_from_wrong_addresses_and_from_a_stopped_cluster() {
        let found = |what: &str| [format!("expected a controller, found {what}")];
        assert!(hint(&found(NO_GROUP), true).starts_with("spares"));
        assert!(hint(&found("a member of group 1"), true).starts_with("expected"));
        assert!(hint(&["connection refused".into()], false).contains("`holdfast start`"));
    }

    #[test]
    fn a_refusal_counts_also_when_the_next_one_comes_too_late() {
        let code = |message: String| {
            let code = exit::UNAVAILABLE;
            denied(&[], Failure { message, code }).code
        };
        assert_eq!(code(format!("refused: {DENIED}no")), Failure::no("").code);
        assert_eq!(code("no leader".into()), exit::UNAVAILABLE);
    }
}
