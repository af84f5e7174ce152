//! Measures for how long no write is acknowledged after the leader of a group was killed or
//! stopped.

use super::server::Cluster;
use kv_client::api::{CHANNEL, Request, Response};
use raft::replica::ReplicaStatus;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now, sleep};
use world::net::{Hello, Limits, Link};
use world::sync::lock;

/// Time for all members of a group to recover.
const PATIENCE: Duration = Duration::from_secs(60);
/// Number of writers. Each has one write in flight.
const WRITERS: usize = 4;

/// The times of acknowledgements.
struct Pause {
    last: Instant,
    /// The longest time between two acknowledgements since the last reset.
    longest: Duration,
}

impl Pause {
    fn acknowledged(&mut self) {
        self.longest = self.longest.max(self.last.elapsed());
        self.last = now();
    }
}

/// Kills the leader of a group of three `kills` times, each time after all members have recovered
/// and caught up; with SIGTERM if `term`. Prints for how long no write was acknowledged.
pub async fn run(kills: u32, term: bool) -> Result<(), String> {
    let mut cluster = Cluster::start(3, None).await?;
    let pause = Arc::new(Mutex::new(Pause {
        last: now(),
        longest: Duration::ZERO,
    }));
    let errors = Arc::new(AtomicU64::new(0));
    for writer in 0..WRITERS {
        let (client, pause, errors) = (cluster.client(), pause.clone(), errors.clone());
        tokio::spawn(async move {
            let key = format!("writer-{writer}");
            for number in 0..u64::MAX {
                match client.put(key.as_bytes(), &number.to_le_bytes()).await {
                    Ok(()) => lock(&pause).acknowledged(),
                    Err(_) => _ = errors.fetch_add(1, Relaxed),
                }
            }
        });
    }
    let links = links(&cluster.servers);
    let mut waits = Vec::new();
    for _ in 1..=kills {
        let leader = whole(&links).await?;
        lock(&pause).longest = Duration::ZERO;
        match term {
            true => cluster.stop(leader).await?,
            false => cluster.kill(leader),
        }
        cluster.restart(leader)?;
        whole(&links).await?;
        waits.push(lock(&pause).longest);
    }
    waits.sort();
    let at = |part: f64| waits[((waits.len() - 1) as f64 * part).round() as usize].as_millis();
    println!(
        "{kills} times {} of a leader; no write acknowledged for: p50 {} ms, p90 {} ms, p99 {} ms, max {} ms; {} \
         writes failed",
        if term { "SIGTERM" } else { "SIGKILL" },
        at(0.5),
        at(0.9),
        at(0.99),
        at(1.0),
        errors.load(Relaxed)
    );
    Ok(())
}

/// A connection to each of these servers.
pub fn links(servers: &[String]) -> Vec<Link> {
    let link = |at: &String| {
        let hello = Arc::new(world::net::Hello::client);
        let check = Arc::new(|_: &Hello| Ok(()));
        Link::new(at.clone(), Limits::default(), hello, check)
    };
    servers.iter().map(link).collect()
}

/// The status of each member that answers within a second.
pub async fn pages(links: &[Link]) -> Vec<ReplicaStatus> {
    let mut pages = Vec::new();
    for link in links {
        let status = postcard::to_vec(&Request::Status).unwrap_or_default();
        let answer = link
            .call(CHANNEL, status.into(), Duration::from_secs(1))
            .await;
        if let Ok(answer) = answer
            && let Ok(Response::Status(page)) = postcard::from_bytes(&answer)
        {
            pages.push(page.replica);
        }
    }
    pages
}

/// Waits until all members answer, agree on a leader, and lag by less than 1 000 entries. Returns
/// the leader's place in `links`.
pub async fn whole(links: &[Link]) -> Result<usize, String> {
    let since: Instant = now();
    loop {
        let pages = pages(links).await;
        let leader = pages.first().and_then(|page| page.leader);
        let newest = pages.iter().map(|page| page.commit).max().unwrap_or(0);
        let agreed = |leader| {
            pages
                .iter()
                .all(|page| page.leader == Some(leader) && page.applied + 1000 > newest)
        };
        if let Some(leader) = leader.filter(|leader| pages.len() == links.len() && agreed(*leader))
        {
            // A pause, so that the next kill does not coincide with the last restart.
            sleep(Duration::from_millis(500)).await;
            return Ok(leader as usize - 1);
        }
        if since.elapsed() > PATIENCE {
            return Err(format!(
                "the group is not whole after {PATIENCE:?}: {pages:#?}"
            ));
        }
        sleep(Duration::from_millis(50)).await;
    }
}
