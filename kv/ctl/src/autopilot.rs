//! `autopilot`, `drain` and `group add`: orders for the autopilot, and waiting for them.

pub(crate) mod text;

use super::args::autopilot::{AddGroups, AutopilotCommand, Drain, Tune};
use super::{Failure, Io};
use ctrler::autopilot::{self, Mode, Order, Overview, Tuning};
use ctrler_client::ClientError;
use ctrler_client::config::GroupId;
use kv_admin::overview::{autopilot_json, entry_json};
use kv_client::Client;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use world::clock::sleep;

/// Pause between two polls.
const POLL: Duration = Duration::from_millis(500);
/// Entries of the log that an overview shows.
pub(crate) const RECENT: u32 = 5;

async fn look(client: &Client, entries: u32) -> Result<Overview, ClientError> {
    autopilot::overview_with_zone(client.ctrlers(), entries, client.timeout()).await
}

async fn give(client: &Client, order: Order) -> Result<(), Failure> {
    Ok(autopilot::order(client.ctrlers(), order, client.timeout()).await?)
}

pub(super) async fn run(
    client: &Client,
    command: &AutopilotCommand,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let tune = |mode, args: &Tune| {
        Order::Tune(Tuning {
            mode,
            replace_after: args.replace_after,
            grows: args.grow,
            keeps: args.keep_spares.map(|kept| kept.0),
            if_unset: args.if_unset,
        })
    };
    let (order, json) = match command {
        AutopilotCommand::Status(with) => {
            let overview = look(client, RECENT).await?;
            return Ok(match with.own.json {
                true => io.json(&autopilot_json(&overview)),
                false => text::print(&overview, io),
            }?);
        }
        AutopilotCommand::Log(with) => {
            let log = look(client, with.own.limit).await?.log;
            return Ok(match with.own.json.json {
                true => io.json(&log.iter().map(entry_json).collect()),
                false => log
                    .iter()
                    .try_for_each(|it| writeln!(io.out, "{}", text::entry(it))),
            }?);
        }
        AutopilotCommand::On(with) => (tune(Mode::On, &with.own), with.own.json.json),
        AutopilotCommand::Dry(with) => (tune(Mode::Dry, &with.own), with.own.json.json),
        AutopilotCommand::Off(with) => (Order::Tune(Tuning::default()), with.own.json),
        AutopilotCommand::Prefer(with) => {
            (Order::PreferZone(with.own.zone.clone()), with.own.json.json)
        }
        AutopilotCommand::Confirm(with) => (Order::Confirm, with.own.json),
    };
    let names_zone = matches!(order, Order::PreferZone(Some(_)));
    give(client, order).await?;
    // The order is carried out, whatever becomes of this.
    match (look(client, 0).await, json) {
        (Ok(overview), true) => io.done(format_args!("{:#}", autopilot_json(&overview))),
        (Ok(overview), false) => {
            io.done(text::headline(&overview));
            text::orders(&overview)
                .iter()
                .for_each(|line| io.note(line));
            if names_zone && overview.settings.mode == Mode::On {
                io.note(text::LEADERS_PACE);
            }
        }
        (Err(error), _) => io.note(format_args!("done; the result cannot be read: {error}")),
    }
    Ok(())
}

/// Waits until `left` says that nothing is. Meanwhile it prints that, and what the autopilot does
/// for the groups that it `concerns`. False: it is a dry run, in which nothing will happen.
async fn wait(
    client: &Client,
    io: &mut Io<'_>,
    left: impl Fn(&Overview) -> Result<Option<String>, Failure>,
    concerns: impl Fn(&Overview, GroupId) -> bool,
) -> Result<bool, Failure> {
    let mut said = BTreeSet::new();
    loop {
        let lines = match look(client, 0).await {
            Ok(overview) => match (left(&overview)?, overview.settings.mode) {
                (None, _) => return Ok(true),
                (Some(_), Mode::Off) => return Err(Failure::no("the autopilot was turned off")),
                (Some(_), Mode::Dry) => {
                    io.note(
                        "this is a dry run: `kvctl autopilot log` says what would be done. The order \
                         stays, and `kvctl autopilot on` carries it out; --undo takes it back",
                    );
                    return Ok(false);
                }
                (Some(left), Mode::On) => {
                    let doings = text::doings(&overview, |group| concerns(&overview, group));
                    [vec![left], doings].concat()
                }
            },
            Err(ClientError::Unavailable(why)) => {
                vec![format!("waiting for the controllers: {why}")]
            }
            Err(error) => return Err(error.into()),
        };
        lines
            .iter()
            .filter(|line| !said.contains(*line))
            .for_each(|line| io.note(line));
        said = BTreeSet::from_iter(lines);
        sleep(POLL).await;
    }
}

pub(super) async fn drain(client: &Client, args: &Drain, io: &mut Io<'_>) -> Result<(), Failure> {
    let machine = &args.machine;
    let order = match args.undo {
        true => Order::Undrain(machine.clone()),
        false => Order::Drain(machine.clone(), args.time),
    };
    give(client, order).await?;
    let left = |overview: &Overview| {
        let own = overview.drains.iter().find(|of| of.machine == *machine);
        let own = own.ok_or_else(|| Failure::no("the drain has ended before it was complete"))?;
        Ok(match own.groups.as_deref() {
            None => Some("waiting for the autopilot's next look".to_owned()),
            Some([]) => None,
            Some(groups) => Some(format!("still there: {}", text::groups(groups))),
        })
    };
    let concerns = |overview: &Overview, group| {
        let own = overview.drains.iter().filter(|of| of.machine == *machine);
        own.flat_map(|of| &of.groups)
            .any(|all| all.contains(&group))
    };
    let is_done = args.undo || !args.wait.no_wait && wait(client, io, left, concerns).await?;
    let machine = machine.escape_debug();
    io.done(match (is_done, args.time) {
        _ if args.wait.json.json => json!({ "machine": args.machine, "done": is_done }).to_string(),
        _ if args.undo => format!("{machine} is not drained any more"),
        (false, _) => format!("{machine} is not drained yet; see `kvctl autopilot status`"),
        (true, Some(_)) => format!("{machine} has no leader: its servers can be restarted"),
        (true, None) => format!("{machine} has no member: its servers can be stopped"),
    });
    Ok(())
}

pub(super) async fn add_groups(
    client: &Client,
    args: &AddGroups,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let groups = async || {
        let config = client.ctrlers().query(None, client.timeout()).await?;
        Ok::<_, Failure>(BTreeSet::from_iter(config.groups.into_keys()))
    };
    let before = groups().await?;
    let order = match args.undo {
        true => Order::NoGroups,
        false => Order::AddGroups(args.count),
    };
    give(client, order).await?;
    if !args.undo && !args.wait.no_wait {
        io.note(
            "the order stays if this command is interrupted; `kvctl group add --undo` cancels the \
             groups that are not begun",
        );
    }
    let left = |overview: &Overview| {
        Ok(match (overview.forming, overview.wanted_groups) {
            (Some(group), _) => Some(format!("forming group {group}")),
            (None, 0) => None,
            (None, _) => Some("waiting for the next group to begin".to_owned()),
        })
    };
    let has_waited =
        !args.undo && !args.wait.no_wait && wait(client, io, left, |_, _| true).await?;
    let new = match has_waited {
        true => Vec::from_iter(&groups().await? - &before),
        false => Vec::new(),
    };
    if has_waited && new.len() < args.count as usize {
        return Err(Failure::no(format!(
            "only {} of {} groups have joined: see `kvctl autopilot log`",
            new.len(),
            args.count
        )));
    }
    io.done(match has_waited {
        _ if args.wait.json.json => json!({ "joined": new }).to_string(),
        _ if args.undo => "no further group is asked for".to_owned(),
        true => format!("joined: {}; {}", text::groups(&new), text::PACE),
        false => "asked for; see `kvctl autopilot status`".to_owned(),
    });
    Ok(())
}
