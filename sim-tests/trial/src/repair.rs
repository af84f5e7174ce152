//! Measures how long the autopilot takes to replace a member, and then a controller.

use super::fleet::Fleet;
use ctrler::autopilot::{Mode, Order, Tuning, order};
use kv_admin::survey::{Group, Survey};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use world::clock::{now, sleep};

const REPLACE_AFTER: Duration = Duration::from_secs(10);
/// Time for anything that is awaited.
const PATIENCE: Duration = Duration::from_secs(180);
const WRITERS: usize = 8;
/// Bytes of a value.
const VALUE: usize = 1 << 10;

/// Returns the first survey that passes a test, and the time until then.
async fn until(fleet: &Fleet, passes: impl Fn(&Survey) -> bool) -> Result<(Survey, f64), String> {
    let since = now();
    loop {
        let survey = fleet.survey().await;
        if passes(&survey) {
            return Ok((survey, since.elapsed().as_secs_f64()));
        } else if since.elapsed() > PATIENCE {
            return Err(format!("not within {PATIENCE:?}: {:#?}", survey.autopilot));
        }
        sleep(Duration::from_millis(250)).await;
    }
}

fn is_whole(group: &Group) -> bool {
    group.leader().is_some() && group.servers.len() == 3 && group.servers.iter().all(|s| s.votes())
}

/// Fills each of two groups with about `mib` of values. Then kills the leader of one for good, and
/// then a controller: the one that `leads`, or another.
pub async fn run(mib: usize, leads: bool) -> Result<(), String> {
    let mut fleet = Fleet::start(None, 1).await?;
    let client = fleet.client();
    let tuning = Tuning {
        mode: Mode::On,
        replace_after: Some(REPLACE_AFTER),
        ..Tuning::default()
    };
    let given = order(client.ctrlers(), Order::Tune(tuning), PATIENCE);
    given.await.map_err(|error| error.to_string())?;
    let fill = |part: usize| {
        let client = client.clone();
        tokio::spawn(async move {
            for number in (part..2 * (mib << 20) / VALUE).step_by(256) {
                let value = (0..VALUE / 8).flat_map(|_| world::random::random_u64().to_le_bytes());
                let (key, value) = (format!("key-{number}"), Vec::from_iter(value));
                client
                    .put(key.as_bytes(), &value)
                    .await
                    .map_err(|e| e.to_string())?;
            }
            Ok::<_, String>(())
        })
    };
    for filled in Vec::from_iter((0..256).map(fill)) {
        filled.await.map_err(|error| error.to_string())??;
    }
    let counts = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    for writer in 0..WRITERS {
        let (client, counts) = (client.with_timeout(Duration::from_secs(4)), counts.clone());
        tokio::spawn(async move {
            loop {
                let put = client
                    .put(format!("writer-{writer}").as_bytes(), b"x")
                    .await;
                counts[usize::from(put.is_err())].fetch_add(1, Relaxed);
            }
        });
    }
    let are_ready = |survey: &Survey| {
        let spares = survey
            .autopilot
            .iter()
            .flat_map(|overview| &overview.spares);
        spares.filter(|spare| spare.obstacle.is_none()).count() == 2
    };
    let (mut survey, _) = until(&fleet, are_ready).await?;
    for (id, leads) in [(1, true), (0, leads)] {
        let group = survey.group(id).ok_or("a group is missing")?;
        let leader = &group.leader().ok_or("no leader")?.address;
        let mut members = group.servers.iter().map(|one| &one.address);
        let dead = members
            .find(|at| (*at == leader) == leads)
            .ok_or("no member")?;
        let name = group.name();
        fleet.processes.remove(dead);
        let seconds;
        (survey, seconds) = until(&fleet, |it| it.groups.iter().all(is_whole)).await?;
        let who = if leads { "the leader" } else { "a follower" };
        println!("{who} of {name} killed: whole after {seconds:.1} s");
    }
    let [done, failed] = [0, 1].map(|kind| counts[kind].load(Relaxed));
    println!(
        "{mib} MiB in each group, --replace-after {REPLACE_AFTER:?}: {done} writes, {failed} failed"
    );
    Ok(())
}
