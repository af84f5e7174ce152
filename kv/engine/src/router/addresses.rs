//! Keeps the router's addresses of the groups current, from the directory and the controllers'
//! records. Configurations do not suffice: they have the addresses with which a group joined, and
//! none of a group that left.
//!
//! The *directory* lists where the members of each group are. Every server and client keeps one,
//! and its *finder* keeps that current by asking servers for theirs.

use super::configuration::REFRESH_DEADLINE;
use super::former_owner::LOOK_UP_SPACING;
use super::{Router, State};
use ctrler_client::config::GroupId;
use futures_util::future::join;
use std::sync::Arc;

impl Router {
    /// Takes over what has changed in the directory.
    pub(super) fn follow_directory(&self, state: &mut State) {
        let finder = self.ctrlers.finder();
        let changes = Some(finder.changes());
        if std::mem::replace(&mut state.followed, changes) == changes {
            return;
        }
        for (id, group) in &mut state.groups {
            let Some(location) = finder.location(*id) else {
                continue;
            };
            let located = location.addresses();
            if located != group.located {
                // While a group has its first members, the addresses with which it joined still
                // count: an operator may have given those by which clients reach them.
                let are_first = location
                    .members
                    .iter()
                    .copied()
                    .eq(1..=located.len() as u64);
                let joined = if are_first { &group.joined[..] } else { &[] };
                group.set_servers(&finder.addresses(*id, joined));
                group.located = located;
            }
        }
    }

    /// Requests a group's record and the directory in the background. Does nothing while a request
    /// for the group is running.
    pub(super) fn look_up(self: &Arc<Self>, group: GroupId) {
        if !self.state().looking_up.insert(group) {
            return;
        }
        let router = self.clone();
        world::sync::spawn(async move {
            let finder = router.ctrlers.finder();
            // Records that requests to the group fail. A server then checks whether it is cut off.
            finder.suspect(group);
            let record = router.ctrlers.record(group, REFRESH_DEADLINE);
            let (record, ()) = join(record, finder.refresh()).await;
            if let Ok(Some(record)) = record {
                let servers = finder.addresses(group, &record.group.servers);
                (router.state().groups.entry(group).or_default()).set_servers(&servers);
                router.changed.notify_waiters();
            } else if finder.location(group).is_some() {
                let mut state = router.state();
                state.groups.entry(group).or_default();
                state.followed = None;
            }
            world::clock::sleep(LOOK_UP_SPACING).await;
            router.state().looking_up.remove(&group);
        });
    }
}
