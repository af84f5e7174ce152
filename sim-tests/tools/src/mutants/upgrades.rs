//! Bugs of upgrades: feature levels, and the conversion of the first release's rows.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "U01",
        star: false,
        what: "the controllers raise their level as soon as all of them are new",
        seen: "the way back closes before a group has been tried",
        edits: &[edit(
            "ctrler::run",
            "    replica.set_cluster(cluster).await.map_err(Fatal::Other)\n",
            "    replica.set_cluster(cluster).await.map_err(Fatal::Other)?;
    while super::level::applied(&replica).await < Some(reads) {
        if replica.common_level() >= reads {
            let _ = replica.propose(Command::encode(CommandV1::Level(reads)), DEADLINE).await;
        }
        sleep(PAUSE).await;
    }
    Ok(())
",
        )],
        tests: &["sim-tests/kv_scenarios::upgrades::every_server_can_go_back"],
    },
    Mutant {
        id: "U02",
        star: false,
        what: "a group rises as soon as all its members are new",
        seen: "its servers cannot go back",
        edits: &[edit(
            "kv-node::take_cluster_level",
            "cluster.min(self.replica.common_level())",
            "cluster.max(self.replica.common_level())",
        )],
        tests: &["sim-tests/kv_scenarios::upgrades::every_server_can_go_back"],
    },
    Mutant {
        id: "U03",
        star: false,
        what: "an upgrade is finished although a member of a group is older",
        seen: "its group stays behind the cluster",
        edits: &[edit(
            "kv-admin::too_old",
            "(reads < to)",
            "(reads < to.min(2))",
        )],
        tests: &["sim-tests/kv_scenarios::upgrades::one_old_or_silent_server"],
    },
    Mutant {
        id: "U04",
        star: false,
        what: "an upgrade is finished although a server does not answer",
        seen: "that server may be older",
        edits: &[edit(
            "kv-admin::obstacles",
            "Err(why) => Some(format!(\"cannot be reached; start or remove it ({why})\")),",
            "Err(_) => None,",
        )],
        tests: &["sim-tests/kv_scenarios::upgrades::one_old_or_silent_server"],
    },
    Mutant {
        id: "U05",
        star: false,
        what: "a group takes the level of the cluster whatever its members read",
        seen: "an older member of a group that joins stops",
        edits: &[
            edit(
                "kv-node::may_rise",
                "self.replica.common_level()",
                "u32::MAX",
            ),
            edit(
                "kv-node::take_cluster_level",
                "cluster.min(self.replica.common_level())",
                "cluster",
            ),
        ],
        tests: &["sim-tests/kv_scenarios::upgrades::a_group_that_joins"],
    },
    Mutant {
        id: "U06",
        star: false,
        what: "a member goes on after an entry that it cannot decode",
        seen: "it diverges from newer members",
        edits: &[edit(
            "kv-machine::apply_typed",
            "sets::decode(command).ok_or(unreadable)?",
            "match sets::decode(command).ok_or(unreadable) {
                Ok(decoded) => decoded,
                Err(_) => return Ok(Response::Busy.into()),
            }",
        )],
        tests: &["kv-machine/machine::operations::an_entry_that_does_not_decode"],
    },
    Mutant {
        id: "U07",
        star: false,
        what: "a refusal for the level settles a write that has another attempt in flight",
        seen: "a write that was reported as refused takes effect",
        edits: &[edit(
            "kv-client::invalid",
            "write.in_doubt || write.in_flight > 0",
            "write.in_doubt",
        )],
        tests: &["kv-client/stream::a_refusal_does_not_settle"],
    },
    Mutant {
        id: "U08",
        star: false,
        what: "a log of the first release is applied at level 2",
        seen: "members that had flushed their rows differ from those that had not",
        edits: &[edit(
            "kv-machine::first_release",
            "self.first_level = LEVEL_1;",
            "self.first_level = LEAST_LEVEL;",
        )],
        tests: &["kv-machine/machine::level_1::a_log_does_at_level_1"],
    },
    Mutant {
        id: "U09",
        star: false,
        what: "a new member does not learn which release began its log",
        seen: "it never becomes a member",
        edits: &[edit(
            "raft::learn",
            "if !peer.first_release ||",
            "if peer.first_release ||",
        )],
        tests: &["sim-tests/kv_scenarios::first_release::a_new_member_applies"],
    },
    Mutant {
        id: "U10",
        star: false,
        what: "a move continues at its cursor of level 1",
        seen: "the rows have another order, so keys are skipped",
        edits: &[edit(
            "kv-machine::reach_level_2",
            "here.cursor = Cursor::default();",
            "let _ = Cursor::default();",
        )],
        tests: &["kv-machine/machine::level_1::a_frozen_shard_moves_on"],
    },
    Mutant {
        id: "U11",
        star: false,
        what: "a frozen copy is converted without its highest version",
        seen: "its new owner refuses its rows forever",
        edits: &[edit(
            "kv-machine::reach_level_2",
            "if here.frozen { at.index } else { 0 }",
            "at.index.min(0)",
        )],
        tests: &["kv-machine/machine::level_1::a_frozen_shard_moves_on"],
    },
    Mutant {
        id: "U12",
        star: false,
        what: "commands of level 1 are applied between the steps of the conversion",
        seen: "they write old rows behind its cursor",
        edits: &[edit(
            "kv-machine::apply_at_level_1",
            "Some(_) => Ok(Response::Busy.into()),",
            "Some(_) => self.replay(rows, at, command),",
        )],
        tests: &["kv-machine/machine::level_1::steps_are_bounded"],
    },
    Mutant {
        id: "U13",
        star: false,
        what: "a group of level 1 answers reads",
        seen: "it finds no key, and says so",
        edits: &[edit(
            "kv-machine::answer",
            "if self.shards.is_at_level_1()\n",
            "if self.shards.level() == 0\n",
        )],
        tests: &["kv-machine/machine::level_1::steps_are_bounded"],
    },
];
