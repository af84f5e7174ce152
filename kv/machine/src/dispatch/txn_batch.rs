//! Commits a [transaction batch](kv_wire::txn_batch), and stores the receipts of its requests in
//! the same log entry. A request that is retried then gets its receipt, and does not run again.

use super::machine::KvMachine;
use crate::features::transactions::protocol::Commit;
use ctrler_client::config::ShardId;
use kv_wire::api::Response;
use kv_wire::step::{BatchCommit, StepReply};
use kv_wire::txn_batch::Receipt;
use raft::LogPosition;
use raft::session::Seq;
use raft::store::{Rows, StoreError};
use std::collections::BTreeSet;

impl KvMachine {
    /// Commits a transaction batch and stores its receipts. One receipt whose number is not the
    /// next of its session refuses the whole batch: the other jobs may have read what its jobs have
    /// written.
    ///
    /// `session_shard` is served here. `step_seq` is the session and number of the step itself.
    pub(super) fn commit_txn_batch(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        session_shard: ShardId,
        step_seq: Option<Seq>,
        receipts: &[Receipt],
        ending: &BatchCommit,
    ) -> Result<StepReply, StoreError> {
        let mut sessions = BTreeSet::from_iter(step_seq.map(|step_seq| step_seq.session));
        for Receipt { seq, .. } in receipts {
            let table = self.sessions.table(&self.shards, session_shard);
            if !sessions.insert(seq.session) || !table.is_next(rows, *seq)? {
                world::mark!("jobs: a round has a request that is settled already");
                return Ok(StepReply::Misnumbered);
            }
        }
        let (mut apply, txns) = self.lend(rows, at);
        let answer = match ending {
            BatchCommit::Effects(effects) => match txns.take_effects(&mut apply, effects)? {
                (_, Some(obstacle)) => StepReply::Stopped(obstacle),
                (_, None) => StepReply::Done,
            },
            BatchCommit::Commit { id, parts, adds } => {
                let commit = Commit::InGroup { adds: *adds };
                txns.commit_txn(&mut apply, session_shard, *id, parts, commit)?
            }
        };
        let at_session_shard = self.shards.time_in(session_shard, at);
        for Receipt { seq, report } in receipts.iter().filter(|_| answer == StepReply::Done) {
            world::mark!("jobs: a receipt is stored");
            let reply = Response::StepReply(StepReply::Report(report.clone().into()));
            let (sessions, shards) = (&mut self.sessions, &self.shards);
            sessions.store_reply(
                shards,
                rows,
                at_session_shard,
                session_shard,
                *seq,
                reply,
                Response::clone,
            )?;
        }
        Ok(answer)
    }
}
