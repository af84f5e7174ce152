//! Compares all keys of both sides while they are written.
//!
//! Most keys are equal whenever they are read. The others are read again at one offset: the lane is
//! held, the source returns them with its offset in one transaction, and the lane goes on to there.

use super::compare::{Difference, Dumped, compare};
use super::link::{Info, command, elements, text};
use super::listing::Listing;
use super::notice::{Notice, Stop, Tell};
use super::source::{Finder, Mark, Master, Source};
use super::state::{self, Lane, Plan, Position, Stage, lane_key};
use crate::foreign::MAX_CONTENT;
use crate::foreign::commands::known_database;
use crate::foreign::libraries::{self, Libraries};
use bytes::Bytes;
use kv_client::api::check_key;
use kv_client::txn::scratch::Scratch;
use kv_client::txn::{Claims, claims};
use kv_client::{Client, Op, Outcome, slot};
use kv_redis::{Keyspace, Read, Reply, database, dump};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use world::Boxed;
use world::clock::{Retry, now, sleep};

/// Keys that are read together, and their bytes beyond the first. The source holds those up too.
const PAGE: (usize, i64) = (1000, 8 << 20);
/// The time between two looks at a lane that is awaited.
const POLL: Duration = Duration::from_millis(2);
/// How often something is tried that a failover or a lapsed hold can spoil.
const TRIES: usize = 5;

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
                    "the follower has another master than this source".into(),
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
/// It waits for a follower that is behind, and up to `patience` for one that does not advance.
///
/// # Errors
/// Why it has not come to an end.
pub fn verify<'a>(
    client: &'a Client,
    source: &'a Source,
    (skips_bad, patience): (bool, Duration),
    tell: Tell<'a>,
) -> Boxed<'a, Result<Verified, Stop>> {
    Box::pin(async move {
        // A follower that was started just now may have no plan yet.
        let retry = Retry::every(Duration::from_millis(100)).within(patience.min(source.timeout));
        while state::plan(client).await?.is_none() && retry.again().await {}
        let client = &client.with_timeout(patience.max(client.timeout()));
        // A failover or a new copy lets it begin again, until it has failed for all its patience.
        let mut retry = None;
        loop {
            match verify_once(client, source, (skips_bad, patience), tell).await {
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
    (skips_bad, patience): (bool, Duration),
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
            is_same.then_some(()).ok_or(Stop::Unavailable(
                "the follower has begun a new copy".into(),
            ))
        };
        state::change(client, lane, note).await?;
    }
    Ok(all)
}

/// The comparison of one lane.
struct Pass<'a, 'source> {
    client: &'a Client,
    finder: &'a mut Finder<'source>,
    lane: usize,
    master: &'a Master,
    skips_bad: bool,
    patience: Duration,
    tell: Tell<'a>,
    found: &'a mut Verified,
    /// The first keys that differ. A scan may return one twice.
    told: BTreeSet<(u64, Bytes)>,
}

impl Pass<'_, '_> {
    async fn ask(
        &mut self,
        database: u64,
        mut commands: Vec<Vec<Bytes>>,
    ) -> Result<Vec<Reply>, Stop> {
        commands.insert(0, command("SELECT", [database.to_string().into()]));
        Ok(self
            .finder
            .ask(&self.master.address, &commands)
            .await?
            .split_off(1))
    }

    async fn catch_up(&mut self) -> Result<Lane, Stop> {
        let mark = Mark::of(&self.finder.replication(&self.master.address).await?);
        reach(self.client, self.lane, &mark, self.patience).await
    }

    fn differs(&mut self, database: u64, name: Bytes, difference: Difference) {
        if self.told.len() < 100_000 && !self.told.insert((database, name.clone())) {
            return;
        }
        if difference == Difference::LeftOut && self.skips_bad {
            self.found.left_out += 1;
        } else {
            self.found.differences += 1;
            (self.tell)(Notice::Differs(database, name, difference));
        }
    }

    async fn keys_of_source(&mut self) -> Result<(), Stop> {
        let keyspace = Info::of(&self.ask(0, vec![command("INFO keyspace", [])]).await?[0]);
        for number in keyspace
            .0
            .keys()
            .filter_map(|name| name.strip_prefix("db")?.parse().ok())
        {
            let mut cursor = "0".to_owned();
            loop {
                let reply = self
                    .ask(
                        number,
                        vec![command(&format!("SCAN {cursor} COUNT {}", PAGE.0), [])],
                    )
                    .await?
                    .remove(0);
                let [next, names] = elements(&reply) else {
                    return Err(Stop::Refused(
                        "the source does not answer SCAN as a Redis does".into(),
                    ));
                };
                let mut held = Vec::new();
                for name in elements(names) {
                    let Reply::Bulk(name) = name else { continue };
                    let fits = |own| check_key(&database::key(own, name)).is_ok();
                    if !self.master.slots.have(name) {
                        continue;
                    } else if known_database(number).is_some_and(fits) {
                        held.push(name.clone());
                    } else {
                        self.differs(number, name.clone(), Difference::LeftOut);
                    }
                    self.found.keys += 1;
                }
                self.compare(number as u8, held).await?;
                (self.tell)(Notice::Compared(self.found.keys));
                cursor = text(next);
                if cursor == "0" {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn keys_of_cluster(&mut self) -> Result<(), Stop> {
        let mut listing = Listing::new(self.client, &self.master.slots, None).await?;
        while let Some(keys) = listing.next().await? {
            let (database, names) = (
                database::of(&keys[0]),
                keys.iter().map(|key| key.slice_ref(database::name(key))),
            );
            let questions = names.clone().map(|name| command("EXISTS", [name]));
            let answers = self.ask(database.into(), questions.collect()).await?;
            let absent = names
                .zip(answers)
                .filter(|(_, answer)| *answer == Reply::Integer(0));
            self.compare(database, absent.map(|(name, _)| name).collect())
                .await?;
        }
        Ok(())
    }

    async fn compare(&mut self, database: u8, names: Vec<Bytes>) -> Result<(), Stop> {
        let questions = names
            .iter()
            .map(|name| command("MEMORY USAGE", [name.clone()]));
        let sizes = self.ask(database.into(), questions.collect()).await?;
        let (mut first, mut bytes) = (0, 0);
        for (end, size) in (1..).zip(sizes) {
            bytes += if let Reply::Integer(size) = size {
                size
            } else {
                0
            };
            if end == names.len() || end - first == PAGE.0 || bytes >= PAGE.1 {
                self.compare_page(database, &names[first..end]).await?;
                (first, bytes) = (end, 0);
            }
        }
        Ok(())
    }

    async fn compare_page(&mut self, database: u8, names: &[Bytes]) -> Result<(), Stop> {
        // A transaction of a cluster has one slot.
        let mut suspects = BTreeMap::<_, Vec<_>>::new();
        let replies = self.ask(database.into(), dumps(names)).await?;
        let ours = self.look(database, names, false).await?.1;
        for (name, _) in differences(names, &replies, &ours) {
            suspects
                .entry(self.finder.is_cluster.then(|| slot::slot(&name)))
                .or_default()
                .push(name);
        }
        if suspects.is_empty() {
            return Ok(());
        }
        self.hold(Some(0)).await?;
        let mut result = Ok(());
        for names in suspects.values() {
            result = self.compare_exactly(database, names).await;
            if result.is_err() {
                break;
            }
        }
        result.and(self.hold(None).await)
    }

    /// While the lane is held.
    async fn compare_exactly(&mut self, database: u8, names: &[Bytes]) -> Result<(), Stop> {
        for _ in 0..TRIES {
            let around = [
                vec![command("MULTI", [])],
                dumps(names),
                ["INFO replication", "EXEC"]
                    .map(|words| command(words, []))
                    .into(),
            ];
            let replies = self.ask(database.into(), around.concat()).await?;
            let Some((info, replies)) = replies.last().and_then(|all| elements(all).split_last())
            else {
                continue;
            };
            let mark = Mark::of(&Info::of(info));
            self.hold(Some(mark.offset)).await?;
            reach(self.client, self.lane, &mark, self.patience).await?;
            let (stage, ours) = self.look(database, names, true).await?;
            if stage == Some(Stage::Commands(mark.offset)) {
                for (name, difference) in differences(names, replies, &ours) {
                    self.differs(database.into(), name, difference);
                }
                return Ok(());
            }
            self.hold(Some(0)).await?;
        }
        Err(Stop::Unavailable(
            "the follower does not wait for the comparison: is another one running?".into(),
        ))
    }

    async fn hold(&mut self, hold: Option<u64>) -> Result<(), Stop> {
        let set = move |record: &mut Lane| {
            record.hold = hold;
            Ok(())
        };
        state::change(self.client, self.lane, set).await.map(drop)
    }

    /// Keys of the cluster, and if it `is_exact` the stage that all of them have.
    async fn look(
        &mut self,
        database: u8,
        names: &[Bytes],
        is_exact: bool,
    ) -> Result<(Option<Stage>, Vec<Option<Dumped>>), Stop> {
        let (mut parts, mut all, mut stages) = (vec![names], Vec::new(), BTreeSet::new());
        let (record, shards) = (
            is_exact.then(|| lane_key(self.lane)),
            state::shards(self.client).await?,
        );
        while let Some(part) = parts.pop() {
            let keys = Vec::from_iter(part.iter().map(|name| database::key(database, name)));
            let ops = Vec::from_iter(
                keys.iter()
                    .map(|key| Op::Redis(kv_redis::Op::Read(Read::Dump(key.clone())))),
            );
            let (claims, record) = (
                (claims(&ops, shards), Vec::from_iter(record.clone())),
                record.clone(),
            );
            let job = move |scratch: &mut Scratch<'static>| {
                let lane: Option<Lane> = record
                    .as_ref()
                    .map_or(Ok(None), |key| state::get(scratch, key))?;
                let outcomes = scratch.run(&ops).into_iter().zip(&keys);
                let found = outcomes.map(|(outcome, key)| dumped(scratch, key, outcome));
                Ok((
                    lane.and_then(|lane| lane.stage()),
                    found.collect::<Result<Vec<_>, _>>()?,
                ))
            };
            match state::transact(self.client, claims, false, job).await {
                Ok((stage, found)) => {
                    stages.insert(stage);
                    all.extend(found);
                }
                Err(Stop::Refused(_)) if part.len() > 1 => {
                    parts.extend(part.chunks(part.len().div_ceil(2)).rev())
                }
                Err(stop) => return Err(stop),
            }
        }
        Ok((
            stages.pop_first().filter(|_| stages.is_empty()).flatten(),
            all,
        ))
    }

    /// The cluster has those of the first master, so the others must have no further ones.
    async fn libraries(&mut self) -> Result<(), Stop> {
        for _ in 0..TRIES {
            let reply = self
                .ask(0, vec![command("FUNCTION DUMP", [])])
                .await?
                .remove(0);
            let theirs = match reply {
                Reply::Bulk(payload) => dump::read_libraries(&payload, MAX_CONTENT).ok(),
                _ => None,
            };
            let theirs = BTreeSet::from_iter(theirs.ok_or(Stop::Refused(
                "the source's functions cannot be read".into(),
            ))?);
            self.catch_up().await?;
            let read = |keys: &mut Scratch<'static>| {
                Ok(Libraries::read(keys).map_err(Stop::Refused)?.sources())
            };
            let ours = state::transact(
                self.client,
                (Claims::new(), vec![libraries::key()]),
                false,
                read,
            )
            .await?;
            let ours = BTreeSet::from_iter(ours);
            if theirs == ours || self.lane > 0 && theirs.is_subset(&ours) {
                return Ok(());
            }
        }
        self.found.differences += 1;
        (self.tell)(Notice::Warning(format!(
            "the functions differ from those of {}",
            self.master.address
        )));
        Ok(())
    }
}

/// What [`differences`] needs of the source.
fn dumps(names: &[Bytes]) -> Vec<Vec<Bytes>> {
    let both = |name: &Bytes| ["DUMP", "PEXPIRETIME"].map(|words| command(words, [name.clone()]));
    names
        .iter()
        .flat_map(both)
        .chain([command("TIME", [])])
        .collect()
}

fn differences(
    names: &[Bytes],
    replies: &[Reply],
    ours: &[Option<Dumped>],
) -> Vec<(Bytes, Difference)> {
    let time = replies.last().map_or(&[][..], elements);
    let part = |at: usize| {
        time.get(at)
            .and_then(|part| text(part).parse::<u64>().ok())
            .unwrap_or(0)
    };
    let unix_ms = part(0).saturating_mul(1000).saturating_add(part(1) / 1000);
    let differs = |((name, both), ours): ((&Bytes, &[Reply]), &Option<Dumped>)| {
        let theirs = match both {
            [Reply::Bulk(payload), Reply::Integer(at @ -1..)] => {
                Some((payload.clone(), u64::try_from(*at).ok()))
            }
            _ => None,
        };
        Some((
            name.clone(),
            compare(theirs.as_ref(), ours.as_ref(), unix_ms)?,
        ))
    };
    names
        .iter()
        .zip(replies.chunks(2))
        .zip(ours)
        .filter_map(differs)
        .collect()
}

fn dumped(scratch: &mut Scratch, key: &Bytes, outcome: Outcome) -> Result<Option<Dumped>, Stop> {
    let deadline = scratch
        .stat(key)
        .map_err(Stop::Refused)?
        .and_then(|stat| stat.deadline);
    match outcome {
        // A deadline without a time of day is none that a follower has set.
        Outcome::Reply(Reply::Bulk(payload)) => Ok(Some((
            payload,
            deadline.map(|at| at.unix_ms.unwrap_or(u64::MAX)),
        ))),
        Outcome::Reply(Reply::Null) => Ok(None),
        other => {
            let key = crate::table::shown_start(database::name(key));
            Err(Stop::Refused(format!(
                "the cluster's key {key} cannot be read: {other:?}"
            )))
        }
    }
}
