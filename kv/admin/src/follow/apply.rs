//! Applies the steps of a lane in [batches](super::batch), as large as the cluster takes them.

use super::batch::{Batch, Verdict};
use super::left::Left;
use super::listing::Listing;
use super::notice::{Notice, Stop, Tell, persist, wait_after};
use super::spool::{History, failed};
use super::state::{self, Lane, Position, Stage, lane_key};
use super::steps::{Rules, Step, Steps, Work, refused};
use kv_client::Client;
use kv_redis::database;
use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{now, sleep, timeout};
use world::sync::lock;

/// Bytes of the steps of one transaction, beyond its first.
const BATCH_BYTES: usize = 4 << 20;
/// How often a lane without steps polls its record.
const IDLE_POLL: Duration = Duration::from_millis(250);
/// How often a lane that is held polls its record.
const HELD_POLL: Duration = Duration::from_millis(2);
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
                sleep(IDLE_POLL).await;
            }
        };
        let mut lane = self.enter(history).await?;
        let mut steps = self.steps(history, &lane).await?;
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
                if timeout(IDLE_POLL, more).await.is_err() {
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
                Ok(Verdict::Failed(_, why)) if self.may_skip(steps.queue.front()) => {
                    lane = self.skip(history, steps, &why).await?;
                    steps = self.steps(history, &lane).await?;
                    1
                }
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

    /// Those behind the position in a record.
    async fn steps<'h>(&'h self, history: &'h History, lane: &Lane) -> Result<Steps<'h>, Stop> {
        let position = lane.position.as_ref().ok_or(Stop::Lost)?;
        Ok(Steps::new(
            history,
            self.rules,
            position,
            self.left().await?,
        ))
    }

    async fn left(&self) -> Result<Left, Stop> {
        persist(self.tell, || Left::load(self.client, self.lane)).await
    }

    fn may_skip(&self, step: Option<&Step>) -> bool {
        let work = step.map(|step| &step.work);
        self.rules.skips_bad && matches!(work, Some(Work::Run(..) | Work::Libraries(_)))
    }

    /// Leaves out what the first step writes, which has failed. Returns the record.
    async fn skip(&self, history: &History, steps: Steps<'_>, why: &str) -> Result<Lane, Stop> {
        let step = steps
            .skip_first(self.left().await?, why)
            .ok_or(Stop::Lost)?;
        let lane = match persist(self.tell, || self.commit(history, vec![step.clone()])).await? {
            Verdict::Done(lane) => lane,
            Verdict::Failed(_, why) => return Err(Stop::Refused(why)),
        };
        if let (Work::Warn(warning), true) = (step.work, lane.stage() >= Some(step.after.0)) {
            (self.tell)(Notice::Warning(warning));
        }
        Ok(lane)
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
            sleep(HELD_POLL).await;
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
                    match batch(steps.clone(), keys, true).send(self.client).await? {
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
        batch(steps, Vec::from_iter(names), false)
            .send(self.client)
            .await
    }
}

/// What follows from a step that fails by itself.
fn failure(step: Option<&Step>, why: &str) -> Stop {
    match step.map(|step| &step.work) {
        Some(Work::Run(op, words)) => refused(
            &words[0],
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
            writes: Vec::new(),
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
