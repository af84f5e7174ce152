//! Compares all keys of both sides while they are written.
//!
//! Most keys are equal whenever they are read. The others are read again at one offset: the lane is
//! held, the source returns them with its offset in one transaction, and the lane goes on to there.

mod pass;

use super::notice::{Notice, Stop, Tell};
use super::source::{Finder, Mark, Source};
use super::state::{self, Lane, Plan, Position};
use kv_client::Client;
use pass::Pass;
use std::collections::BTreeSet;
use std::time::Duration;
use world::Boxed;
use world::clock::{Retry, now, sleep};

/// The time between two checks of a lane that is awaited.
const POLL: Duration = Duration::from_millis(2);

/// What a comparison has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The keys of the source.
    pub keys: u64,
    /// Those of both sides that differ. Functions count as one.
    pub differences: u64,
    /// Those that Holdfast cannot hold, if they may be left out.
    pub left_out: u64,
}

/// The plan, if the cluster follows.
pub(super) async fn present_plan(client: &Client) -> Result<Plan, Stop> {
    let plan = state::plan(client).await?.filter(|plan| plan.end.is_none());
    plan.ok_or_else(|| {
        Stop::Refused("the cluster follows no Redis: start `kvctl follow` first".into())
    })
}

/// Waits until a lane has reached a mark, and returns its record. `patience`: for each advance.
pub(super) async fn reach(
    client: &Client,
    lane: usize,
    mark: &Mark,
    patience: Duration,
) -> Result<Lane, Stop> {
    let (mut last, mut since, began) = (None, now(), now());
    loop {
        let record = state::lane(client, lane).await?;
        if record.has_reached(mark) {
            return Ok(record);
        } else if record.position != last {
            let is_own = |at: &Position| at.id == mark.id;
            if last.is_some() && !record.position.as_ref().is_some_and(is_own) {
                return Err(Stop::Unavailable(
                    "the copier has another master than this source".into(),
                ));
            }
            (last, since) = (record.position, now());
        } else if since.elapsed() > patience {
            return Err(Stop::Refused(format!(
                "the cluster has come no closer to the source for {patience:?}: is `kvctl follow` running for \
                 this source, and has it received its copy?"
            )));
        }
        sleep((began.elapsed() / 20).clamp(POLL, 100 * POLL)).await;
    }
}

/// Compares a source with the cluster that follows it, and notes there whether they are the same.
/// It waits for a copier that is behind, and up to `patience` for one that does not advance.
///
/// # Errors
/// Why it has not come to an end.
pub fn verify<'a>(
    client: &'a Client,
    source: &'a Source,
    skips_bad: bool,
    patience: Duration,
    tell: Tell<'a>,
) -> Boxed<'a, Result<Verified, Stop>> {
    Box::pin(async move {
        // A copier that was started just now may have no plan yet.
        let retry = Retry::every(Duration::from_millis(100)).within(patience.min(source.timeout));
        while state::plan(client).await?.is_none() && retry.again().await {}
        let client = &client.with_timeout(patience.max(client.timeout()));
        // A failover or a new copy lets it begin again, until it has failed for all its patience.
        let mut retry = None;
        loop {
            match verify_once(client, source, skips_bad, patience, tell).await {
                Err(stop @ (Stop::Unavailable(_) | Stop::Unknown(_) | Stop::Anew(_))) => {
                    if !retry
                        .get_or_insert(Retry::every(Duration::from_secs(1)).within(patience))
                        .again()
                        .await
                    {
                        return Err(stop);
                    }
                    tell(Notice::Warning(format!("{stop}; beginning again")));
                }
                result => return result,
            }
        }
    })
}

async fn verify_once(
    client: &Client,
    source: &Source,
    skips_bad: bool,
    patience: Duration,
    tell: Tell<'_>,
) -> Result<Verified, Stop> {
    let (plan, mut finder) = (present_plan(client).await?, Finder::new(source));
    let masters = finder.masters_of(&plan.slots).await?;
    finder.check_quiet(&masters).await?;
    let mut all = Verified::default();
    for (lane, master) in masters.iter().enumerate() {
        let mut pass = Pass {
            client,
            finder: &mut finder,
            lane,
            master,
            skips_bad,
            patience,
            tell,
            found: &mut all,
            told: BTreeSet::new(),
            left: None,
        };
        let (copy, before) = (
            pass.catch_up().await?.position.map(|at| at.copy),
            pass.found.differences,
        );
        pass.keys_of_source().await?;
        pass.keys_of_cluster().await?;
        pass.libraries().await?;
        let is_clean = all.differences == before;
        let note = move |record: &mut Lane| {
            record.is_verified = is_clean;
            let is_same = record.position.as_ref().map(|at| at.copy) == copy;
            is_same
                .then_some(())
                .ok_or(Stop::Unavailable("the copier has begun a new copy".into()))
        };
        state::change(client, lane, note).await?;
    }
    Ok(all)
}
