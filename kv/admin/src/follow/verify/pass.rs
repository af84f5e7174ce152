//! Compares the keys and functions of one lane.

use super::{Verified, reach};
use crate::follow::compare::{Difference, Dumped, compare};
use crate::follow::left::Left;
use crate::follow::link::{Info, command, elements, text};
use crate::follow::listing::Listing;
use crate::follow::notice::{Notice, Stop, Tell};
use crate::follow::plain;
use crate::follow::source::{Finder, Mark, Master};
use crate::follow::state::{self, Lane, Stage, lane_key};
use crate::foreign::MAX_CONTENT;
use crate::foreign::commands::known_database;
use crate::foreign::libraries::{self, Libraries};
use bytes::Bytes;
use kv_client::api::check_key;
use kv_client::{Client, Op, Outcome, slot};
use kv_redis::{Keyspace, Read, Reply, database, dump};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claims, claims};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Keys that are read together.
const PAGE_KEYS: usize = 1000;
/// Bytes of those keys beyond the first. The source holds those up too.
const PAGE_BYTES: i64 = 8 << 20;
/// How often something is tried that a failover or a lapsed hold can spoil.
const TRIES: usize = 5;

/// The comparison of one lane.
pub(super) struct Pass<'a, 'source> {
    pub(super) client: &'a Client,
    pub(super) finder: &'a mut Finder<'source>,
    pub(super) lane: usize,
    pub(super) master: &'a Master,
    pub(super) skips_bad: bool,
    pub(super) patience: Duration,
    pub(super) tell: Tell<'a>,
    pub(super) found: &'a mut Verified,
    /// The first keys that differ. A scan may return one twice.
    pub(super) told: BTreeSet<(u64, Bytes)>,
    /// What the copier had left out at an offset.
    pub(super) left: Option<(u64, Left)>,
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

    pub(super) async fn catch_up(&mut self) -> Result<Lane, Stop> {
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

    pub(super) async fn keys_of_source(&mut self) -> Result<(), Stop> {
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
                        vec![command(&format!("SCAN {cursor} COUNT {PAGE_KEYS}"), [])],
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

    pub(super) async fn keys_of_cluster(&mut self) -> Result<(), Stop> {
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
            if end == names.len() || end - first == PAGE_KEYS || bytes >= PAGE_BYTES {
                self.compare_page(database, &names[first..end]).await?;
                (first, bytes) = (end, 0);
            }
        }
        Ok(())
    }

    async fn compare_page(&mut self, database: u8, names: &[Bytes]) -> Result<(), Stop> {
        // A transaction of a cluster has one slot.
        let mut suspects = BTreeMap::<_, Vec<_>>::new();
        let questions = self.questions(database, names).await?;
        let replies = self.ask(database.into(), questions).await?;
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
            let Some((mark, replies)) = self.at_one_offset(database, names).await? else {
                if let [first, second] = Vec::from_iter(names.chunks(names.len().div_ceil(2)))[..] {
                    Box::pin(self.compare_exactly(database, first)).await?;
                    self.hold(Some(0)).await?;
                    return Box::pin(self.compare_exactly(database, second)).await;
                }
                continue;
            };
            self.hold(Some(mark.offset)).await?;
            reach(self.client, self.lane, &mark, self.patience).await?;
            let (stage, ours) = self.look(database, names, true).await?;
            if stage == Some(Stage::Commands(mark.offset)) {
                for (name, mut difference) in differences(names, &replies, &ours) {
                    if difference == Difference::Missing
                        && self.is_left(database, &name, mark.offset).await?
                    {
                        difference = Difference::LeftOut;
                    }
                    self.differs(database.into(), name, difference);
                }
                return Ok(());
            }
            self.hold(Some(0)).await?;
        }
        Err(Stop::Unavailable(
            "the copier does not wait for the comparison: is another one running?".into(),
        ))
    }

    /// What [`differences`] needs of the source.
    async fn questions(&mut self, database: u8, names: &[Bytes]) -> Result<Vec<Vec<Bytes>>, Stop> {
        let kinds = names.iter().map(|name| command("TYPE", [name.clone()]));
        let kinds = self.ask(database.into(), kinds.collect()).await?;
        let each = names.iter().zip(kinds).flat_map(|(name, kind)| {
            let [dump, deadline] =
                ["DUMP", "PEXPIRETIME"].map(|words| command(words, [name.clone()]));
            [dump, deadline, plain::question(name, &text(&kind))]
        });
        Ok(each.chain([command("TIME", [])]).collect())
    }

    /// The replies to those questions, and their place in the source's history. `None`: a write has
    /// come between them.
    async fn at_one_offset(
        &mut self,
        database: u8,
        names: &[Bytes],
    ) -> Result<Option<(Mark, Vec<Reply>)>, Stop> {
        let info = || vec![command("INFO replication", [])];
        let questions = [info(), self.questions(database, names).await?, info()].concat();
        let [multi, exec] = ["MULTI", "EXEC"].map(|name| vec![command(name, [])]);
        let mut replies = match self
            .ask(
                database.into(),
                [multi, questions[1..].to_vec(), exec].concat(),
            )
            .await
        {
            Ok(mut all) => match all.pop() {
                Some(Reply::Array(replies)) => replies,
                _ => return Ok(None),
            },
            // A full Redis 7.0 refuses all within a transaction. It takes what arrives together
            // without a pause, though.
            Err(stop) if stop.to_string().contains("OOM") => {
                let mut all = self.ask(database.into(), questions).await?;
                if Mark::of(&Info::of(&all.remove(0))) != Mark::of(&Info::of(&all[all.len() - 1])) {
                    return Ok(None);
                }
                all
            }
            Err(stop) => return Err(stop),
        };
        Ok(replies
            .pop()
            .map(|info| (Mark::of(&Info::of(&info)), replies)))
    }

    /// Whether the copier has left a key out. It is held at this offset.
    async fn is_left(&mut self, database: u8, name: &Bytes, offset: u64) -> Result<bool, Stop> {
        if self.left.as_ref().is_none_or(|(at, _)| *at != offset) {
            self.left = Some((offset, Left::load(self.client, self.lane).await?));
        }
        let key = database::key(database, name);
        Ok(self.left.as_ref().is_some_and(|(_, left)| left.has(&key)))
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
            let (claims, further) = (claims(&ops, shards), Vec::from_iter(record.clone()));
            let record = record.clone();
            let job = move |scratch: &mut Workspace<'static>| {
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
            match state::transact(self.client, claims, further, false, job).await {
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
    pub(super) async fn libraries(&mut self) -> Result<(), Stop> {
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
            let read = |keys: &mut Workspace<'static>| {
                Ok(Libraries::read(keys).map_err(Stop::Refused)?.sources())
            };
            let ours = state::transact(
                self.client,
                Claims::new(),
                vec![libraries::key()],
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
    let differs = |((name, own), ours): ((&Bytes, &[Reply]), &Option<Dumped>)| {
        let theirs = match own {
            [Reply::Bulk(payload), Reply::Integer(at @ -1..), _] => {
                Some((payload.clone(), u64::try_from(*at).ok()))
            }
            _ => None,
        };
        Some((
            name.clone(),
            compare(theirs.as_ref(), own.last(), ours.as_ref(), unix_ms)?,
        ))
    };
    names
        .iter()
        .zip(replies.chunks(3))
        .zip(ours)
        .filter_map(differs)
        .collect()
}

fn dumped(scratch: &mut Workspace, key: &Bytes, outcome: Outcome) -> Result<Option<Dumped>, Stop> {
    let deadline = scratch
        .stat(key)
        .map_err(Stop::Refused)?
        .and_then(|stat| stat.deadline);
    match outcome {
        // A deadline without a time of day is none that a copier has set.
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
