//! What the Raft task does when the members of the group change.

use super::Consensus;
use super::events::ChangeDone;
use crate::replica::error::ChangeError;
use crate::replica::members::change::explain;
use crate::replica::members::roster::Known;
use raft_protocol::{Change, Changed, Input, Role};
use std::collections::BTreeMap;

/// A change that is in the log, and the operator who waits until it is committed.
pub(super) struct Waiting {
    changed: Changed,
    done: ChangeDone,
}

impl Consensus {
    /// Changes the members on behalf of an operator.
    pub(super) fn change(&mut self, change: Change, done: ChangeDone) {
        let mut output = self.core.step(Input::Change(change));
        let changed = output.changed.take();
        self.carry_out(output);
        match changed {
            Some(Ok(changed)) => {
                self.changes.push(Waiting { changed, done });
                self.follow_members();
            }
            Some(Err(refusal)) => {
                let progress = self.shared.members.known().progress.clone();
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
        self.shared.members.publish(known);
        self.peers.introduce_anew(self.role == Role::Leader);
        // Who was removed hears about it before the connection ends.
        self.peers.follow(&self.shared.members.others(), |node| {
            followers.contains_key(&node)
        });
        if certain && !std::mem::replace(&mut self.members_changed, true) {
            self.note_change();
        }
    }

    /// Records durably that only the log knows the members.
    fn note_change(&self) {
        let shared = self.shared.clone();
        if shared.identity.read().later.changed {
            return;
        }
        world::sync::spawn(async move {
            // An error ends the replica by itself.
            let _ = shared.identity.update(|own| own.later.changed = true).await;
        });
    }
}
