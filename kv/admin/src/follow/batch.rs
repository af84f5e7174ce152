//! The transaction that applies steps. It reads the lane's position, takes the steps behind that,
//! and stores the new one. So it can be repeated, whatever has become of it.

use super::ends;
use super::notice::Stop;
use super::state::{self, Lane, Position};
use super::steps::{Step, Work};
use crate::foreign::libraries::{self, Libraries};
use crate::foreign::reason;
use bytes::Bytes;
use kv_client::{Client, Op, Outcome};
use kv_redis::commands::keys::swap;
use kv_redis::{Kind, Reply, Write, database};
use kv_wire::txn::claims;
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeSet;

pub(super) struct Batch {
    /// That of the record.
    pub key: Bytes,
    pub owner: u64,
    /// The copy and the id of its position.
    pub history: (u64, String),
    pub steps: Vec<Step>,
    /// The keys that its only step flushes, or the names that it swaps.
    pub listed: Vec<Bytes>,
    /// That step goes on in another one.
    pub is_part: bool,
}

pub(super) enum Verdict {
    /// The record behind it.
    Done(Lane),
    /// The step at this place has failed, and nothing has changed.
    Failed(usize, String),
}

impl Batch {
    pub async fn send(self, client: &Client) -> Result<Verdict, Stop> {
        let ops = self.ops(self.steps.iter().enumerate()).1;
        let (claims, further) = (
            claims(&ops, state::shards(client).await?),
            self.further_keys(),
        );
        let runs_lua = matches!(
            self.steps.first(),
            Some(Step {
                work: Work::Libraries(_),
                ..
            })
        );
        let count = self.steps.len();
        match state::transact(client, claims, further, runs_lua, move |keys| {
            self.run(keys)
        })
        .await
        {
            Err(Stop::Refused(why)) if count == 1 => Ok(Verdict::Failed(0, why)),
            result => result,
        }
    }

    fn ops<'a>(&self, steps: impl Iterator<Item = (usize, &'a Step)>) -> (Vec<usize>, Vec<Op>) {
        let ops = |(place, step): (usize, &'a Step)| {
            let own = match &step.work {
                Work::Run(op, _) => Some(op.clone()),
                Work::Flush(_) if self.is_part => {
                    Some(kv_redis::Op::Write(Write::Delete(self.listed.clone())))
                }
                _ => None,
            };
            let further = if self.is_part { &[][..] } else { &step.writes };
            let all = own.into_iter().chain(further.iter().cloned());
            all.map(move |op| (place, Op::Redis(op)))
        };
        steps.flat_map(ops).unzip()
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

    fn run(&self, keys: &mut Workspace<'static>) -> Result<Verdict, Stop> {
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
        keys: &mut Workspace<'static>,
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
        let (mut failure, mut lacking) = (None, BTreeSet::new());
        for read in ends::reads(&ops) {
            let before = keys.count_missing_pages();
            if read.execute(keys).is_err() && keys.count_missing_pages() > before {
                lacking.extend(read.key_list().into_iter().cloned());
            }
        }
        for (place, op) in places.into_iter().zip(&ops) {
            // A run that lacks a page is repeated. It goes on only to find further ones.
            let waits = || op.key_list().into_iter().any(|key| lacking.contains(key));
            if keys.has_missing_pages() && (waits() || !may_have_pages(keys, op)) {
                continue;
            }
            keys.adds |= op.adds();
            let why = match keys.run_one(op) {
                Outcome::Reply(error @ Reply::Error(_)) => reason(error),
                Outcome::TooLarge(why) => why,
                _ => continue,
            };
            failure.get_or_insert((place, why));
        }
        failure.map_or(Ok(()), Err)
    }
}

fn may_have_pages(keys: &Workspace, op: &Op) -> bool {
    let is_collection = |key| {
        keys.peek(key)
            .is_some_and(|found| found.kind != Kind::String)
    };
    op.key_list()
        .into_iter()
        .any(|key| is_collection(key) || keys.has_blocks(key))
}
