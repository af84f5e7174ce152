//! Orders to the controllers in the middle of other faults: joins, leaves and moves of shards.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::{Down, Fault};
use crate::sim::campaign::liveness::leading;
use crate::sim::campaign::orders::Change;
use crate::sim::faults::between;
use ctrler::cancel;
use ctrler_client::ClientError;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::random::random_u64;
use world::sync::lock;

/// Limit for an order to the controllers.
const ORDER: Duration = Duration::from_secs(20);
/// Limit for the order of a sender that gives up early.
const HURRY: Duration = Duration::from_millis(1500);
/// When a group reports that it holds nothing, its leader's status page shows that within this
/// time.
const SHOWN: Duration = Duration::from_secs(5);

impl Nemesis {
    /// Gives the controllers an order. It is no violation when they refuse it or cannot be reached.
    pub(super) async fn configuration(&self, running: &Running<'_>) {
        match running.fault {
            Fault::Move { shard, group } => {
                let moved = self.move_shard(*shard, *group).await;
                self.works(running, moved);
            }
            Fault::Join(groups) => {
                let joined = self.join(groups).await;
                self.works(running, joined);
            }
            Fault::Leave { groups, shutdown } => {
                let left = self.leave(groups, *shutdown).await;
                self.works(running, left);
            }
            Fault::BackAndForth {
                shard,
                a,
                b,
                every_ms,
            } => {
                let back_and_forth = async {
                    for group in [*a, *b].into_iter().cycle() {
                        let moved = self.move_shard(*shard, group).await;
                        self.works(running, moved);
                        sleep(ms(*every_ms)).await;
                    }
                };
                let _ = timeout(running.long, back_and_forth).await;
            }
            Fault::Wander { every_ms } => {
                let (options, controller) =
                    (&self.plan.options, self.machines.cluster.controller());
                let wander = async {
                    loop {
                        sleep(between(0, *every_ms)).await;
                        let shard = random_u64() as usize % options.shards as usize;
                        if let Ok(config) = controller.query(None, ORDER).await {
                            let skipped = random_u64() % (options.groups - 1).max(1);
                            let group =
                                1 + (config.shards[shard].unwrap_or(0) + skipped) % options.groups;
                            let moved = self.move_shard(shard as ShardId, group).await;
                            self.works(running, moved);
                            self.machines.cluster.until_settled().await;
                        }
                    }
                };
                let _: Result<(), _> = timeout(running.long, wander).await;
            }
            Fault::Cancels { every_ms } => {
                let cancels = async {
                    loop {
                        sleep(between(0, *every_ms)).await;
                        self.works(running, self.cancel().await.is_some());
                    }
                };
                let _: Result<(), _> = timeout(running.long, cancels).await;
            }
            Fault::FalseArrival { shard } => {
                let lies = async {
                    loop {
                        let told = self.claim_arrival(*shard).await;
                        self.works(running, told.is_some());
                        sleep(ms(20)).await;
                    }
                };
                let _: Result<(), _> = timeout(running.long, lies).await;
            }
            other => unreachable!("no order to the controllers: {other:?}"),
        }
    }

    /// True when the move made a configuration. Shards of the spared group stay where they are.
    async fn move_shard(&self, shard: ShardId, group: GroupId) -> bool {
        let controller = self.machines.cluster.controller();
        if self.spared.contains(&shard) {
            return false;
        }
        let patience = match random_u64().is_multiple_of(4) {
            true => HURRY,
            false => ORDER,
        };
        let moved = controller.move_shard(shard, group, patience).await;
        self.made(moved.as_ref(), Change::Move(shard, group))
    }

    /// Asks that one move be cancelled, of the configuration that a group is in or of the newest.
    /// `None`: there is none, or that is refused.
    async fn cancel(&self) -> Option<()> {
        let controller = self.machines.cluster.controller();
        let (records, newest) = (controller.records(HURRY), controller.query(None, HURRY));
        let (records, newest) = (records.await.ok()?, newest.await.ok()?.num);
        let next = Vec::from_iter(
            records
                .values()
                .map(|record| newest.min(record.settled + 1)),
        );
        let num = *next.get(random_u64() as usize % next.len().max(1))?;
        let then = controller.query(Some(num), HURRY).await.ok()?;
        let before = controller
            .query(Some(num.checked_sub(1)?), HURRY)
            .await
            .ok()?;
        let owners = (0..).zip(before.shards.iter().zip(&then.shards));
        let moves = Vec::from_iter(owners.filter(|(_, (from, to))| from != to));
        let (shard, (keeper, _)) = moves.get(random_u64() as usize % moves.len().max(1))?;
        let step = cancel::Step {
            num,
            keeper: (**keeper)?,
            shards: [*shard].into(),
            is_kept: false,
        };
        cancel::take(&controller, step, HURRY).await.ok()
    }

    /// Says in the name of a shard's newest owner that it has the shard. `None`: there is no owner,
    /// or the controllers do not answer.
    async fn claim_arrival(&self, shard: ShardId) -> Option<()> {
        let cluster = &self.machines.cluster;
        let controller = cluster.controller();
        let config = controller.query(None, HURRY).await.ok()?;
        let owner = (*config.shards.get(shard as usize)?)?;
        let identity = config.groups.get(&owner)?;
        let settled = controller.settled(owner, identity.clone(), config.num, true, HURRY);
        settled.await.ok()?;
        let party = |group, uid| GroupRef { group, uid };
        for (group, other) in config.groups.iter().filter(|(group, _)| **group != owner) {
            let arrived = MoveCall {
                from: party(owner, identity.uid),
                to: party(*group, other.uid),
                num: config.num,
                request: MoveRequest::Arrived {
                    shards: vec![shard],
                },
            };
            for node in cluster.members(*group) {
                cluster.ask_as_a_group(*group, node, &arrived).await;
            }
        }
        Some(())
    }

    /// True when a group joined.
    async fn join(&self, groups: &[GroupId]) -> bool {
        let cluster = &self.machines.cluster;
        let controller = cluster.controller();
        let mut joining = BTreeMap::new();
        for group in groups {
            self.reopen(*group);
            if let Ok(identity) = timeout(ms(3000), cluster.identify(*group)).await {
                joining.insert(*group, identity);
            }
        }
        // One by one: a group that is a member already would spoil an order for all of them.
        let mut any = false;
        for (group, identity) in joining {
            // First of all: another join may end while the configuration is asked for.
            let number = self.orders.joins(group);
            let before = controller.query(None, ORDER).await;
            let new = before.is_ok_and(|c| !c.groups.contains_key(&group));
            let joined = controller.join([(group, identity)].into(), ORDER).await;
            any |= self.made(joined.as_ref(), Change::Join(group));
            if matches!(joined, Err(ClientError::Unknown(_))) {
                continue;
            }
            let alone = self.orders.joined(group, number);
            if let (true, true, Err(ClientError::Invalid(why))) = (new, alone, &joined) {
                assert!(
                    !why.contains("a member already"),
                    "I9: group {group} was no member and nobody else joined it, but: {why}"
                );
            }
        }
        any
    }

    /// True when a group left.
    async fn leave(&self, groups: &[GroupId], shutdown: bool) -> bool {
        let controller = self.machines.cluster.controller();
        let mut any = false;
        for group in groups {
            let left = controller.leave(vec![*group], ORDER).await;
            any |= self.made(left.as_ref(), Change::Leave(*group));
            if let (Ok(num), true) = (left, shutdown) {
                self.shut_when_done(*group, num).await;
            }
        }
        any
    }

    /// Notes a confirmed order. True when it made a configuration.
    fn made(&self, answer: Result<&ConfigNum, &ClientError>, change: Change) -> bool {
        answer.is_ok_and(|num| {
            self.orders.made(*num, change);
            self.newest.seen(*num);
            true
        })
    }

    /// Waits until the controllers record that a group which left holds nothing, and shuts it down.
    /// Gives up after [`ORDER`].
    async fn shut_when_done(&self, group: GroupId, since: ConfigNum) {
        let cluster = &self.machines.cluster;
        let controller = cluster.controller();
        let done = async {
            loop {
                let record = controller.record(group, ORDER).await;
                if matches!(record, Ok(Some(r)) if r.settled >= since && !r.holds) {
                    return;
                }
                sleep(ms(200)).await;
            }
        };
        if timeout(ORDER, done).await.is_err() {
            return;
        }
        self.holds_nothing(group).await;
        if lock(&self.shut).insert(group) {
            for key in cluster.group(group) {
                self.machines.hold(key, Down::Graceful).await;
            }
        }
    }

    /// A group that may be shut down has no shard, unless it is given one again.
    ///
    /// # Panics
    /// When its leader still shows a shard after [`SHOWN`], in the configuration that the group has
    /// settled (I12).
    async fn holds_nothing(&self, group: GroupId) {
        let controller = self.machines.cluster.controller();
        let Ok(Some(record)) = controller.record(group, ORDER).await else {
            return;
        };
        let since = world::clock::now();
        while let Some((_, page)) = leading(&self.machines, group).await {
            if record.holds || page.config != record.settled || page.shards.is_empty() {
                return;
            }
            assert!(
                since.elapsed() < SHOWN,
                "I12: group {group} reports that it holds nothing in configuration {}, but has {:?}",
                record.settled,
                page.shards
            );
            sleep(ms(200)).await;
        }
    }

    /// Starts a group that was shut down.
    fn reopen(&self, group: GroupId) {
        if lock(&self.shut).remove(&group) {
            for key in self.machines.cluster.group(group) {
                self.machines.release(key);
            }
        }
    }
}
