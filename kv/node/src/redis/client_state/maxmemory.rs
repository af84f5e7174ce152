//! Refuses the commands that add data while their database is [full](crate::redis::fullness).

use super::{ClientState, Completion, Dispatched, Phase};
use crate::redis::fullness::out_of_memory;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{Action, Command, Control};

fn bytes(command: &Command, request: &[Bytes]) -> Option<u64> {
    let words = || {
        request
            .iter()
            .map(|word| word.len() as u64 + 16)
            .sum::<u64>()
    };
    command.has("denyoom").then(|| words() + 64)
}

impl ClientState {
    /// About the bytes that a request would add, if it might not fit.
    pub(super) fn doubtful_bytes(&self, command: &Command, request: &[Bytes]) -> Option<u64> {
        let store = Some(&self.port.store).filter(|store| store.has_binding_limits())?;
        let added = match (&self.transaction, command.action) {
            (Some(queued), Action::Control(Control::Exec)) => {
                let each = queued
                    .requests()
                    .iter()
                    .filter_map(|one| bytes(one.command, &one.words));
                each.reduce(|sum, more| sum + more)
            }
            (_, Action::Parse(_)) => bytes(command, request),
            _ => None,
        };
        added.filter(|bytes| {
            !self
                .port
                .shared
                .fullness
                .has_room(store, self.database, *bytes)
        })
    }

    /// Puts such a command off, which was begun, until the size of its database is known.
    pub(super) fn unless_full(
        &self,
        command: &Command,
        bytes: u64,
        begun: Dispatched,
    ) -> Dispatched {
        let refusal = match (command.action, out_of_memory()) {
            (Action::Control(_), Reply::Error(why)) => {
                Reply::Error(format!("EXECABORT Transaction discarded because of: {why}"))
            }
            (_, refusal) => refusal,
        };
        let command = match begun {
            Dispatched::Write(write) => self.write_one(write),
            Dispatched::Later(_, command) => command,
            other => return other,
        };
        let (shared, store, database) = (self.port.shared.clone(), self.relay(), self.database);
        let command = async move {
            match shared.fullness.is_full(&store, database, bytes).await {
                false => command.await,
                true => Completion::counted(refusal),
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }
}
