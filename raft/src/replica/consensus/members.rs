//! What the Raft task does when the members of the group change.

use super::Consensus;
use crate::replica::error::ChangeError;
use crate::replica::member_change::explain;
use crate::replica::members::Known;
use crate::replica::shared::ChangeDone;
use raft_protocol::{Change, Changed, Core, Input, Role};
use std::collections::BTreeMap;
use std::time::Duration;
use world::sync::lock;

/// A change that is in the log, and the operator who waits until it is committed.
pub(super) struct Waiting {
    changed: Changed,
    done: ChangeDone,
}

impl Known {
    /// The members as a core knows them. `tick` is the length of its ticks.
    pub(in crate::replica) fn of(core: &Core, tick: Duration) -> Known {
        let status = core.status();
        let progress = |(node, matched): &(u64, u64)| {
            let silent = core.silent(*node).map(|ticks| tick * ticks);
            (*node, (status.last_index - matched, silent))
        };
        Known {
            membership: core.membership().clone(),
            index: core.membership_index(),
            committed: status.commit >= core.membership_index(),
            commit: status.commit,
            progress: status.matched.iter().map(progress).collect(),
        }
    }
}

impl Consensus {
    /// Changes the members on behalf of an operator.
    pub(super) fn change(&mut self, change: Change, done: ChangeDone) {
        if let Some(node) = self.peers.outdated() {
            let reason = format!(
                "node {node} runs a version in which members cannot change: upgrade it first"
            );
            let _ = done.send(Err(ChangeError::Refused(reason)));
            return;
        }
        let mut output = self.core.step(Input::Change(change));
        let changed = output.changed.take();
        self.carry_out(output);
        match changed {
            Some(Ok(changed)) => {
                self.changes.push(Waiting { changed, done });
                self.follow_members();
            }
            Some(Err(refusal)) => {
                let progress = lock(&self.shared.members).progress.clone();
                let error = explain(refusal, self.shared.options.group, &progress);
                let _ = done.send(Err(error));
            }
            None => {}
        }
    }

    /// Answers the operators whose changes are committed, or may be lost.
    pub(super) fn finish_changes(&mut self) {
        if self.changes.is_empty() {
            return;
        }
        let status = self.core.status();
        for Waiting { changed, done } in std::mem::take(&mut self.changes) {
            let leads = (status.role, status.term) == (Role::Leader, changed.term);
            if !leads {
                // Another entry may be committed at that index.
                let _ = done.send(Err(ChangeError::Unknown));
            } else if status.commit >= changed.index {
                let _ = done.send(Ok(changed.node));
            } else {
                self.changes.push(Waiting { changed, done });
            }
        }
    }

    /// Publishes the members, and connects to those that are new. Called at every tick.
    pub(super) fn follow_members(&mut self) {
        let known = Known::of(&self.core, self.shared.options.tick);
        let followers: BTreeMap<_, _> = known.progress.clone();
        let certain = known.committed && !known.membership.is_unchanged();
        *lock(&self.shared.members) = known;
        self.peers.introduce_anew(self.role == Role::Leader);
        // Who was removed hears about it before the connection ends.
        self.peers
            .follow(&self.shared.others(), |node| followers.contains_key(&node));
        if certain && !std::mem::replace(&mut self.members_changed, true) {
            self.note_change();
        }
    }

    /// Records durably that only the log knows the members.
    fn note_change(&self) {
        let shared = self.shared.clone();
        if lock(&shared.identity).later.changed {
            return;
        }
        tokio::spawn(async move {
            // An error ends the replica by itself.
            let _ =
                crate::replica::handshake::update(&shared, |own| own.later.changed = true).await;
        });
    }
}
