//! Logs [the members' clocks](kv_machine::clocks): at the beginning of each term, which adds the
//! outage before it to the time of the keys, and whenever a clock has moved against the log time.

use kv_machine::KvMachine;
use kv_machine::clocks::Readings;
use kv_machine::command::{Ack, Command};
use kv_machine::member_shared::MemberShared;
use kv_redis::level::LOGGED_CLOCKS;
use raft::Replica;
use raft::replica::Class;
use std::convert::Infallible;
use std::time::Duration;
use world::clock::sleep;

/// Time between two checks of the clocks by a leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(1);

/// Whether this member's state may still lack the outage before the present term.
pub(crate) fn are_awaited(replica: &Replica<KvMachine>, shared: &MemberShared) -> bool {
    shared.level() >= LOGGED_CLOCKS && shared.clocks_term() < replica.leader().1
}

/// Runs until the future is dropped. Does nothing on a member that does not lead.
pub(super) async fn run(replica: &Replica<KvMachine>, shared: &MemberShared) -> Infallible {
    let mut logged = Readings::default();
    loop {
        if !replica.is_elected() {
            replica.next_election().await;
        }
        if let Some(readings) = replica.clock_offsets().map(Readings)
            && shared.level() >= LOGGED_CLOCKS
            && readings.has_majority()
            && (are_awaited(replica, shared) || readings.differ_from(&logged))
        {
            if are_awaited(replica, shared) {
                world::mark!("expiry: a term begins with the clocks");
            }
            let command = Command::Clocks(readings.clone()).to_bytes();
            let proposed = replica.propose_typed(command, Class::Own, PROPOSE).await;
            if proposed.is_ok_and(|reply| reply.into_ack() == Ack::Done) {
                logged = readings;
            }
        }
        tokio::select! {
            biased;
            () = replica.next_election() => {}
            () = shared.until_level_rises() => {}
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}
