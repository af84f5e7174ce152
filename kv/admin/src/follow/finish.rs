//! Ends following: with all writes of the source, or wherever it is.

use super::link::{Info, command, elements, text};
use super::notice::{Notice, Stop, Tell};
use super::origin;
use super::source::{Finder, Mark, Master, Source, address};
use super::state::{self, End, Lane, Plan, lane_key, plan_key};
use super::verify::{present_plan, reach};
use futures_util::future::try_join_all;
use kv_client::Client;
use kv_wire::txn::Claims;
use kv_wire::txn::workspace::Workspace;
use std::time::Duration;
use world::Boxed;
use world::clock::{Retry, now, sleep, timeout};

/// The most lag with which a cut-over begins.
const MAX_LAG: Duration = Duration::from_secs(1);
/// The time that a cut-over has for the last writes.
const LAST_WRITES: Duration = Duration::from_secs(5);
/// For this long, a source whose writers are stopped must get no write.
const SILENCE: Duration = Duration::from_millis(250);
/// With these a master refuses writes. Those that `CLIENT PAUSE` holds back would be acknowledged
/// later, and lost.
const SETTINGS: [(&str, &str); 2] = [
    ("min-replicas-to-write", "9999"),
    ("min-replicas-max-lag", "10"),
];

/// Why the source gets no further writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// The user has stopped them.
    AreStopped,
    /// A setting is to be changed on all its servers.
    ToBeBlocked,
}

/// Cuts over, and returns for how long neither side could be written. `None`: an earlier call has.
///
/// # Errors
/// The cluster goes on following, and the source takes writes as before, unless the text says
/// otherwise. It can be called again.
pub fn finish<'a>(
    client: &'a Client,
    source: &'a Source,
    writers: Writers,
    tell: Tell<'a>,
) -> Boxed<'a, Result<Option<Duration>, Stop>> {
    Box::pin(async move {
        // Whoever may not end the pause is refused here, before either side has changed.
        state::pauses(client).await?;
        if let Some(Plan {
            end: Some(End::Finished),
            stamp,
            ..
        }) = state::plan(client).await?
        {
            state::pause(client, stamp, true).await?;
            return origin::check_finished(client, source).await.map(|()| None);
        }
        let (plan, mut finder) = (present_plan(client).await?, Finder::new(source));
        origin::check_followed(client, source).await?;
        let masters = finder.masters_of(&plan.slots).await?;
        finder.check_quiet(&masters).await?;
        for lane in 0..masters.len() {
            state::lane(client, lane)
                .await?
                .is_verified
                .then_some(())
                .ok_or_else(unverified)?;
        }
        drain(client, &mut finder, &masters, MAX_LAG).await?;
        // The same command must succeed again after a cut-over whose outcome was not heard.
        let recorded = origin::record(client, source, true).await;
        recorded.map_err(|stop| match stop {
            Stop::Unknown(why) => Stop::Unavailable(why),
            stop => stop,
        })?;
        let former = match writers {
            Writers::AreStopped => check_stopped(&mut finder, &masters)
                .await
                .map(|()| Vec::new())?,
            Writers::ToBeBlocked => settings(&mut finder, &masters, tell).await?,
        };
        let began = now();
        let cut_over = async {
            for (server, name, _) in &former {
                let value = SETTINGS
                    .iter()
                    .find(|setting| setting.0 == *name)
                    .map_or("", |setting| setting.1);
                finder
                    .ask(
                        server,
                        &[command(&format!("CONFIG SET {name} {value}"), [])],
                    )
                    .await?;
            }
            let marks = drain(client, &mut finder, &masters, LAST_WRITES).await?;
            // Another master may have writes that these lack.
            if finder.masters().await? != masters {
                return Err(Stop::Unavailable(
                    "the source has another master now".into(),
                ));
            }
            close(client, &plan, End::Finished, marks).await
        };
        let again = |stop| {
            Stop::Unknown(format!(
                "{stop}. Leave the writers stopped, and run this command again"
            ))
        };
        match cut_over.await {
            Ok(()) => state::pause(client, plan.stamp, true)
                .await
                .map_err(again)?,
            Err(stop @ Stop::Unknown(_)) => return Err(again(stop)),
            Err(stop) => {
                for (server, name, value) in &former {
                    if let Err(stop) = finder
                        .ask(
                            server,
                            &[command(&format!("CONFIG SET {name} {value}"), [])],
                        )
                        .await
                    {
                        tell(Notice::Warning(format!(
                            "{stop}; it may still refuse writes"
                        )));
                    }
                }
                return Err(stop);
            }
        }
        Ok(Some(began.elapsed()))
    })
}

/// Looks for a writer that was forgotten. The offset would not do: expiry raises it too.
async fn check_stopped(finder: &mut Finder<'_>, masters: &[Master]) -> Result<(), Stop> {
    let mut counts = Vec::new();
    for pause in [Duration::ZERO, SILENCE] {
        sleep(pause).await;
        for Master { address, .. } in masters {
            let reply = finder
                .ask(address, &[command("INFO persistence", [])])
                .await?
                .remove(0);
            counts.push(Info::of(&reply).number("rdb_changes_since_last_save"));
        }
    }
    match (0..masters.len()).find(|at| counts[masters.len() + at] > counts[*at]) {
        Some(at) => Err(Stop::Refused(format!(
            "somebody still writes to {}: stop all writers, or use --block-writes",
            masters[at].address
        ))),
        None => Ok(()),
    }
}

fn unverified() -> Stop {
    Stop::Refused(
        "this copy has not been found equal to the source: run `kvctl follow verify` first".into(),
    )
}

/// Waits until the cluster has all that the masters have now, and returns their marks.
async fn drain(
    client: &Client,
    finder: &mut Finder<'_>,
    masters: &[Master],
    time: Duration,
) -> Result<Vec<Mark>, Stop> {
    let mut marks = Vec::new();
    for master in masters {
        marks.push(Mark::of(&finder.replication(&master.address).await?));
    }
    let lanes = marks
        .iter()
        .enumerate()
        .map(|(lane, mark)| reach(client, lane, mark, 2 * time));
    match timeout(time, try_join_all(lanes)).await {
        Ok(reached) => reached.map(|_| marks),
        Err(_) => Err(Stop::Unavailable(format!(
            "the cluster is more than {time:?} behind the source: is `kvctl follow` running, and has it caught up?"
        ))),
    }
}

/// The replicas that a master names. A copier has no port.
fn replicas(info: &Info) -> Vec<String> {
    let replica = |line: &String| {
        let field = |name| line.split(',').find_map(|pair| pair.strip_prefix(name));
        Some(address(
            field("ip=")?,
            field("port=").filter(|port| *port != "0")?,
        ))
    };
    info.0.values().filter_map(replica).collect()
}

/// The servers and settings that are to be changed, with the values that undo it. Replicas are
/// among them, since one may take over.
async fn settings(
    finder: &mut Finder<'_>,
    masters: &[Master],
    tell: Tell<'_>,
) -> Result<Vec<(String, &'static str, String)>, Stop> {
    let mut all = Vec::new();
    for Master {
        address: master, ..
    } in masters
    {
        let replicas = replicas(&finder.replication(master).await?);
        for server in replicas.iter().chain([master]) {
            let questions = SETTINGS.map(|(name, _)| command("CONFIG GET", [name.into()]));
            let values = match finder.ask(server, &questions).await {
                Ok(replies) => Vec::from_iter(
                    replies
                        .iter()
                        .map(|reply| elements(reply).get(1).map(text).unwrap_or_default()),
                ),
                Err(stop) if server != master => {
                    tell(Notice::Warning(format!(
                        "{stop}; this replica would take writes if it became the master"
                    )));
                    continue;
                }
                Err(stop) => {
                    return Err(Stop::Refused(format!(
                        "{stop}. Stop the writers yourself, and use --writers-stopped"
                    )));
                }
            };
            // An attempt that has died may have left the first.
            let count = if values[0] == SETTINGS[0].1 {
                "0"
            } else {
                &values[0]
            };
            all.push((server.clone(), SETTINGS[0].0, count.to_owned()));
            all.extend(
                (values[1] == "0").then(|| (server.clone(), SETTINGS[1].0, values[1].clone())),
            );
        }
    }
    for (server, name, value) in &all {
        tell(Notice::Note(format!(
            "{server} will refuse writes. To undo that, send it: CONFIG SET {name} {value}"
        )));
    }
    Ok(all)
}

/// Ends a plan if its lanes have reached these marks. From then on no copier writes.
async fn close(client: &Client, plan: &Plan, end: End, marks: Vec<Mark>) -> Result<(), Stop> {
    let (ended, count) = (
        Plan {
            end: Some(end),
            ..plan.clone()
        },
        plan.slots.len(),
    );
    let close = move |keys: &mut Workspace<'static>| {
        match state::get::<Plan>(keys, &plan_key())? {
            Some(found) if found == ended => return Ok(()),
            Some(found) if found.stamp == ended.stamp && found.end.is_none() => {}
            _ => return Err(Stop::Lost),
        }
        for (lane, mark) in marks.iter().enumerate() {
            let record: Lane = state::get(keys, &lane_key(lane))?.ok_or(Stop::Lost)?;
            (record.is_verified && record.has_reached(mark))
                .then_some(())
                .ok_or_else(unverified)?;
        }
        (0..count).try_for_each(|lane| state::delete_lane(keys, lane))?;
        state::put(keys, &plan_key(), &ended)
    };
    let (retry, mut doubt) = (
        Retry::every(Duration::from_millis(100)).within(client.timeout()),
        None,
    );
    loop {
        match state::transact(
            client,
            Claims::new(),
            state::all_keys(count),
            false,
            close.clone(),
        )
        .await
        {
            Err(stop) if stop.may_pass() => {
                let stop = doubt.take().unwrap_or(stop);
                if !retry.again().await {
                    return Err(stop);
                }
                doubt = Some(stop).filter(|stop| matches!(stop, Stop::Unknown(_)));
            }
            result => return result,
        }
    }
}

/// Stops following without the source. The keys stay as they are, and expire again. Returns whether
/// the cluster has followed until now.
///
/// # Errors
/// It can be called again.
pub fn cancel(client: &Client) -> Boxed<'_, Result<bool, Stop>> {
    Box::pin(async move {
        let pauses = state::pauses(client).await?;
        let (mut stamp, plan) = (
            pauses.iter().map(|pause| pause.stamp).max().unwrap_or(0),
            state::plan(client).await?,
        );
        let open = plan.filter(|plan| plan.end.is_none());
        if let Some(plan) = &open {
            close(client, plan, End::Cancelled, Vec::new()).await?;
            stamp = stamp.max(plan.stamp);
        }
        if stamp > 0 {
            state::pause(client, stamp, true).await?;
        }
        Ok(open.is_some() || pauses.iter().any(|pause| pause.lasts()))
    })
}
