//! The coordinator of a search, which takes no locks, unlike that of a transaction. It scatters
//! requests about an index to all groups, and gathers their answers. [`ScatterGather`] decides what
//! each search pass asks, and when the search is over.
//!
//! A request is routed by an *anchor*, which is any shard of the group, and the group answers for
//! all shards that it serves. Shards may move meanwhile. So a pass counts only if it is *whole*,
//! which means that its answers cover each shard exactly once.
//!
//! The loops here need no pause: a leader that is not ready works or waits for about 250 ms before
//! it says so.

use super::Index;
use crate::redis::command_context::CommandContext;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_engine::{Cluster, Failure};
use kv_redis::Reply;
use kv_redis::level::SEARCH_CURSORS;
use kv_search::messages::{Answer, Counts, IndexReply, IndexRequest, Status, Task};
use kv_search::{Command, CommandResult, Request, ScatterGather, check_size, shown};
use std::collections::BTreeMap;
use std::sync::Arc;
use world::account::Charge;
use world::clock::{Duration, timeout};
use world::codec::{decode, encode};
use xxhash_rust::xxh3::xxh3_64;

/// The longest `TIMEOUT` that a search can have.
const MAX_TIMEOUT: Duration = Duration::from_secs(120);
/// The time limit for telling the groups that a search is over. A group that is not reached forgets
/// the search by itself.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The error of a search that has timed out. It begins with the words of Redis's error.
const LATE: &str = "Timeout limit was reached, which a search can raise with TIMEOUT";

/// Sends the requests of one command about one index to all groups. When it is dropped, it tells
/// them to forget its search.
pub(super) struct Groups<'a> {
    context: &'a CommandContext,
    index: &'a Index,
    /// A shard of each group, by which requests are routed to it.
    anchors: Vec<ShardId>,
    /// The progress of the backfill (a new index's walk over the existing keys), if the last pass
    /// found it incomplete. A search that fails reports it.
    backfill: Option<Status>,
    /// The id of the search, once that has begun. Under it, each leader keeps its matches between
    /// passes.
    search: Option<u64>,
    /// What has kept the search from ending, for the error if it times out.
    delay: &'static str,
}

impl Drop for Groups<'_> {
    fn drop(&mut self) {
        let Some(id) = self.search else {
            return;
        };
        let (definition, task) = (Bytes::new(), Task::End(id));
        let (cluster, end) = (
            self.context.cluster(),
            encode(&IndexRequest { definition, task }),
        );
        for anchor in std::mem::take(&mut self.anchors) {
            let (cluster, end) = (cluster.with_timeout(END_TIMEOUT), end.clone());
            world::sync::spawn(async move { drop(cluster.search(anchor, end).await) });
        }
    }
}

impl<'a> Groups<'a> {
    pub(super) fn new(context: &'a CommandContext, index: &'a Index) -> Groups<'a> {
        Groups {
            context,
            index,
            anchors: Vec::new(),
            backfill: None,
            search: None,
            delay: "",
        }
    }

    /// Adds one of these shards as an anchor for each group that has some of them, as far as this
    /// server knows.
    fn add_anchors(&mut self, shards: impl Iterator<Item = ShardId>) {
        let (cluster, mut firsts) = (self.context.cluster(), BTreeMap::new());
        for shard in shards {
            firsts.entry(cluster.group_of(shard)).or_insert(shard);
        }
        self.anchors.extend(firsts.into_values());
    }

    /// Sends a task to all groups. Returns their replies, which cover no shard twice, and whether
    /// they cover all shards.
    async fn ask_all(&mut self, task: Task) -> CommandResult<(Vec<IndexReply>, bool)> {
        let (context, total) = (self.context, self.context.shards().await?);
        if self.anchors.is_empty() {
            self.add_anchors(0..total);
        }
        // The definition identifies the index, and lets a shard that lacks it begin to build it.
        let definition = self.index.encoded.clone();
        let (request, anchors) = (encode(&IndexRequest { definition, task }), &self.anchors);
        let call = |cluster: Cluster| async move {
            try_join_all(
                anchors
                    .iter()
                    .map(|anchor| cluster.search(*anchor, request.clone())),
            )
            .await
        };
        // `call` sends the requests. `call_everywhere` only allows it to reach any group, and gives
        // it the command's time limit. `or_refusal` turns a failure into an error reply.
        let answers = match context.engine().call_everywhere(call).await {
            Err(Failure::Unavailable(why)) => {
                Err(context.unavailable(&format!("{LATE}{}; {why}", self.delay)))
            }
            answers => context.or_refusal(answers),
        }?;
        let (mut replies, mut is_covered) = (Vec::new(), vec![false; total as usize]);
        for (anchor, answer) in std::mem::take(&mut self.anchors).into_iter().zip(answers) {
            let unreadable = || context.unavailable("the answer of a group is unreadable");
            let Answer { shards, reply } = decode(&answer).ok_or_else(unreadable)?;
            if let IndexReply::Refused(error) = reply {
                // The anchor is kept so that this group is told when the search is over. The groups
                // of the later answers are not told, and forget the search by themselves.
                self.anchors.push(anchor);
                return Err(Reply::Error(error));
            }
            // An answer is ignored if it overlaps an earlier one. Then two anchors have led to one
            // group, or a shard has moved between the answers.
            if shards
                .iter()
                .all(|shard| is_covered.get(*shard as usize) == Some(&false))
            {
                shards
                    .iter()
                    .for_each(|shard| is_covered[*shard as usize] = true);
                self.anchors.push(anchor);
                replies.push(reply);
            }
        }
        // The shards that no answer has covered get new anchors for the next pass.
        let before = self.anchors.len();
        self.add_anchors((0..total).filter(|shard| !is_covered[*shard as usize]));
        let mut sum = Status::default();
        for reply in &replies {
            if let IndexReply::Status(status) = reply {
                sum.add(status.clone());
            }
        }
        // `shards` counts the shards that have reported a status, `complete` those whose backfill
        // is done, and `progress` sums their fractions. All other shards count as complete, even if
        // no answer has covered them.
        sum.progress += f64::from(total) - sum.shards as f64;
        (sum.complete, sum.shards) = (sum.complete + u64::from(total) - sum.shards, total.into());
        self.backfill = Some(sum).filter(|sum| !sum.is_complete());
        let is_whole = self.anchors.len() == before;
        if !is_whole {
            self.delay = "; shards were moving between groups";
        }
        Ok((replies, is_whole))
    }

    /// Returns the status of the index, summed over all shards.
    pub(super) async fn status(&mut self) -> CommandResult<Status> {
        loop {
            let (mut sum, (replies, is_whole)) =
                (Status::default(), self.ask_all(Task::Status).await?);
            for reply in replies {
                if let IndexReply::Status(status) = reply {
                    sum.add(status);
                }
            }
            if is_whole {
                return Ok(sum);
            }
        }
    }

    /// Returns the cluster's statistics for scoring these words: the numbers of documents and of
    /// words, and how many documents have each of these. Without words, it asks no group.
    async fn count(&mut self, words: &[Bytes]) -> CommandResult<Counts> {
        let mut is_whole = words.is_empty();
        let mut sum = Counts::default();
        while !is_whole {
            let replies;
            (sum, (replies, is_whole)) = (
                Counts::default(),
                self.ask_all(Task::Count(words.to_vec())).await?,
            );
            for reply in replies {
                match reply {
                    IndexReply::Counts(counts) => sum.add(&counts),
                    _ => is_whole = false,
                }
            }
        }
        Ok(sum)
    }

    /// Executes search passes until the result is a snapshot, and the documents that `LIMIT`
    /// selects are loaded. `request` was parsed from `command` and `args`.
    async fn find(
        &mut self,
        request: Arc<Request>,
        command: Command,
        args: &[Bytes],
        memory: &mut Charge,
    ) -> CommandResult<ScatterGather> {
        // The statistics are taken once, before the snapshot, and only if scores are needed.
        let counts = self.count(request.scored_words()).await?;
        let id = *self.search.insert(world::random::random_u64());
        let begin = || ScatterGather::new(request.clone(), command, args, counts.clone(), id);
        let mut search = begin();
        loop {
            let task = Task::Pass(search.next_pass().clone().into());
            let (replies, is_whole) = self.ask_all(task).await?;
            let groups = replies.len();
            let results = Vec::from_iter(replies.into_iter().filter_map(|reply| match reply {
                IndexReply::Pass(result) => Some(result),
                _ => None,
            }));
            // A group has no result yet if its index is still being built, or if its scan for
            // matches goes on in the next pass.
            let is_whole = is_whole && results.len() == groups;
            let is_over = search.add_pass(results, is_whole);
            if search.next_pass().holds_writers {
                self.delay = "; writes kept changing its result";
            }
            self.charge(&search, memory).await?;
            if !is_over {
                continue;
            } else if search.cursor().is_none() || self.fetch_rows(&mut search, id, memory).await? {
                return Ok(search);
            }
            search = begin();
        }
    }

    /// Fetches the rows of a search with a cursor. Returns `false` if a group has lost its result.
    async fn fetch_rows(
        &mut self,
        search: &mut ScatterGather,
        id: u64,
        memory: &mut Charge,
    ) -> CommandResult<bool> {
        loop {
            let (replies, _) = self.ask_all(Task::Rows(id, search.fetched_rows())).await?;
            let parts = replies.into_iter().filter_map(|reply| match reply {
                IndexReply::Rows(rows) => rows,
                _ => None,
            });
            let is_over = search.add_rows(parts.collect());
            self.charge(search, memory).await?;
            if is_over != Some(false) {
                return Ok(is_over.is_some());
            }
        }
    }

    /// Charges the hits of a search to `memory`, and waits if the server is short of it.
    async fn charge(&self, search: &ScatterGather, memory: &mut Charge) -> CommandResult<()> {
        check_size(search.size(), self.context.service().searcher.limit)?;
        self.context.hold_listing(memory, search.size()).await
    }
}

/// Executes a search to its end, within its time limit. It never returns a partial result. `args`
/// are the arguments after the name of the index, and `memory` is charged for the hits.
pub(super) async fn search(
    context: &CommandContext,
    index: &Index,
    command: Command,
    args: &[Bytes],
    memory: &mut Charge,
) -> CommandResult<ScatterGather> {
    let request = Arc::new(Request::parse(index.definition.clone(), command, args)?);
    if request.cursor().is_some() {
        super::check_level(context, SEARCH_CURSORS).await?;
    }
    let requested = request.timeout.map(|time| time.min(MAX_TIMEOUT));
    // A `TIMEOUT` beyond the usual time limit needs a context whose calls may take that long.
    let longer = requested
        .filter(|time| *time > context.timeout())
        .map(|time| context.with_new_timeout(time));
    let mut groups = Groups::new(longer.as_ref().unwrap_or(context), index);
    let time = requested.unwrap_or(context.timeout());
    let result = timeout(time, async {
        // Admission has a limit for each index. The class 0 is taken by the leaders' long scans.
        let (context, class) = (groups.context, xxh3_64(&index.encoded) | 1);
        let permit = context.or_refusal(context.engine().admit_search(class).await)?;
        let search = groups.find(request, command, args, memory).await?;
        // Tells admission control that the one search has succeeded, which may raise its limit.
        permit.finish(1);
        Ok(search)
    });
    let result = result.await;
    // If a backfill was under way, its progress explains a failure better than the timeout does.
    // Its `obstacle` is why it cannot proceed, if anything prevents it.
    match (result, groups.backfill.take()) {
        (Ok(Ok(search)), _) => Ok(search),
        (_, Some(status)) => Err(context.unavailable(&format!(
            "the index `{}` is being built, and has {:.0} % of the keys{}",
            shown(&index.name),
            100.0 * status.backfill_fraction(),
            status
                .obstacle
                .map_or(String::new(), |why| format!("; {why}"))
        ))),
        (Ok(Err(error)), None) => Err(error),
        (Err(_), None) => Err(context.unavailable(&format!("{LATE}{}", groups.delay))),
    }
}
