//! Asks all groups about an index. Each answers for all shards that it serves, so a round is
//! *whole* when the answers have each shard once.

use super::Index;
use crate::redis::command_context::CommandContext;
use crate::server::service::search::check_size;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_engine::{Cluster, Failure};
use kv_redis::Reply;
use kv_search::messages::{Answer, Counts, IndexReply, IndexRequest, Status, Task};
use kv_search::{Command, CommandResult, Request, ScatterGather, shown};
use std::collections::BTreeMap;
use std::sync::Arc;
use world::account::Charge;
use world::clock::{Duration, timeout};
use world::codec::{decode, encode};
use xxhash_rust::xxh3::xxh3_64;

/// The most time that a search may ask for.
const LONGEST: Duration = Duration::from_secs(120);
/// The time in which the groups are told that a search is over. Later they forget it themselves.
const FAREWELL: Duration = Duration::from_secs(1);

/// It begins with the words of Redis.
const LATE: &str = "Timeout limit was reached, which a search can raise with TIMEOUT";

pub(super) struct Groups<'a> {
    store: &'a CommandContext,
    index: &'a Index,
    /// A shard of each group. Requests follow these.
    anchors: Vec<ShardId>,
    /// That of the last round, if it has found a backfill.
    backfill: Option<Status>,
    /// The search that they keep something of.
    search: Option<u64>,
}

impl Drop for Groups<'_> {
    fn drop(&mut self) {
        let Some(id) = self.search else {
            return;
        };
        let (definition, task) = (Bytes::new(), Task::End(id));
        let (cluster, end) = (
            self.store.cluster(),
            encode(&IndexRequest { definition, task }),
        );
        for anchor in std::mem::take(&mut self.anchors) {
            let (cluster, end) = (cluster.with_timeout(FAREWELL), end.clone());
            world::sync::spawn(async move { drop(cluster.search(anchor, end).await) });
        }
    }
}

impl<'a> Groups<'a> {
    pub(super) fn new(store: &'a CommandContext, index: &'a Index) -> Groups<'a> {
        Groups {
            store,
            index,
            anchors: Vec::new(),
            backfill: None,
            search: None,
        }
    }

    /// Adds one of these shards for each group that seems to have some.
    fn anchor(&mut self, shards: impl Iterator<Item = ShardId>) {
        let (cluster, mut firsts) = (self.store.cluster(), BTreeMap::new());
        for shard in shards {
            firsts.entry(cluster.group_of(shard)).or_insert(shard);
        }
        self.anchors.extend(firsts.into_values());
    }

    /// What the groups have told, and whether that is whole.
    async fn round(&mut self, task: Task) -> CommandResult<(Vec<IndexReply>, bool)> {
        let (store, total) = (self.store, self.store.shards().await?);
        if self.anchors.is_empty() {
            self.anchor(0..total);
        }
        let definition = self.index.encoded.clone();
        let (ask, anchors) = (encode(&IndexRequest { definition, task }), &self.anchors);
        let call = |cluster: Cluster| async move {
            try_join_all(anchors.iter().map(|own| cluster.search(*own, ask.clone()))).await
        };
        let answers = match store.context().call_everywhere(call).await {
            Err(Failure::Unavailable(why)) => Err(store.unavailable(&format!("{LATE}; {why}"))),
            answers => store.told(answers),
        }?;
        let (mut all, mut is_covered) = (Vec::new(), vec![false; total as usize]);
        for (anchor, answer) in std::mem::take(&mut self.anchors).into_iter().zip(answers) {
            let unreadable = || store.unavailable("the answer of a group is unreadable");
            let Answer { shards, told } = decode(&answer).ok_or_else(unreadable)?;
            if let IndexReply::Refused(error) = told {
                self.anchors.push(anchor);
                return Err(Reply::Error(error));
            }
            // Two anchors have led to one group, or a shard has moved between the answers.
            if shards
                .iter()
                .all(|own| is_covered.get(*own as usize) == Some(&false))
            {
                shards
                    .iter()
                    .for_each(|own| is_covered[*own as usize] = true);
                self.anchors.push(anchor);
                all.push(told);
            }
        }
        let before = self.anchors.len();
        self.anchor((0..total).filter(|shard| !is_covered[*shard as usize]));
        let mut sum = Status::default();
        for told in &all {
            if let IndexReply::Status(own) = told {
                sum.add(own.clone());
            }
        }
        sum.progress += f64::from(total) - sum.shards as f64;
        (sum.complete, sum.shards) = (sum.complete + u64::from(total) - sum.shards, total.into());
        self.backfill = Some(sum).filter(|sum| !sum.is_complete());
        Ok((all, self.anchors.len() == before))
    }

    /// The sums of all shards.
    pub(super) async fn status(&mut self) -> CommandResult<Status> {
        loop {
            let (mut sum, (all, is_whole)) = (Status::default(), self.round(Task::Status).await?);
            for told in all {
                if let IndexReply::Status(own) = told {
                    sum.add(own);
                }
            }
            if is_whole {
                return Ok(sum);
            }
        }
    }

    async fn count(&mut self, words: &[Bytes]) -> CommandResult<Counts> {
        let mut is_whole = words.is_empty();
        let mut sum = Counts::default();
        while !is_whole {
            let all;
            (sum, (all, is_whole)) = (
                Counts::default(),
                self.round(Task::Count(words.to_vec())).await?,
            );
            for told in all {
                match told {
                    IndexReply::Counts(own) => sum.add(&own),
                    _ => is_whole = false,
                }
            }
        }
        Ok(sum)
    }

    async fn find(
        &mut self,
        request: Arc<Request>,
        sent: (Command, &[Bytes]),
        memory: &mut Charge,
    ) -> CommandResult<ScatterGather> {
        let counts = self.count(request.scored_words()).await?;
        let id = *self.search.insert(world::random::random_u64());
        let mut rounds = ScatterGather::new(request, sent, counts, id);
        loop {
            let look = Task::Pass(rounds.look().clone().into());
            let (all, is_whole) = self.round(look).await?;
            let groups = all.len();
            let seen = Vec::from_iter(all.into_iter().filter_map(|told| match told {
                IndexReply::Pass(seen) => Some(seen),
                _ => None,
            }));
            let is_whole = is_whole && seen.len() == groups;
            let is_over = rounds.take(seen, is_whole);
            check_size(rounds.size(), self.store.capacity().read)?;
            self.store.hold_listing(memory, rounds.size()).await?;
            if is_over {
                return Ok(rounds);
            }
        }
    }
}

/// Carries a search out to its end. It has no result unless that is complete.
pub(super) async fn search(
    store: &CommandContext,
    index: &Index,
    command: Command,
    args: &[Bytes],
    memory: &mut Charge,
) -> CommandResult<ScatterGather> {
    let request = Arc::new(Request::parse(index.definition.clone(), command, args)?);
    let own = request.timeout.map(|time| time.min(LONGEST));
    let longer = own
        .filter(|own| *own > store.timeout())
        .map(|own| store.anew(own));
    let mut groups = Groups::new(longer.as_ref().unwrap_or(store), index);
    let time = own.unwrap_or(store.timeout());
    let found = timeout(time, async {
        let (store, class) = (groups.store, xxh3_64(&index.encoded) | 1);
        let permit = store.told(store.context().admit_search(class).await)?;
        let rounds = groups.find(request, (command, args), memory).await?;
        permit.finish(1);
        Ok(rounds)
    });
    let found = found.await;
    match (found, groups.backfill.take()) {
        (Ok(Ok(rounds)), _) => Ok(rounds),
        (_, Some(status)) => Err(store.unavailable(&format!(
            "the index `{}` is being built, and has {:.0} % of the keys{}",
            shown(&index.name),
            100.0 * status.share(),
            status
                .obstacle
                .map_or(String::new(), |why| format!("; {why}"))
        ))),
        (Ok(Err(error)), None) => Err(error),
        (Err(_), None) => Err(store.unavailable(LATE)),
    }
}
