//! `leases`: shows and changes the cluster's setting for leader leases.

use super::args::{LeasesCommand, clock_assumption};
use super::{Failure, Io, exit};
use crate::table::{folded, time};
use ctrler::leases::POLL_TIMEOUT;
use kv_admin::leases;
use kv_client::Client;
use serde_json::json;
use std::time::Duration;

pub(super) async fn run(
    client: &Client,
    deadline: Duration,
    command: &LeasesCommand,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let (is_on, with) = match command {
        LeasesCommand::Status(with) => {
            let is_on = leases::are_on(client.ctrlers(), deadline).await?;
            return Ok(match with.own.json {
                true => io.json(&json!({ "leases": is_on })),
                false if is_on => writeln!(io.out, "{}", text(is_on)),
                // Only `leases off` asks the servers whether they know it.
                false => writeln!(io.out, "leases are off"),
            }?);
        }
        LeasesCommand::On(with) => (true, with),
        LeasesCommand::Off(with) => (false, with),
    };
    let unconfirmed = leases::set(client.ctrlers(), is_on, deadline).await?;
    let names = unconfirmed.join(", ");
    if with.own.json {
        io.done(json!({ "leases": is_on, "unconfirmed": unconfirmed }));
    } else if is_on || unconfirmed.is_empty() {
        io.done(text(is_on));
    }
    if unconfirmed.is_empty() {
        return Ok(());
    }
    if is_on {
        io.note(format_args!(
            "warning: these servers use leases once they hear the controllers: {names}"
        ));
        return Ok(());
    }
    Err(Failure {
        message: format!(
            "the controllers have turned leases off, but these servers have not confirmed it: \
             {names}. A server that is down starts without leases, and one that hears no controller \
             turns them off after {} by its own clock",
            time(POLL_TIMEOUT)
        ),
        code: exit::UNKNOWN,
    })
}

fn text(is_on: bool) -> String {
    match is_on {
        true => format!("leases are on\n{}", folded("", &clock_assumption())),
        false => "leases are off: no read depends on a clock".to_owned(),
    }
}
