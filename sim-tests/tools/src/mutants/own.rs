//! Shortcuts in the replica that would lose data or availability in this design.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "X01",
        star: false,
        what: "a log that was read back after `kill -9` is used without a sync",
        seen: "recovery syncs everything that it keeps before the first step",
        edits: &[edit(
            "raft::adopt",
            "    file.sync_data()?;
    Ok(Active {",
            "    Ok(Active {",
        )],
        tests: &["raft/log_kept::what_recovery_keeps", "raft/log_walk::"],
    },
    Mutant {
        id: "X02",
        star: false,
        what: "after damage the node votes although entries are missing from its log",
        seen: "a damaged node abstains",
        edits: &[edit(
            "raft::finish",
            "        recovered.hard_state.abstain = Some(abstain(&known, recovered.hard_state.term, index));",
            "        let _ = abstain(&known, recovered.hard_state.term, index);",
        )],
        tests: &["raft/log_damage::", "sim-tests/raft_scenarios::damage"],
    },
    Mutant {
        id: "X03",
        star: true,
        what: "abstention ends with any entry from a leader of a later term, instead of one of \
               that leader's own term",
        seen: "a damaged node abstains",
        edits: &[edit(
            "raft-protocol::end_abstention",
            "through > 0 && self.log.term(through) == Some(term)",
            "through > 0 && self.log.term(through).is_some()",
        )],
        tests: &["raft-protocol/durability::abstention_ends_with_a_later"],
    },
    Mutant {
        id: "X04",
        star: false,
        what: "a member whose directory was emptied is taken for the member that it was",
        seen: "a node is identified by its number and its disk",
        edits: &[edit(
            "raft::check_peer",
            "self.met.get(&node).is_some_and(|known| *known != disk) {",
            "self.met.get(&node).is_some_and(|known| *known != disk && boot == 0) {",
        )],
        tests: &[
            "raft/lib::identity",
            "sim-tests/raft_scenarios::disks::emptied_directory",
        ],
    },
    Mutant {
        id: "X05",
        star: false,
        what: "an older image of a node's disk is taken for the disk itself",
        seen: "peers remember the highest boot number and refuse a lower one",
        edits: &[edit(
            "raft::older_image",
            "Some((seen, _)) if boot < *seen => {",
            "Some((seen, _)) if boot < *seen && nonce == 0 => {",
        )],
        tests: &[
            "raft/lib::identity",
            "sim-tests/raft_scenarios::disks::older_copy",
        ],
    },
    Mutant {
        id: "X06",
        star: true,
        what: "an install resets the log before CURRENT names the snapshot",
        seen: "first CURRENT, then the log",
        edits: &[
            edit(
                "raft::reset",
                "    let (reply, switched) = oneshot::channel();
    shared.apply.send",
                "    let (hard_state, entries) = (write.hard_state, write.entries);
    let base = meta.clone();
    let log = job(shared, log, move |log| {
        log.reset(hard_state, &base, &entries)
    })
    .await?;
    let (reply, switched) = oneshot::channel();
    shared.apply.send",
            ),
            edit(
                "raft::reset",
                "    let (hard_state, entries) = (write.hard_state, write.entries);
    let log = job(shared, log, move |log| {
        log.reset(hard_state, &meta, &entries)
    })
    .await?;
    shared.raft.notify",
                "    shared.raft.notify",
            ),
        ],
        tests: &[
            "raft/lib::replica::log_task::tests::the_log_is_reset",
            "sim-tests/raft_scenarios::snapshots::crash_inside_an_install",
        ],
    },
    Mutant {
        id: "X07",
        star: false,
        what: "CURRENT names a run before that is synced",
        seen: "CURRENT names a state only after all of it is durable",
        edits: &[edit(
            "raft::finish",
            "self.write(0)?;",
            "self.write(u64::MAX)?;",
        )],
        tests: &["raft/store_walk::a_crash_inside_every"],
    },
    Mutant {
        id: "X08",
        star: true,
        what: "rows and their stamp are committed separately, so a crash applies entries twice",
        seen: "one manifest has the runs and the applied index",
        edits: &[edit(
            "raft::start_flush",
            "base.commit(&directory, &old)?;",
            "let (stamp, parts) = (old.stamp.clone(), base.parts.clone());\n Base { stamp, sums: base.sums.clone(), parts }.commit(&directory, &old)?;\n base.commit(&directory, &old)?;",
        )],
        tests: &["raft/store_walk::a_crash_inside_every"],
    },
    Mutant {
        id: "X09",
        star: false,
        what: "writes are identified by their contents, so an overwritten index is believed to be \
               durable",
        seen: "an index is durable when the last write that contains it is",
        edits: &[edit(
            "raft-protocol::truncate",
            "        while self.pending.back().is_some_and(|p| p.first >= from) {
            self.pending.pop_back();
        }
        if let Some(p) = self.pending.back_mut() {
            p.last = p.last.min(from - 1);
        }
",
            "",
        )],
        tests: &["raft-protocol/durability::an_index_is_durable"],
    },
    Mutant {
        id: "X10",
        star: false,
        what: "a follower answers a read at its own commit index without asking its leader",
        seen: "ReadIndex from followers",
        edits: &[edit(
            "raft-protocol::read",
            "                why!(self, \"read {id}: ask the leader {leader}\");",
            "                if leader > 0 {
                    return self.answer(id, Ok(self.commit));
                }",
        )],
        tests: &[
            "raft-protocol/reads::a_follower_asks",
            "raft-protocol/walk::",
        ],
    },
    Mutant {
        id: "X11",
        star: true,
        what: "the answer to a read from before a restart is taken for the answer to a new read",
        seen: "ReadIndex from followers",
        edits: &[edit(
            "raft-protocol::on_read_index_reply",
            "if incarnation == self.incarnation && self.forwarded",
            "if incarnation > 0 && self.forwarded",
        )],
        tests: &[
            "raft-protocol/reads::a_follower_asks",
            "raft-protocol/reads::incarnations",
        ],
    },
    Mutant {
        id: "X12",
        star: true,
        what: "a heartbeat round confirms a read that arrived after the round was sent",
        seen: "a round confirms only the reads that arrived before it was sent",
        edits: &[edit(
            "raft-protocol::queue_read",
            "        leader_state.queue.push((node, incarnation, id));",
            "        if let Some(round) = leader_state.rounds.back_mut() {
            return round.reads.push((node, incarnation, id));
        }
        leader_state.queue.push((node, incarnation, id));",
        )],
        tests: &["raft-protocol/reads::a_round_serves_only"],
    },
    Mutant {
        id: "X13",
        star: false,
        what: "a node that hears from a live leader helps to depose it",
        seen: "thesis §6.2, §4.2.3",
        edits: &[edit(
            "raft-protocol::leader_is_live",
            "            || self.leader.is_some() && self.elapsed < self.settings.election_ticks",
            "            || self.leader.is_none() && self.elapsed > self.settings.election_ticks * 9",
        )],
        tests: &["raft-protocol/reads::with_a_live_leader"],
    },
    Mutant {
        id: "X14",
        star: false,
        what: "a leader begins its term without a no-op entry",
        seen: "Raft §8",
        edits: &[edit(
            "raft-protocol::become_leader",
            "        self.append([noop]);",
            "        let _ = noop;",
        )],
        tests: &["raft-protocol/paper::a_leader_begins"],
    },
    Mutant {
        id: "X15",
        star: false,
        what: "a block of the state is served without checking its checksum",
        seen: "corrupted bytes are never served",
        edits: &[edit(
            "raft::unseal",
            "!= u64::from_le_bytes(*sum)",
            "!= u64::from_le_bytes(*sum) && seed == 0",
        )],
        tests: &["raft/store_lost::a_flipped_bit_anywhere"],
    },
    Mutant {
        id: "X16",
        star: false,
        what: "a small file is renamed before it is synced",
        seen: "ALICE, OSDI'14",
        edits: &[edit(
            "world::write_atomic",
            "        file.sync_data()?;
        self.rename(&temporary, name)?;",
            "        self.rename(&temporary, name)?;",
        )],
        tests: &["raft/identity::what_is_saved", "raft/store_walk::a_crash"],
    },
    Mutant {
        id: "X17",
        star: false,
        what: "old segments are removed before a synced record contains the log's new base",
        seen: "the base is durable before the first segment is removed",
        edits: &[edit(
            "raft::purge",
            "            log.write(log.hard_state, Some(base), &[])?;
            log.sealed = true; // an empty batch proves what came before it",
            "",
        )],
        tests: &["raft/log_walk::"],
    },
    Mutant {
        id: "X18",
        star: false,
        what: "a node applies committed entries before they are synced in its own log",
        seen: "the state never passes the node's own synced log",
        edits: &[edit(
            "raft-protocol::step",
            "let apply = self.commit.min(self.log.synced());",
            "let apply = self.commit.min(self.log.last_index());",
        )],
        tests: &["raft-protocol/durability::what_others_committed"],
    },
    Mutant {
        id: "X19",
        star: false,
        what: "a message that waited for a sync is sent although its term is over",
        seen: "messages of a finished term are not sent",
        edits: &[edit(
            "raft-protocol::still_holds",
            "message.term() == self.hard.term && standing",
            "message.term() <= self.hard.term || standing",
        )],
        tests: &["raft-protocol/durability::waiting_messages"],
    },
    Mutant {
        id: "X20",
        star: false,
        what: "a node that lost its state acknowledges appends",
        seen: "it must ask for a snapshot, and must not become a candidate",
        edits: &[edit(
            "raft::recover",
            "let state_lost = recovered.base.index > stamp.index;",
            "let state_lost = recovered.base.index > stamp.index && stamp.term > 0;",
        )],
        tests: &["sim-tests/raft_scenarios::damage::a_lost_state"],
    },
];
