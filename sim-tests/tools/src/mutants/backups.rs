//! Bugs of backups and restores.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "A01",
        star: false,
        what: "a hold delays writes at the leader, and the state machine refuses nothing",
        seen: "what does not pass the leader's door changes a group that is said to hold",
        edits: &[edit(
            "kv-machine::held_back",
            "            return Ok(Some(refusal));",
            "            return Ok(Some(refusal).filter(|_| at.term == 0));",
        )],
        tests: &["kv-machine/machine::backup::a_hold_refuses_every_change"],
    },
    Mutant {
        id: "A02",
        star: false,
        what: "a hold refuses clients, and lets shards move",
        seen: "a shard moves between two holds and is in neither",
        edits: &[edit(
            "kv-machine::held_back",
            "_ => Reply::Ack(Ack::Refused(\"the group holds for a backup\".to_owned())),",
            "_ if at.term > 0 => return Ok(None),
            _ => Reply::Ack(Ack::Done),",
        )],
        tests: &["kv-machine/machine::backup::a_hold_refuses_every_change"],
    },
    Mutant {
        id: "A03",
        star: false,
        what: "each group is resumed as soon as it holds",
        seen: "the groups are cut at different moments",
        edits: &[edit(
            "kv-admin::hold_all",
            "Stepped::Held(held) => Ok((group, held)),",
            "Stepped::Held(held) => {
                let index = held.index;
                groups.step(group, &Step::Resume { id, index }).await?;
                Ok((group, held))
            }",
        )],
        tests: &["sim-tests/kv_scenarios::backups::a_cut_does_not_count"],
    },
    Mutant {
        id: "A04",
        star: false,
        what: "a cut counts although a hold had ended by itself",
        seen: "a write is missing that was acknowledged before another that is there",
        edits: &[edit(
            "kv-admin::resume_all",
            "Stepped::Done => Ok(()),",
            "Stepped::Done | Stepped::Broken => Ok(()),",
        )],
        tests: &["sim-tests/kv_scenarios::backups::a_cut_does_not_count"],
    },
    Mutant {
        id: "A05",
        star: false,
        what: "a cut counts without a group that a shard's row names",
        seen: "that group may have a newer copy",
        edits: &[edit(
            "kv-admin::newest_copies",
            "!holds.contains_key(peer)",
            "*peer == 0",
        )],
        tests: &["kv-admin/backup::cut::a_cut_needs_every_group"],
    },
    Mutant {
        id: "A06",
        star: false,
        what: "a cut counts although a group has joined meanwhile",
        seen: "a shard that has moved there is in no hold",
        edits: &[edit(
            "kv-admin::check_nobody_joined",
            "!before.get(group).is_some_and(stayed_out)",
            "!before.get(group).is_none_or(stayed_out)",
        )],
        tests: &["kv-admin/backup::cut::a_cut_does_not_count"],
    },
    Mutant {
        id: "A07",
        star: false,
        what: "of two complete copies the frozen one is taken",
        seen: "writes at the new owner are lost",
        edits: &[edit(
            "kv-admin::newest_copies",
            "(copy.complete, copy.incarnation)",
            "(copy.complete, u64::MAX - copy.incarnation)",
        )],
        tests: &[
            "kv-admin/backup::cut::of_a_moving_shard",
            "sim-tests/kv_scenarios::backups::the_frozen_copy",
        ],
    },
    Mutant {
        id: "A08",
        star: false,
        what: "a copy that is still arriving is taken for complete",
        seen: "a part of the shard is missing",
        edits: &[edit(
            "kv-machine::begin_hold",
            "here.state != ShardState::Arriving",
            "here.state != ShardState::Absent",
        )],
        tests: &["sim-tests/kv_scenarios::backups::backups_among_moves"],
    },
    Mutant {
        id: "A09",
        star: false,
        what: "a hold is not read from the rows after a restart or a snapshot",
        seen: "that member applies what the others refuse",
        edits: &[edit(
            "kv-machine::load",
            "Some(row) => BackupsRow::from_row(&row)?,",
            "Some(_) => BackupsRow::default(),",
        )],
        tests: &["kv-machine/machine::backup::a_hold_refuses_every_change"],
    },
    Mutant {
        id: "A10",
        star: false,
        what: "a pin lacks the rows that are being flushed",
        seen: "the kept state is not that of the hold",
        edits: &[edit(
            "raft::copy",
            "        copy.frozen.clone_from(&self.frozen);\n",
            "",
        )],
        tests: &["raft/store_pin::a_pin_has_the_rows_of_all_layers"],
    },
    Mutant {
        id: "A11",
        star: false,
        what: "writes do not wait during a hold",
        seen: "a pipeline of the cluster port gets errors",
        edits: &[edit(
            "kv-machine::try_enter",
            "(!self.is_closed.load(SeqCst)).then_some(inside)",
            "Some(inside)",
        )],
        tests: &["sim-tests/kv_scenarios::backups::holds_are_short"],
    },
    Mutant {
        id: "A12",
        star: false,
        what: "a hold does not end by itself",
        seen: "a backup that dies stops all writes",
        edits: &[edit(
            "kv-machine::held_back",
            "at.time_ms < hold.until_ms",
            "hold.until_ms > 0",
        )],
        tests: &["kv-machine/machine::backup::a_hold_that_has_ended"],
    },
    Mutant {
        id: "A13",
        star: false,
        what: "a restored cluster keeps its sessions and their numbering",
        seen: "an old client's late retry is executed",
        edits: &[edit(
            "kv-machine::prepare",
            "if renumber {",
            "if renumber && floor == 0 {",
        )],
        tests: &["kv-machine/machine::backup::a_session_of_the_old_cluster"],
    },
    Mutant {
        id: "A14",
        star: false,
        what: "a restored cluster counts versions from the beginning",
        seen: "a comparison with an old version succeeds on another value",
        edits: &[edit(
            "kv-machine::prepare",
            "here.changes.max(floor)",
            "here.changes.min(floor)",
        )],
        tests: &["kv-machine/machine::backup::restored_keys_keep_their_deadlines"],
    },
    Mutant {
        id: "A15",
        star: false,
        what: "a repeated load stores its keys again",
        seen: "a key from the backup overwrites a later write",
        edits: &[edit(
            "kv-machine::load_records",
            "Verdict::Repeat(stored) => return Ok(decode(&stored).unwrap_or(Stepped::NoSession)),",
            "Verdict::Repeat(stored) => {
                let here = &self.shards[shard];
                let target = self.shards.target(shard, here, at.time_ms, here.change(at.index));
                restore::store_records(&mut self.keys, &mut self.feeds, rows, target, load)?;
                return Ok(decode(&stored).unwrap_or(Stepped::NoSession));
            }",
        )],
        tests: &["kv-machine/machine::backup::restored_keys_keep_their_deadlines"],
    },
];
