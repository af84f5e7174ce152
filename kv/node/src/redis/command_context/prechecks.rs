//! *Prechecks* are reads that come before a write, and may show that it would change nothing: an
//! `EXEC` whose `WATCH` is broken, or a poll of a stream that finds nothing. The command is then
//! answered without a log entry.
//!
//! A precheck runs once, before any attempt of its write is sent. A later one could see what that
//! write has done. If a precheck fails or takes long, the write is sent as it would be without it.

use super::CommandContext;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_engine::ReplyBudget;
use kv_engine::timeouts::WaitTarget;
use kv_machine::query::{Answer, Asked, Query};
use kv_redis::level::TRANSACTIONS;
use kv_redis::polls::StreamPoll;
use kv_redis::{Kind, Reply};
use kv_wire::question::{MAX_QUESTIONS, Question, QuestionReply, Questions};
use kv_wire::slot;
use kv_wire::txn::{ABSENT, Claim, Claims, KeyState, ShardRead};
use std::collections::BTreeMap;
use world::clock::{timeout, unix_ms};

/// A precheck has the time of its command divided by this. The rest is for the write.
const TIME_DIVISOR: u32 = 4;

/// Watched keys, each with the version that it had when it was first watched.
pub(in crate::redis) type Versions = BTreeMap<Bytes, Option<u64>>;

/// Whether the state of a key proves a change after it had the version `seen`. A state from before
/// that moment proves none.
fn has_changed(state: &KeyState, seen: Option<u64>) -> bool {
    let Some(seen) = seen else {
        return state.exists();
    };
    // The version of an absent key is at least the last one that it had.
    let (last, watched) = (state.version & !ABSENT, seen & !ABSENT);
    match (seen < ABSENT, state.exists()) {
        (true, false) => last >= watched,
        // A change of a stream's consumer groups raises its version, and may break no `WATCH`.
        (true, true) => last > watched && state.kind != Kind::Stream,
        (false, _) => last > watched,
    }
}

/// Whether the read of a claim proves that one of its watched keys has changed.
fn shows_change(claim: &Claim, shard_read: &ShardRead, versions: &Versions) -> bool {
    let mut states = claim.keys.keys().zip(&shard_read.key_states);
    states.any(|(key, state)| has_changed(state, versions[key]))
}

/// The claims that read the states of watched keys without their values.
fn claims_of(versions: &Versions, shards: u32) -> Claims {
    let mut by_shard = BTreeMap::<ShardId, Vec<(Bytes, bool)>>::new();
    for key in versions.keys() {
        let keys = by_shard.entry(slot::shard(key, shards)).or_default();
        keys.push((key.clone(), false));
    }
    let claim = |(shard, keys): (ShardId, Vec<(Bytes, bool)>)| {
        let claim = Claim {
            keys: keys.into_iter().collect(),
            ..Claim::default()
        };
        (shard, claim)
    };
    by_shard.into_iter().map(claim).collect()
}

impl CommandContext {
    /// The reply to an `EXEC` that need not be sent, because one of its watched keys has changed.
    /// `None`: it must be sent.
    pub(in crate::redis) async fn reply_of_broken_watch(
        &self,
        versions: Versions,
    ) -> Option<Reply> {
        if self.level() < TRANSACTIONS {
            return None;
        }
        let check = async {
            let claims = claims_of(&versions, self.engine().shards().await.ok()?);
            if self.seems_unchanged(&claims, &versions).await {
                return None;
            }
            let shard_reads = self.cluster().read_all_shards(&claims, 0).await.ok()?;
            let is_broken = claims.iter().any(|(shard, claim)| {
                let shard_read = shard_reads.get(shard);
                shard_read.is_some_and(|shard_read| shows_change(claim, shard_read, &versions))
            });
            if is_broken {
                world::mark!("watch: a read shows that it is broken");
            }
            is_broken.then_some(Reply::NullArray)
        };
        self.precheck(check).await
    }

    /// Whether this member's own state has all watched keys unlocked and unchanged. That costs no
    /// round trip, and may be out of date. It only decides whether they are read linearizably.
    async fn seems_unchanged(&self, claims: &Claims, versions: &Versions) -> bool {
        if versions.len() > MAX_QUESTIONS {
            return false;
        }
        let mut questions = Vec::with_capacity(claims.len());
        for (shard, claim) in claims {
            questions.push(Question::ReadKeys(*shard, Box::new(claim.clone()), 0));
        }
        let limit = 0;
        let asked = Asked {
            questions: Questions { questions, limit }.into(),
            programs: Vec::new(),
            now: None,
        };
        let inspected = (self.port.service.replica).inspect_typed(Query::Each(asked.into()));
        let Ok((Answer::Each(answers), _charge)) = inspected.await else {
            return false;
        };
        let mut each = claims.values().zip(&answers);
        answers.len() == claims.len()
            && each.all(|(claim, (_, answer))| match answer {
                QuestionReply::KeysRead(shard_read) => !shows_change(claim, shard_read, versions),
                _ => false,
            })
    }

    /// The reply to a poll that need not be sent, because its dry run finds nothing. `None`: it
    /// must be sent.
    pub(in crate::redis) async fn reply_of_dry_run(&self, poll: &StreamPoll) -> Option<Reply> {
        let check = async {
            // A failure of the dry run must not count against the time of the connection. Its
            // reply has no entries, so it needs no limit and no charge.
            let (context, budget) = (self.detached(), ReplyBudget::new(usize::MAX, None));
            // `false`: on the cluster port, a follower redirects a poll as it does every write.
            let reply = context.read(poll.dry_run(unix_ms()), false, &budget).await;
            let reply = reply.ok().filter(|reply| poll.has_found_nothing(reply))?;
            world::mark!("poll: its dry run finds nothing");
            Some(reply)
        };
        self.precheck(check).await
    }

    /// Runs a precheck in the place that its write has among the connection's writes: after those
    /// whose outcome is unknown. Returns the command's reply, if there is one.
    async fn precheck(&self, check: impl Future<Output = Option<Reply>>) -> Option<Reply> {
        if let Err(failure) = self.engine().settle().await {
            return Some(self.refusal(failure));
        }
        let left = self.step_deadline(WaitTarget::AllGroups).ok()?.left();
        let time = left.min(self.timeout()) / TIME_DIVISOR;
        timeout(time, check).await.ok().flatten()
    }
}
