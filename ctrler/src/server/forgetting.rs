//! The leader removes the [cancelled](crate::cancel) moves that nobody will ask about again.

use super::{leading, level};
use crate::cancel::{Concerned, FORGET_LEVEL, Move};
use crate::machine::{CommandV1, Controller, SETTLED_CANCELS_QUERY};
use crate::report::Sight;
use ctrler_client::config::{ConfigNum, Group, GroupId};
use futures_util::future::join_all;
use raft::replica::Replica;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;
use world::Boxed;
use world::clock::sleep;
use world::net::{Hello, Limits, Link};

/// Time between two looks. A move is removed at the second that finds it over, so that
/// `kvctl cancel` can read its outcome first.
const LOOK: Duration = Duration::from_secs(15);
/// Time limit for the answer of a server.
const ASK: Duration = Duration::from_secs(2);

/// What the machine says: the moves that all their groups have settled past, and those groups.
type Settled = (Vec<Concerned>, BTreeMap<GroupId, Group>);

pub(super) fn run(replica: Replica<Controller>) -> Boxed<'static, Infallible> {
    Box::pin(async move {
        let mut were_over = BTreeSet::new();
        loop {
            sleep(LOOK).await;
            let over = over(&replica).await.unwrap_or_default();
            let moves = Vec::from_iter(over.intersection(&were_over).copied());
            were_over = over;
            if !moves.is_empty() {
                let count = moves.len();
                // After a failure the next look repeats it.
                let done = leading::commit(&replica, CommandV1::ForgetCancels(moves)).await;
                debug!(count, ?done, "cancelled moves are forgotten");
            }
        }
    })
}

/// The moves that every server of their groups has left behind. `None`: not on this controller now.
async fn over(replica: &Replica<Controller>) -> Option<BTreeSet<Move>> {
    if !replica.is_leader() || level::applied(replica).await? < FORGET_LEVEL {
        return None;
    }
    let settled = leading::read(replica, SETTLED_CANCELS_QUERY.into()).await;
    let (mut moves, groups): Settled = settled.ok()?;
    let cluster = replica.identity().cluster;
    for (id, group) in groups {
        let reached = slowest(cluster, &group).await.unwrap_or(0);
        moves.retain(|one| reached > one.cancelled.1 || !one.groups.contains(&id));
    }
    Some(moves.into_iter().map(|one| one.cancelled).collect())
}

/// The oldest configuration that a server of a group is in. `None`: one does not say.
async fn slowest(cluster: Option<u128>, group: &Group) -> Option<ConfigNum> {
    let ask = |address: &String| {
        let hello = move || Hello {
            cluster,
            ..Hello::server()
        };
        let any = Arc::new(|_: &Hello| Ok(()));
        let (link, uid) = (
            Link::new(address, Limits::default(), Arc::new(hello), any),
            group.uid,
        );
        async move {
            let store = Sight::ask(&link, ASK).await?.store?;
            (store.uid == Some(uid)).then_some(store.config)
        }
    };
    let configs = join_all(group.servers.iter().map(ask)).await;
    configs.into_iter().min()?
}
