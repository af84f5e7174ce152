//! Cancelled moves. In the layouts of both groups, the shard keeps the owner of the configuration
//! and gets the old one as its holder, until a later configuration moves it.

use super::handover::discard;
use super::journal::drop_journal;
use crate::features::apply::Apply;
use crate::features::shards::Shards;
use crate::formats::command::{Ack, refused};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_wire::api::ShardState;
use raft::store::StoreError;

/// Goes on serving a Leaving shard. Of a frozen one, the new owner may have all.
pub(crate) fn keep(
    apply: &mut Apply<'_>,
    shard: ShardId,
    num: ConfigNum,
) -> Result<Ack, StoreError> {
    match apply.shards.fenced(shard, num, ShardState::Leaving) {
        Some(here) if !here.frozen => {}
        _ => return refused("frozen, or not leaving in this configuration"),
    }
    drop_journal(apply.shards, apply.tombstones, apply.rows, shard)?;
    let here = apply.shards.row_mut(shard);
    *here = here.served();
    let own_group = apply.shards.group();
    apply.shards.put_holder(apply.rows, shard, own_group)?;
    Ok(Ack::Done)
}

/// Drops what has arrived of a shard that its old owner has kept.
pub(crate) fn abandon(
    apply: &mut Apply<'_>,
    shard: ShardId,
    num: ConfigNum,
    keeper: GroupId,
) -> Result<Ack, StoreError> {
    if apply
        .shards
        .fenced(shard, num, ShardState::Arriving)
        .is_none()
    {
        return refused("not arriving in this configuration");
    }
    discard(apply, shard)?;
    apply.shards.put_holder(apply.rows, shard, keeper)?;
    Ok(Ack::Done)
}

/// Names the group that really has an Arriving shard. The other one has never had a row to send.
pub(crate) fn redirect(
    shards: &mut Shards,
    shard: ShardId,
    num: ConfigNum,
    from: GroupId,
) -> Result<Ack, StoreError> {
    match shards.fenced(shard, num, ShardState::Arriving) {
        Some(here) if here.peer != Some(from) => here.peer = Some(from),
        _ => return refused("not arriving from another group in this configuration"),
    }
    Ok(Ack::Done)
}
