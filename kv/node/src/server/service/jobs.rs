//! Takes the [jobs](kv_wire::txn_batch) that other servers forward to this one as their batch
//! leader.

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_engine::SenderTimes;
use kv_machine::command::Command;
use kv_machine::query::Query;
use kv_redis::level::JOBS;
use kv_wire::api::Response;
use kv_wire::step::StepReply;
use kv_wire::txn_batch::JobsRequest;
use raft::measure::Stopwatch;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, timeout};

impl KvService {
    /// Answers with a receipt. If no transaction batch has stored one, an empty step does: it
    /// either takes the number, so that no copy of the request can run any more, or finds what has
    /// taken it.
    pub(super) async fn take_jobs(
        &self,
        shard: ShardId,
        jobs: Arc<JobsRequest>,
        times: SenderTimes,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let (began, seq) = (now(), Some(jobs.seq));
        let Some(batch_leader) = self.batch_leader.get().filter(|_| self.replica.is_leader())
        else {
            return self.not_the_leader().into();
        };
        let here = self
            .replica
            .inspect_typed(Query::Presence(shard, Bytes::new()))
            .await;
        match Served::of_read(here.map_err(|_| Response::Busy)).into_response() {
            Response::StepReply(_) if self.shared.level() >= JOBS => {}
            Response::StepReply(_) => {
                return Response::Malformed("jobs need feature level 5".into()).into();
            }
            refusal => return refusal.into(),
        }
        // The batch goes on, and the next copy of the request waits for it.
        let report = match timeout(deadline / 2, batch_leader.execute(shard, jobs, times)).await {
            Err(_) => return Response::Unknown.into(),
            Ok(Some(report)) if report.has_done() => {
                return Response::StepReply(StepReply::Report(report.into())).into();
            }
            Ok(report) => report,
        };
        world::mark!("jobs: an empty step settles their request");
        let step = Arc::default();
        let command = Cow::Owned(Command::Step { shard, seq, step });
        let left = deadline.saturating_sub(began.elapsed());
        let answer = self.write(command, false, left, watch).await;
        Served::from(match (answer.into_response(), report) {
            (Response::StepReply(StepReply::Nothing), Some(why)) => {
                Response::StepReply(StepReply::Report(why.into()))
            }
            (receipt @ (Response::StepReply(_) | Response::Written(_)), _) | (receipt, None) => {
                receipt
            }
            // A refusal would say that nothing has happened, and the batch may yet commit.
            (_, Some(_)) => Response::Unknown,
        })
    }
}
