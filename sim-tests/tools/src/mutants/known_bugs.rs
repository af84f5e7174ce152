//! Twelve bugs of earlier implementations. The first test of each was written for it.

use super::controller;
use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "W01",
        star: false,
        what: "a candidate asks for votes before its own vote and term are on disk",
        seen: "earlier implementations, bug 1",
        edits: &[edit(
            "raft-protocol::campaign",
            "self.send_durable(to, message);",
            "self.send(to, message);",
        )],
        tests: &[
            "sim-tests/raft_scenarios::known_bugs::a_vote_is_synced_before_it_is_given",
            "raft-protocol/paper::to_begin_an_election",
        ],
    },
    Mutant {
        id: "W02",
        star: false,
        what: "the state machine draws a random number while it applies a command, so each replica \
               gets another unique id",
        seen: "earlier implementations, bug 2",
        edits: &[edit(
            "kv-machine::bootstrap",
            "            uid: Some(id),",
            "            uid: Some(id ^ world::random::random_u128()),",
        )],
        tests: &["sim-tests/kv_scenarios::one_group::basic", "kv-machine/machine::"],
    },
    Mutant {
        id: "W03",
        star: false,
        what: "a release without a configuration number deletes a shard that has come back",
        seen: "earlier implementations, bug 3",
        edits: &[
            edit(
                "kv-machine::release",
                "    let Some(here) = shards.fenced(shard, num, ShardState::Leaving) else {
        world::mark!(\"move: a late release\");
        return refused(\"not leaving in this configuration\");
    };
    if !here.frozen {
        return refused(\"not even frozen\");
    }",
                "    let _ = num;
    let Some(here) = shards.get(shard) else {
        return refused(\"not here\");
    };",
            ),
            edit(
                "kv-machine::answer",
                "shards.retain(|shard| answers::leaving_to(&self.shards, *shard, num, to).is_some());",
                "let _ = (num, to);
                shards.retain(|shard| self.shards.get(*shard).is_some());",
            ),
        ],
        tests: &[
            "kv-machine/shards::known_bugs::a_late_release",
            "sim-tests/kv_scenarios::challenges::back_and_forth_wound_3",
        ],
    },
    Mutant {
        id: "W04",
        star: false,
        what: "the list of copies to be deleted is missing from the snapshot",
        seen: "earlier implementations, bug 4",
        edits: &[
            edit(
                "kv-machine::bury",
                "        rows.put(&keys::dead(shard, number), &dead.to_row())",
                "        let _ = (rows, dead.to_row());
        Ok(())",
            ),
            edit(
                "kv-machine::sweep_counting",
                "                rows.put(&keys::dead(shard, incarnation), &dead.to_row())?;
            }
            None",
                "            }
            None",
            ),
        ],
        tests: &[
            "kv-machine/shards::known_bugs::pending_deletions",
            "sim-tests/kv_scenarios::challenges::back_and_forth_wound_3_wound_4",
        ],
    },
    Mutant {
        id: "W05",
        star: false,
        what: "rebalancing starts from scratch and iterates over a hash map: needless moves, and \
               replicas disagree",
        seen: "earlier implementations, bug 5",
        edits: &[edit(
            "ctrler::rebalance",
            controller::ORDER,
            "    let hashed: std::collections::HashSet<GroupId> = members.iter().copied().collect();
    let members: Vec<GroupId> = hashed.into_iter().collect();
    if !members.is_empty() {
        let deal = |s: usize| Some(members[s % members.len()]);
        return (0..shards.len()).map(deal).collect();
    }
    let place = |owner: Option<GroupId>| members.iter().position(|m| Some(*m) == owner);",
        )],
        tests: &[
            "ctrler/rebalance::balanced_and_minimal",
            "sim-tests/kv_scenarios::controllers::multi_and_minimal_moves",
            "sim-tests/kv_scenarios::controllers::same_config_everywhere",
        ],
    },
    Mutant {
        id: "W06",
        star: false,
        what: "the index in a conflict hint is relative to the compacted log instead of absolute",
        seen: "earlier implementations, bug 6",
        edits: &[edit(
            "raft-protocol::hint",
            "                return (all[n].index, all[n].term);",
            "                return (n as u64 + 1, all[n].term);",
        )],
        tests: &[
            "sim-tests/raft_scenarios::known_bugs::conflict_behind_a_compacted_log",
            "raft-protocol/walk::",
        ],
    },
    Mutant {
        id: "W07",
        star: false,
        what: "an installed snapshot keeps a log suffix without checking the term at the \
               snapshot's index",
        seen: "earlier implementations, bug 7",
        edits: &[edit(
            "raft-protocol::reset",
            "let keep = meta.index >= self.evicted && self.term(meta.index) == Some(meta.term);",
            "let keep = self.term(meta.index).is_some();",
        )],
        tests: &[
            "sim-tests/raft_scenarios::known_bugs::a_snapshot_does_not_keep_a_tail",
            "raft-protocol/snapshots::a_snapshot_keeps_a_suffix",
        ],
    },
    Mutant {
        id: "W08",
        star: false,
        what: "the controllers' client reports a timeout as success",
        seen: "earlier implementations, bug 8",
        edits: &[edit(
            "ctrler-client::change",
            "                    self.open = None;
                    return Err(ClientError::Unknown(reason));",
            "                    self.open = None;
                    drop(reason);
                    return Ok(0);",
        )],
        tests: &[
            "ctrler/client::a_timeout_is_never_a_success",
            "sim-tests/kv_scenarios::controllers::wound_8",
        ],
    },
    Mutant {
        id: "W09",
        star: false,
        what: "a request waits forever when its log entry is overwritten",
        seen: "earlier implementations, bug 9",
        edits: &[
            edit(
                "raft::deposed",
                "            // The next leader may or may not commit these commands.
            self.fail_waiters(\"leadership moved\");",
                "",
            ),
            edit(
                "raft::hand_out",
                "                        let lost = Err(ProposeError::Unknown(\"another entry was committed there\"));
                        let _ = waiter.reply.send(lost);",
                "                        std::mem::forget(waiter);",
            ),
        ],
        tests: &[
            "sim-tests/raft_scenarios::known_bugs::an_overwritten_request",
            "sim-tests/raft_scenarios::known_bugs::a_request_of_a_leader_that_slept",
            "sim-tests/kv_scenarios::one_group::wound_9",
        ],
    },
    Mutant {
        id: "W10",
        star: false,
        what: "no shard of a configuration is served until all have arrived",
        seen: "earlier implementations, bug 10",
        edits: &[edit(
            "kv-machine::served",
            "Some(here) if here.accepts() => return Ok(here),",
            "Some(here)
                if here.accepts()
                    && (here.incarnation != self.meta.config
                        || self.copies.iter().all(|(_, s)| s.state != ShardState::Arriving)) =>
            {
                return Ok(here);
            }",
        )],
        tests: &[
            "kv-machine/shards::known_bugs::a_shard_that_has_arrived",
            "sim-tests/kv_scenarios::challenges::challenge_2_partial_wound_10",
        ],
    },
    Mutant {
        id: "W11",
        star: false,
        what: "the table of duplicates never shrinks, and every shard takes a whole copy along",
        seen: "earlier implementations, bug 11",
        edits: &[edit(
            "raft::forget_replies",
            "for seq in session.acked + 1..=acked {",
            "for seq in acked + 1..=acked {",
        )],
        tests: &[
            "kv-machine/shards::known_bugs::replies_that",
            "raft/session::pruning_deletes_rows",
        ],
    },
    Mutant {
        id: "W12",
        star: false,
        what: "the controllers accept a Move to an unknown group and a Join without servers",
        seen: "earlier implementations, bug 12",
        edits: &[
            edit(
                "ctrler::move_shard",
                "    if !latest.members.contains_key(&group) {
        return Err(not_a_member(group, latest));
    }
    if latest",
                "    if latest",
            ),
            edit(
                "ctrler::check_servers",
                "if servers.is_empty() || servers.len() > MAX_SERVERS {",
                "if servers.len() > MAX_SERVERS {",
            ),
        ],
        tests: &[
            "ctrler/changes::bad_",
            "sim-tests/kv_scenarios::controllers::wound_12",
        ],
    },
];
