//! `cancel`: ends moves that cannot finish.

use super::args::{Common, autopilot::Cancel};
use super::table::shards;
use super::{Failure, Io, exit};
use ctrler::cancel::{self, Step};
use ctrler::change::NOT_A_MEMBER;
use ctrler_client::ClientError;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_admin::survey::{Survey, Surveyor};
use kv_client::Client;
use kv_client::api::ShardState;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use world::clock::{now, sleep};
use world::net::Hello;

/// Pause between two polls.
const POLL: Duration = Duration::from_millis(300);

/// Shards, by the group that they leave and its configuration.
type Moves = BTreeMap<(GroupId, ConfigNum), BTreeSet<ShardId>>;

/// The moves that are meant and can be cancelled, and the shards for which it is too late.
fn find(survey: &Survey, args: &Cancel) -> (Moves, BTreeSet<ShardId>) {
    let (mut moves, mut late) = (Moves::new(), BTreeSet::new());
    for group in &survey.groups {
        let Some(leader) = group.leader() else {
            continue;
        };
        let store = leader.sight().and_then(|sight| sight.store.as_ref());
        let copies = leader.said().into_iter().flat_map(|said| &said.shards);
        for copy in copies.filter(|copy| copy.state == ShardState::Leaving) {
            let is_meant = args.shards.contains(&copy.shard) || copy.peer == args.to;
            match store.filter(|_| is_meant) {
                Some(_) if copy.frozen => _ = late.insert(copy.shard),
                Some(own) => {
                    _ = moves
                        .entry((group.id, own.config))
                        .or_default()
                        .insert(copy.shard)
                }
                None => {}
            }
        }
    }
    (moves, late)
}

/// Whether a group has no moves, and is about to enter a configuration that may bring some.
fn is_on_its_way(survey: &Survey) -> bool {
    let newest = survey.config.as_ref().map_or(0, |config| config.num);
    let mut leaders = survey.groups.iter().filter_map(|group| group.leader());
    leaders.any(|leader| {
        let store = leader.sight().and_then(|sight| sight.store.as_ref());
        let mut copies = leader.said().into_iter().flat_map(|said| &said.shards);
        store.is_some_and(|own| own.config < newest) && copies.all(|copy| copy.peer.is_none())
    })
}

pub(super) async fn cancel(
    client: &Client,
    common: &Common,
    args: &Cancel,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let (ctrlers, deadline) = (client.ctrlers(), common.deadline());
    let count = ctrlers.query(None, deadline).await?.shards.len();
    if let Some(shard) = args.shards.iter().find(|shard| **shard as usize >= count) {
        let why = format!("there is no shard {shard}: the cluster has {count}");
        return Err(Failure::no(why));
    }
    let mut surveyor = Surveyor::new(common.ctrlers.0.clone(), Hello::operator, deadline);
    let (mut asked, mut until) = (Moves::new(), now() + deadline);
    let mut late = loop {
        let survey = surveyor.take().await;
        let (moves, late) = find(&survey, args);
        let is_own = |(place, _): &(_, _)| {
            args.to.is_some() || asked.is_empty() || asked.contains_key(place)
        };
        let moves = Moves::from_iter(moves.into_iter().filter(is_own));
        if moves.is_empty() && (now() > until || !is_on_its_way(&survey)) {
            break late;
        } else if now() > until {
            return Err(Failure {
                message: "the old groups have not cancelled the moves yet, and may still do so"
                    .into(),
                code: exit::UNKNOWN,
            });
        }
        for ((keeper, num), shards) in moves {
            if asked.insert((keeper, num), shards.clone()).is_none() {
                until = now() + deadline;
                let step = Step {
                    num,
                    keeper,
                    shards,
                    is_kept: false,
                };
                cancel::take(ctrlers, step, deadline)
                    .await
                    .map_err(advised)?;
            }
        }
        sleep(POLL).await;
    };
    let mut kept = BTreeSet::new();
    for (keeper, num) in asked.into_keys() {
        // It reports what it has kept before it settles.
        let fates = loop {
            let record = ctrlers.record(keeper, deadline).await?;
            let has_settled = record.is_some_and(|record| record.settled >= num);
            let mut fates = cancel::read(ctrlers, num, deadline).await?.cancels;
            fates.retain(|shard, of| of.keeper == keeper && !late.contains(shard));
            if has_settled || now() > until || fates.values().all(|of| of.is_kept) {
                break fates;
            }
            sleep(POLL).await;
        };
        for (shard, fate) in fates {
            if fate.is_kept { &mut kept } else { &mut late }.insert(shard);
        }
    }
    if args.json.json {
        io.done(json!({ "cancelled": kept, "too_late": late }));
    } else if !kept.is_empty() {
        io.done(format_args!("cancelled: {}", shards(kept.iter().copied())));
    }
    let idle = args.shards.iter().filter(|shard| !kept.contains(shard));
    match Vec::from_iter(idle.copied()) {
        _ if !late.is_empty() => Err(Failure::no(format!(
            "too late for {}: the old group has stopped serving, so the new one must finish",
            shards(late)
        ))),
        idle if !idle.is_empty() || kept.is_empty() => Err(Failure::no(format!(
            "no leader that answers is handing over {}",
            match args.to {
                Some(to) => format!("a shard to group {to}: see `kvctl status`"),
                None => format!(
                    "{}: see `kvctl status`. A move that waits behind another one is cancelled \
                     with it, by --to GROUP",
                    shards(idle)
                ),
            }
        ))),
        _ => Ok(()),
    }
}

fn advised(error: ClientError) -> ClientError {
    match error {
        ClientError::Invalid(why) if why.contains(NOT_A_MEMBER) => ClientError::Invalid(format!(
            "{why}. It is leaving, so first give its shards to another one with `kvctl move`"
        )),
        error => error,
    }
}
