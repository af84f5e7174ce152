//! Applies the steps of a lane, each exactly once: a transaction reads the lane's position, takes
//! the steps behind that, and stores the new one. So it can be repeated whatever has become of it.

use super::listing::Listing;
use super::notice::{Notice, Stop, Tell, persist, wait_after};
use super::spool::{History, failed};
use super::state::{self, Lane, Position, Stage, lane_key};
use super::steps::{Rules, Step, Steps, Work, refused};
use crate::foreign::commands::reason;
use crate::foreign::libraries::{self, Libraries};
use bytes::Bytes;
use kv_client::txn::claims;
use kv_client::txn::scratch::Scratch;
use kv_client::{Client, Op, Outcome, execute};
use kv_redis::commands::keys::swap;
use kv_redis::{Kind, Reply, Write, database};
use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{now, sleep, timeout};
use world::sync::lock;

/// Bytes of the steps of one transaction, beyond its first.
const BATCH_BYTES: usize = 4 << 20;
/// How often a lane without steps looks at its record, and one that is held.
const POLL: (Duration, Duration) = (Duration::from_millis(250), Duration::from_millis(2));
/// A hold that stays for this long is one of a comparison that has died.
const HOLD: Duration = Duration::from_secs(10);
/// Most keys of two databases that one transaction exchanges.
const SWAPPED: usize = 200_000;

/// How far a lane has come.
#[derive(Clone, Copy, Default)]
pub(super) struct Applied {
    pub offset: u64,
    /// While it loads a copy: the bytes that it has read, and all.
    pub loaded: Option<(u64, u64)>,
}

/// One transaction.
struct Batch {
    key: Bytes,
    owner: u64,
    /// The copy and the id of its position.
    history: (u64, String),
    steps: Vec<Step>,
    /// The keys that its only step flushes, or the names that it swaps.
    listed: Vec<Bytes>,
    /// That step goes on in another one.
    is_part: bool,
}

enum Verdict {
    /// The record behind it.
    Done(Lane),
    /// The step at this place has failed, and nothing has changed.
    Failed(usize, String),
}

impl Batch {
    fn ops<'a>(&self, steps: impl Iterator<Item = (usize, &'a Step)>) -> (Vec<usize>, Vec<Op>) {
        let op = |(place, step): (usize, &Step)| match &step.work {
            Work::Run(op, _) => Some((place, Op::Redis(op.clone()))),
            Work::Flush(_) if self.is_part => Some((
                place,
                Op::Redis(kv_redis::Op::Write(Write::Delete(self.listed.clone()))),
            )),
            _ => None,
        };
        steps.filter_map(op).unzip()
    }

    /// The keys that it uses besides those of its operations.
    fn further_keys(&self) -> Vec<Bytes> {
        let mut keys = vec![self.key.clone()];
        match self.steps.first().map(|step| &step.work) {
            Some(Work::Libraries(_)) => keys.push(libraries::key()),
            Some(Work::Swap(both)) => keys.extend(
                self.listed
                    .iter()
                    .flat_map(|name| both.map(|own| database::key(own, name))),
            ),
            _ => {}
        }
        keys
    }

    fn run(&self, keys: &mut Scratch<'static>) -> Result<Verdict, Stop> {
        let mut lane: Lane = state::get(keys, &self.key)?.ok_or(Stop::Lost)?;
        let is_own =
            |position: &Position| lane.owner == self.owner && position.copy == self.history.0;
        let mut position = lane.position.clone().filter(is_own).ok_or(Stop::Lost)?;
        let is_due =
            |(_, step): &(usize, &Step)| step.after.0 > position.stage && lane.allows(step.after.0);
        let due = Vec::from_iter(self.steps.iter().enumerate().filter(is_due));
        if let Err((place, why)) = self.take(keys, &due) {
            keys.discard();
            return Ok(Verdict::Failed(place, why));
        }
        if let Some((_, last)) = due.last().filter(|_| !self.is_part) {
            (position.stage, position.database) = last.after;
        }
        position.id.clone_from(&self.history.1);
        lane.position = Some(position);
        state::put(keys, &self.key, &lane).map(|()| Verdict::Done(lane))
    }

    fn take(
        &self,
        keys: &mut Scratch<'static>,
        due: &[(usize, &Step)],
    ) -> Result<(), (usize, String)> {
        match due.first().map(|(_, step)| &step.work) {
            Some(Work::Libraries(edits)) => {
                let mut all = Libraries::read(keys).map_err(|why| (0, why))?;
                let edited = edits.iter().try_for_each(|edit| all.edit(edit));
                return edited
                    .and_then(|()| all.store(keys))
                    .map_err(|why| (0, why));
            }
            Some(Work::Swap(both)) => {
                // It goes on after a failure, so that one run finds all pages that the copy lacks.
                let each = self
                    .listed
                    .iter()
                    .map(|name| swap(keys, both.map(|own| database::key(own, name)).each_ref()));
                return Vec::from_iter(each)
                    .into_iter()
                    .collect::<Result<_, _>>()
                    .map_err(|why| (0, why));
            }
            _ => {}
        }
        let (places, ops) = self.ops(due.iter().copied());
        let mut failure = None;
        for (place, op) in places.into_iter().zip(&ops) {
            // A run that lacks a page is repeated. It goes on only to find further ones.
            if keys.lacks_pages() && !may_have_pages(keys, op) {
                continue;
            }
            keys.adds |= op.adds();
            let Ok(mut outcomes) = execute::all(keys, std::slice::from_ref(op));
            let why = match outcomes.pop() {
                Some(Outcome::Reply(error @ Reply::Error(_))) => reason(error),
                Some(Outcome::TooLarge(why)) => why,
                _ => continue,
            };
            failure.get_or_insert((place, why));
        }
        failure.map_or(Ok(()), Err)
    }
}

fn may_have_pages(keys: &Scratch, op: &Op) -> bool {
    let is_collection = |key| {
        keys.peek(key)
            .is_some_and(|found| found.kind != Kind::String)
    };
    op.key_list()
        .into_iter()
        .any(|key| is_collection(key) || keys.has_blocks(key))
}

/// How many of the first steps go together, at most `most`. A transaction of the source stays whole
/// if it fits, so none may.
fn cut(queue: &VecDeque<Step>, most: usize) -> usize {
    let (mut bytes, mut whole) = (0, 0);
    for (count, step) in queue.iter().enumerate() {
        let is_alone = !matches!(step.work, Work::Run(..) | Work::Nothing | Work::Warn(_));
        if is_alone || count == most || bytes > BATCH_BYTES {
            return if whole > 0 { whole } else { count.max(1) };
        }
        bytes += step.bytes();
        if !step.is_open {
            whole = count + 1;
        }
    }
    if whole == 0 && bytes > BATCH_BYTES {
        queue.len()
    } else {
        whole
    }
}

pub(super) struct Applier<'a> {
    pub client: &'a Client,
    pub lane: usize,
    pub owner: u64,
    pub rules: Rules<'a>,
    /// Most steps of a transaction.
    pub batch: usize,
    pub applied: &'a Mutex<Applied>,
    pub tell: Tell<'a>,
}

impl Applier<'_> {
    /// Without a history it only looks whether the lane is still its own.
    pub async fn run(&self, history: Option<&History>) -> Result<Infallible, Stop> {
        let Some(history) = history else {
            loop {
                persist(self.tell, || self.record()).await?;
                sleep(POLL.0).await;
            }
        };
        let mut lane = self.enter(history).await?;
        let mut steps = Steps::new(
            history,
            self.rules,
            lane.position.as_ref().ok_or(Stop::Lost)?,
        );
        let mut most = self.batch;
        loop {
            let position = lane.position.as_ref().ok_or(Stop::Lost)?;
            while let Some(step) = steps.pop_within(position.stage) {
                if let Work::Warn(warning) = step.work {
                    (self.tell)(Notice::Warning(warning));
                }
            }
            self.reached(history, &steps, position.stage).await?;
            while steps.queue.len() <= most && steps.bytes <= BATCH_BYTES && steps.read().await? {}
            let whole = cut(&steps.queue, most);
            let allowed = steps
                .queue
                .iter()
                .take(whole)
                .take_while(|step| lane.allows(step.after.0));
            let taken = Vec::from_iter(allowed.cloned());
            let count = taken.len();
            if count == 0 && whole > 0 {
                lane = self.wait_out(lane.hold).await?;
                continue;
            } else if count == 0 && position.id == history.id() {
                let more = history.commands.reaches(steps.cursor.offset);
                if timeout(POLL.0, more).await.is_err() {
                    lane = persist(self.tell, || self.record()).await?;
                }
                continue;
            }
            most = match self.commit(history, taken).await {
                Ok(Verdict::Done(record)) => {
                    lane = record;
                    (2 * most).min(self.batch)
                }
                // It may be a limit of all steps together. If not, those before it still count.
                Ok(Verdict::Failed(place, _)) if count > 1 => place.max(1),
                Ok(Verdict::Failed(_, why)) => return Err(failure(steps.queue.front(), &why)),
                Err(Stop::Refused(_)) if count > 1 => count / 2,
                Err(stop) if stop.may_pass() => {
                    wait_after(self.tell, &stop).await;
                    count.div_ceil(2).max(1)
                }
                Err(stop) => return Err(stop),
            };
        }
    }

    /// Returns the record, with a position in a history. A new one begins before its copy.
    async fn enter(&self, history: &History) -> Result<Lane, Stop> {
        let owner = self.owner;
        let first = Position {
            copy: history.copy(),
            id: history.id(),
            stage: Stage::Copy(0),
            database: 0,
        };
        let enter = move |lane: &mut Lane| {
            (lane.owner == owner).then_some(()).ok_or(Stop::Lost)?;
            if lane
                .position
                .as_ref()
                .is_none_or(|at| at.copy != first.copy)
            {
                *lane = Lane {
                    owner,
                    position: Some(first.clone()),
                    ..Lane::default()
                };
            }
            Ok(())
        };
        persist(self.tell, || {
            state::change(self.client, self.lane, enter.clone())
        })
        .await
    }

    async fn record(&self) -> Result<Lane, Stop> {
        let lane = state::lane(self.client, self.lane).await?;
        Some(lane)
            .filter(|lane| lane.owner == self.owner)
            .ok_or(Stop::Lost)
    }

    /// Tells how far it is, and frees the spool up to there.
    async fn reached(
        &self,
        history: &History,
        steps: &Steps<'_>,
        stage: Stage,
    ) -> Result<(), Stop> {
        let Stage::Commands(offset) = stage else {
            let all = history.file.range().end;
            let read = if steps.is_copying() {
                steps.cursor.offset
            } else {
                all
            };
            *lock(self.applied) = Applied {
                offset: history.start(),
                loaded: Some((read, all)),
            };
            return Ok(());
        };
        *lock(self.applied) = Applied {
            offset,
            loaded: None,
        };
        history.file.trim(u64::MAX).await.map_err(failed)?;
        history.commands.trim(offset).await.map_err(failed)
    }

    /// Waits until a hold has changed, and returns the record.
    async fn wait_out(&self, hold: Option<u64>) -> Result<Lane, Stop> {
        let since = now();
        while since.elapsed() < HOLD {
            let lane = persist(self.tell, || self.record()).await?;
            if lane.hold != hold {
                return Ok(lane);
            }
            sleep(POLL.1).await;
        }
        let lift = move |lane: &mut Lane| {
            lane.hold = lane.hold.filter(|own| Some(*own) != hold);
            Ok(())
        };
        persist(self.tell, || state::change(self.client, self.lane, lift)).await?;
        persist(self.tell, || self.record()).await
    }

    async fn commit(&self, history: &History, steps: Vec<Step>) -> Result<Verdict, Stop> {
        let batch = |steps, listed, is_part| Batch {
            key: lane_key(self.lane),
            owner: self.owner,
            history: (history.copy(), history.id()),
            steps,
            listed,
            is_part,
        };
        let mut names = BTreeSet::new();
        match steps.first().map(|step| (&step.work, step.after.0)) {
            Some((Work::Stop(stop), _)) => return Err(stop.clone()),
            // Nothing behind a flush is applied before it has ended, so it can begin again.
            Some((Work::Flush(database), stage)) => {
                let mut listing = Listing::new(self.client, self.rules.slots, *database).await?;
                while let Some(keys) = listing.next().await? {
                    match self.send(batch(steps.clone(), keys, true)).await? {
                        Verdict::Done(lane) if lane.allows(stage) && lane.stage() < Some(stage) => {
                        }
                        other => return Ok(other),
                    }
                }
            }
            Some((Work::Swap(both), _)) if both[0] != both[1] => {
                for database in both {
                    let mut listing =
                        Listing::new(self.client, self.rules.slots, Some(*database)).await?;
                    while let Some(keys) = listing.next().await? {
                        names.extend(keys.iter().map(|key| key.slice_ref(database::name(key))));
                        if names.len() > SWAPPED {
                            return Ok(Verdict::Failed(
                                0,
                                format!("they have more than {SWAPPED} keys"),
                            ));
                        }
                    }
                }
            }
            _ => {}
        }
        self.send(batch(steps, Vec::from_iter(names), false)).await
    }

    async fn send(&self, batch: Batch) -> Result<Verdict, Stop> {
        let ops = batch.ops(batch.steps.iter().enumerate()).1;
        let keys = (
            claims(&ops, state::shards(self.client).await?),
            batch.further_keys(),
        );
        let runs_lua = matches!(
            batch.steps.first(),
            Some(Step {
                work: Work::Libraries(_),
                ..
            })
        );
        let (count, batch) = (batch.steps.len(), Arc::new(batch));
        match state::transact(self.client, keys, runs_lua, move |keys| batch.run(keys)).await {
            Err(Stop::Refused(why)) if count == 1 => Ok(Verdict::Failed(0, why)),
            result => result,
        }
    }
}

/// What follows from a step that fails by itself.
fn failure(step: Option<&Step>, why: &str) -> Stop {
    match step.map(|step| &step.work) {
        Some(Work::Run(op, name)) => refused(
            name,
            op.key_list().first().map_or(&[], |key| database::name(key)),
            why,
        ),
        Some(Work::Swap(_)) => {
            Stop::Anew(format!("the source has swapped two databases, and {why}"))
        }
        Some(Work::Libraries(_)) => {
            Stop::Refused(format!("a library of functions is refused: {why}"))
        }
        _ => Stop::Refused(why.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `.` is a command, `(` one after which its transaction goes on, and `F` a flush.
    fn cut_of(steps: &str, most: usize) -> usize {
        let step = |letter| Step {
            work: if letter == 'F' {
                Work::Flush(None)
            } else {
                Work::Nothing
            },
            after: (Stage::Copy(0), 0),
            is_open: letter == '(',
        };
        cut(&steps.chars().map(step).collect(), most)
    }

    #[test]
    fn a_transaction_of_the_source_stays_whole_if_it_fits_and_a_flush_goes_alone() {
        let cuts = [
            (".((.", 9),
            (".((.", 3),
            ("(((.", 2),
            ("((", 9),
            (".((", 9),
            ("F.", 9),
            ("..F", 9),
            ("(F", 9),
        ];
        assert_eq!(
            cuts.map(|(steps, most)| cut_of(steps, most)),
            [4, 1, 2, 0, 1, 1, 2, 1]
        );
    }
}
