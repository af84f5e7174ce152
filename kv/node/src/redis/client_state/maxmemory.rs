//! Refuses the commands that add data while their database is [full](crate::redis::fullness).
//! Dispatch asks here first. A command that may not fit is delayed until the size of its database
//! is known, and all others go ahead unchanged.

use super::{ClientState, Completion, Dispatched, Phase};
use crate::redis::fullness::out_of_memory;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{Action, Command, Control};

/// Estimates the bytes that a request adds. `None` if the command is not refused at the limit.
fn added_bytes(command: &Command, request: &[Bytes]) -> Option<u64> {
    let words = || {
        request
            .iter()
            .map(|word| word.len() as u64 + 16)
            .sum::<u64>()
    };
    command.has("denyoom").then(|| words() + 64)
}

impl ClientState {
    /// Estimates the bytes that a request would add, if they might not fit into its database.
    /// `None` means that the request needs no further check.
    pub(super) fn bytes_that_may_not_fit(
        &self,
        command: &Command,
        request: &[Bytes],
    ) -> Option<u64> {
        // A limit is binding if its database refuses writes when it is full.
        let context = Some(&self.port.context).filter(|context| context.has_binding_limits())?;
        let added = match (&self.transaction, command.action) {
            (Some(queued), Action::Control(Control::Exec)) => {
                let each = queued
                    .requests()
                    .iter()
                    .filter_map(|queued| added_bytes(queued.command, &queued.words));
                each.reduce(|sum, more| sum + more)
            }
            (_, Action::Parse(_)) => added_bytes(command, request),
            _ => None,
        };
        added.filter(|bytes| {
            !self
                .port
                .shared
                .fullness
                .has_room(context, self.database, *bytes)
        })
    }

    /// Delays a dispatched command until the size of its database is known, and refuses it if
    /// `bytes` more do not fit.
    pub(super) fn unless_full(
        &self,
        command: &Command,
        bytes: u64,
        dispatched: Dispatched,
    ) -> Dispatched {
        let refusal = match (command.action, out_of_memory()) {
            (Action::Control(_), Reply::Error(why)) => {
                Reply::Error(format!("EXECABORT Transaction discarded because of: {why}"))
            }
            (_, refusal) => refusal,
        };
        let command = match dispatched {
            Dispatched::Write(write) => self.write_one(write),
            Dispatched::Later(_, command) => command,
            other => return other,
        };
        let (shared, context, database) = (
            self.port.shared.clone(),
            self.relay_context(),
            self.database,
        );
        let command = async move {
            match shared.fullness.is_full(&context, database, bytes).await {
                false => command.await,
                true => Completion::counted(refusal),
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }
}
