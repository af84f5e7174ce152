//! The leader makes the lists of small databases, so that their scans read no other keys.

use kv_machine::KvMachine;
use kv_machine::command::{Ack, Command};
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use raft::Replica;
use std::time::Duration;
use world::clock::sleep;

/// Time between two checks for such databases.
const TICK: Duration = Duration::from_secs(1);
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(5);

/// Runs until the future is dropped. Does nothing on a member that does not lead.
pub(super) async fn run(replica: Replica<KvMachine>) {
    loop {
        sleep(TICK).await;
        if !replica.is_leader() {
            continue;
        }
        let shards: Option<Vec<_>> = inspect(&replica, Query::Unlisted).await;
        for shard in shards.unwrap_or_default() {
            while let Ok(reply) = replica
                .propose_own(Command::List { shard }.to_bytes(), PROPOSE)
                .await
                && Ack::from_bytes(&reply) == Ack::Done
            {}
        }
    }
}
