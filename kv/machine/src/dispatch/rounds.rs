//! Commits a [round](kv_wire::round), with the receipts of its requests.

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
    /// One number that is not next refuses all: the other jobs may have read what its jobs have
    /// written. The home is served here, and the step itself has the number `own`.
    pub(super) fn end_round(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        home: ShardId,
        own: Option<Seq>,
        receipts: &[Receipt],
        ending: &BatchCommit,
    ) -> Result<StepReply, StoreError> {
        let mut sessions = BTreeSet::from_iter(own.map(|own| own.session));
        for Receipt { seq, .. } in receipts {
            let table = self.sessions.table(&self.shards, home);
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
                txns.commit_txn(&mut apply, home, *id, parts, commit)?
            }
        };
        let at_home = self.shards.time_in(home, at);
        for Receipt { seq, report } in receipts.iter().filter(|_| answer == StepReply::Done) {
            world::mark!("jobs: a receipt is stored");
            let reply = Response::StepReply(StepReply::Report(report.clone().into()));
            let (sessions, shards) = (&mut self.sessions, &self.shards);
            sessions.store_reply(shards, rows, at_home, home, *seq, reply, Response::clone)?;
        }
        Ok(answer)
    }
}
