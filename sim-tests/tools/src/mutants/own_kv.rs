//! Shortcuts in sessions, shards and clients that would lose data or availability in this design.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "X30",
        star: true,
        what: "a group installs a chunk of a moving shard that does not continue its rows",
        seen: "chunks are accepted only at the shard's stored cursor",
        edits: &[edit(
            "kv-machine::install",
            "if here.cursor != *from ||",
            "if here.cursor != *from && num == 0 ||",
        )],
        tests: &["kv-machine/shards::known_bugs::rows_are_installed_only"],
    },
    Mutant {
        id: "X31",
        star: false,
        what: "a group that still holds shards without an owner reports that it holds none",
        seen: "a held shard keeps the group's Leave from completing",
        edits: &[edit(
            "kv-machine::pending_work",
            "holds: !shards.is_empty(),",
            "holds: shards.iter().any(|(_, s)| s.state != ShardState::Held),",
        )],
        tests: &["kv-machine/shards::rules::shards_without_an_owner"],
    },
    Mutant {
        id: "X32",
        star: false,
        what: "the controllers forget which group holds a shard without an owner, so the next \
               owner begins with an empty shard",
        seen: "each configuration carries the holder until the shard has an owner again",
        edits: &[edit(
            "kv-machine::enter",
            "            .map(|(s, owner)| owner.or(old.get(s).copied().flatten()))",
            "            .map(|(s, owner)| owner.or(old.get(s).copied().flatten().filter(|_| false)))",
        )],
        tests: &["kv-machine/shards::rules::shards_without_an_owner"],
    },
    Mutant {
        id: "X33",
        star: false,
        what: "after its session expired the client repeats writes that it had already sent",
        seen: "the outcome of these writes is unknown, so they are never repeated",
        edits: &[edit(
            "kv-client::expire",
            "            if write.in_doubt || write.in_flight > 0 {",
            "            if (write.in_doubt || write.in_flight > 0) && write.handle.is_none() {",
        )],
        tests: &["kv-client/stream::expiry_reports"],
    },
    Mutant {
        id: "X34",
        star: false,
        what: "the sequence number of a cancelled write is never sent, which leaves a gap in the \
               session",
        seen: "the server refuses all writes after a gap",
        edits: &[edit(
            "kv-client::send_again",
            "                write.handle = None;
                write.ops = Arc::default();
            }
            write.in_flight += 1;",
            "                write.handle = None;
                write.answered = true;
                continue;
            }
            write.in_flight += 1;",
        )],
        tests: &["kv-client/stream::giving_up::a_caller_that_gave_up_before"],
    },
    Mutant {
        id: "X35",
        star: false,
        what: "the client has more unanswered writes than the server keeps replies",
        seen: "at most 256 writes are unanswered",
        edits: &[edit(
            "kv-client::has_room",
            "unanswered < self.window",
            "unanswered < self.window + 9",
        )],
        tests: &["kv-client/stream::at_most_a_window"],
    },
    Mutant {
        id: "X36",
        star: false,
        what: "a write without an answer is reported as one without effect",
        seen: "an unknown outcome is never reported as a failure",
        edits: &[edit(
            "kv-client::harmless",
            "            RouteError::Unknown | RouteError::Silent(_) | RouteError::Unreadable(_) => false,",
            "            RouteError::Unknown | RouteError::Silent(_) => true,
            RouteError::Unreadable(_) => false,",
        )],
        tests: &["kv-client/stream::what_follows", "kv-client/fake::"],
    },
    Mutant {
        id: "X37",
        star: false,
        what: "pruning deletes the reply of a write that the client has not acknowledged",
        seen: "replies are kept for all writes after the acknowledged one",
        edits: &[edit(
            "raft::forget_replies",
            "        let acked = acked.min(session.last);",
            "        let acked = (acked + 1).min(session.last);",
        )],
        tests: &["raft/session::the_table_row_by_row"],
    },
    Mutant {
        id: "X38",
        star: false,
        what: "a move transfers the times of sessions instead of their ages",
        seen: "the clocks of two groups are unrelated",
        edits: &[edit(
            "raft::outgoing",
            "active.saturating_sub(signed(now_ms))",
            "active.saturating_sub(signed(now_ms).min(0))",
        )],
        tests: &["raft/lib::session::row"],
    },
    Mutant {
        id: "X39",
        star: false,
        what: "a Join moves a pinned shard",
        seen: "a Move pins the shard to its group",
        edits: &[edit(
            "ctrler::rebalance",
            "            && !pin[shard]
            && excess",
            "            && pin[shard] <= true
            && excess",
        )],
        tests: &["ctrler/rebalance::", "ctrler/changes::"],
    },
    Mutant {
        id: "X40",
        star: false,
        what: "a late report lowers the configuration that a group has settled",
        seen: "reports may arrive late and in any order",
        edits: &[edit(
            "ctrler::settled",
            "    if through < known.settled {",
            "    if through + 1 < known.settled {",
        )],
        tests: &["ctrler/changes::settled_raises_only"],
    },
    Mutant {
        id: "X41",
        star: true,
        what: "the old owner deletes a shard because its new owner settled the previous \
               configuration",
        seen: "the new owner must have settled this configuration or a later one",
        edits: &[edit(
            "kv-machine::recorded",
            "    record.settled >= num",
            "    record.settled + 1 >= num",
        )],
        tests: &[
            "kv-machine/shards::",
            "sim-tests/kv_scenarios::many_groups::unreliable",
        ],
    },
    Mutant {
        id: "X42",
        star: false,
        what: "the old owner stops serving when it enters the configuration, not when the new \
               owner asks for the shard",
        seen: "a dead new owner makes a healthy shard unavailable",
        edits: &[edit(
            "kv-machine::accepts",
            "            ShardState::Leaving => !self.frozen,",
            "            ShardState::Leaving => false,",
        )],
        tests: &["kv-machine/shards::known_bugs::a_shard_is_served_until"],
    },
    Mutant {
        id: "X43",
        star: false,
        what: "a group that reuses a number on empty disks replays the history as the first owner",
        seen: "a group is identified by its number and its unique id",
        edits: &[edit(
            "kv-node::recorded",
            "Ok(Some(record)) if Some(record.group.uid) == self.uid => {",
            "Ok(Some(record)) if record.group.uid != 0 => {",
        )],
        tests: &["sim-tests/kv_scenarios::moves::a_group_recorded"],
    },
    Mutant {
        id: "X44",
        star: false,
        what: "a write that leaves a gap of one number is executed",
        seen: "a write after a gap has no effect, and the client repeats from the gap on",
        edits: &[edit(
            "raft::judge",
            "        if seq.seq - 1 > session.last {",
            "        if seq.seq - 1 > session.last + 1 {",
        )],
        tests: &["raft/session::a_gap_has_no_effect"],
    },
    Mutant {
        id: "X45",
        star: true,
        what: "rows are sent from a copy that still accepts writes",
        seen: "chunks are sent only after the freeze is applied",
        edits: &[
            edit(
                "kv-machine::pull",
                "        if !row.frozen {
            return Ok(PullReply::Freeze);
        }",
                "if !row.frozen && *from == Cursor::default() && shards.config() == 0 {
            return Ok(PullReply::Freeze);
        }",
            ),
            edit(
                "kv-machine::release",
                "if !here.frozen {
        return refused(\"not even frozen\");
    }",
                "",
            ),
            edit(
                "kv-machine::given",
                ".filter(|d| d.to == to && d.frozen);",
                ".filter(|d| d.to == to);",
            ),
        ],
        tests: &["kv-machine/shards::"],
    },
    Mutant {
        id: "X57",
        star: false,
        what: "a group skips configurations although the last of them changes its shards, and \
               forgets its open migrations",
        seen: "a group enters a configuration when all migrations for the previous one are \
               complete",
        edits: &[edit(
            "kv-machine::skip",
            "if state != expected || share == (true, false) {",
            "if share == (true, false) {",
        )],
        tests: &["kv-machine/shards::rules"],
    },
    Mutant {
        id: "X58",
        star: false,
        what: "a late skip is applied in whatever configuration the group is",
        seen: "every command of a move names its configuration",
        edits: &[edit(
            "kv-machine::skip",
            "if skip.from != shards.config() || skip.to <= skip.from {",
            "if skip.to <= shards.config() {",
        )],
        tests: &["kv-machine/shards::rules"],
    },
    Mutant {
        id: "X59",
        star: true,
        what: "a group is sent past configurations that give it a shard and take it away again",
        seen: "the group that hands off the shard waits forever",
        edits: &[edit(
            "ctrler::next_for",
            "        if share(&version) != now {
            break;
        }
        last.clone_from(&version);",
            "        if share(&version) == now {
            last.clone_from(&version);
        }",
        )],
        tests: &["ctrler/history::a_group_goes_past"],
    },
    Mutant {
        id: "X60",
        star: false,
        what: "one message of an unknown kind discards the whole batch of messages",
        seen: "during a rolling upgrade newer members send new kinds",
        edits: &[edit(
            "raft::decode_messages",
            "Err(_) => world::mark!(\"mail: a message of an unknown kind is left out\"),",
            "Err(reason) => return Err(reason.to_string()),",
        )],
        tests: &["raft/lib::replica::net::wire::tests::one_unknown"],
    },
    Mutant {
        id: "X61",
        star: false,
        what: "messages are sent in the newest format, whatever the receiver supports",
        seen: "during a rolling upgrade older members receive nothing",
        edits: &[edit(
            "raft::send",
            "unwrap_or(PROTOCOL.0);",
            "unwrap_or(PROTOCOL.0).max(PROTOCOL.1);",
        )],
        tests: &["sim-tests/raft_scenarios::versions"],
    },
    Mutant {
        id: "X62",
        star: false,
        what: "waiting commands are limited by their bytes only, so hundreds of thousands can wait",
        seen: "1 020 one-byte appends delay a writer of another shard by 28 s",
        edits: &[edit(
            "raft::cost",
            "(command + COMMAND_BYTES)",
            "(command + 64)",
        )],
        tests: &["raft/lib::replica::handle::tests::short_commands"],
    },
    Mutant {
        id: "X63",
        star: false,
        what: "the cursor of an arriving shard is kept only in memory",
        seen: "a member that restarts between two chunks refuses the chunk that the others accept",
        edits: &[edit(
            "kv-machine::install",
            "self.brought(rows, at, (shard, before), ack)",
            "if chunk.next.is_some() {
            self.space.arrived(&self.shards, rows, shard, before)?;
            return Ok(ack);
        }
        self.brought(rows, at, (shard, before), ack)",
        )],
        tests: &[
            "kv-machine/shards::chunks::a_receiver_that_restarts",
            "kv-machine/shards::walk::nothing_lost",
        ],
    },
    Mutant {
        id: "X64",
        star: false,
        what: "a freeze does not record its log time",
        seen: "the sessions of a moved shard have wrong ages",
        edits: &[edit(
            "kv-machine::freeze",
            "        self.frozen_ms = self.time(at.time_ms);
",
            "",
        )],
        tests: &["kv-machine/shards::ages::a_session_is_as_old"],
    },
    Mutant {
        id: "X65",
        star: false,
        what: "the log time is not recorded when a shard without an owner is handed off",
        seen: "the sessions of a moved shard have wrong ages",
        edits: &[edit(
            "kv-machine::change",
            "then Leaving\");
                    row.freeze(at);",
            "then Leaving\");
                    row.frozen = true;",
        )],
        tests: &["kv-machine/shards::ages::a_session_grows_older"],
    },
    Mutant {
        id: "X66",
        star: true,
        what: "a write counts as not sent while another attempt of it is in flight",
        seen: "the other attempt may still take effect",
        edits: &[edit(
            "kv-client::had_no_effect",
            "        if self.in_flight == 0
            && !self.in_doubt",
            "        if !self.in_doubt",
        )],
        tests: &["kv-client/stream::giving_up::a_write_is_taken_back_only"],
    },
    Mutant {
        id: "X67",
        star: true,
        what: "a write counts as not sent although an earlier attempt got no answer",
        seen: "the earlier attempt may have taken effect",
        edits: &[edit(
            "kv-client::had_no_effect",
            "        if self.in_flight == 0
            && !self.in_doubt",
            "        if self.in_flight == 0",
        )],
        tests: &["kv-client/stream::giving_up::a_write_is_taken_back_only"],
    },
    Mutant {
        id: "X68",
        star: false,
        what: "a forwarded write without an answer is reported as not sent",
        seen: "an unknown outcome is never reported as a failure",
        edits: &[edit(
            "kv-node::forward",
            "Err(CallError::NoAnswer { .. }) => Err(Response::Unknown),",
            "Err(CallError::NoAnswer { .. }) => Err(Response::NotLeader(None)),",
        )],
        tests: &["kv-node/lib::server::forwarder::tests::a_write_that_was_sent"],
    },
    Mutant {
        id: "X69",
        star: false,
        what: "members that take each other for the leader forward a request back and forth",
        seen: "a request is forwarded at most once",
        edits: &[edit(
            "kv-node::forward",
            "answer = link.call(CHANNEL, body, deadline) => answer,",
            "answer = link.call(kv_client::api::FORWARD_CHANNEL, body, deadline) => answer,",
        )],
        tests: &["kv-node/lib::server::forwarder::tests::a_write_is_forwarded_once"],
    },
    Mutant {
        id: "X80",
        star: false,
        what: "the old copy of a shard is deleted when anyone claims that the shard has arrived",
        seen: "nothing irreversible depends on one unverified message",
        edits: &[edit(
            "kv-node::serve",
            "                    self.wakeup.arrived();",
            "                    for command in plan::releases(leaving, ask.num) {
                        self.propose(command).await?;
                    }",
        )],
        tests: &["sim-tests/kv_scenarios::moves::what_anybody_may_say"],
    },
    Mutant {
        id: "X81",
        star: false,
        what: "the controllers' record of a group is believed although the group itself \
               contradicts it",
        seen: "nothing irreversible depends on one unverified message",
        edits: &[edit(
            "kv-node::confirm",
            "                    Ok(answer @ MoveReply::Installed(_)) => plan::answered",
            "                    Ok(answer @ MoveReply::Installed(_)) if num == 0 => plan::answered",
        )],
        tests: &["sim-tests/kv_scenarios::moves::what_anybody_may_say"],
    },
    Mutant {
        id: "X101",
        star: false,
        what: "the client gives up a write at the first reply that reports a full disk",
        seen: "I8: the network duplicates a request; one copy is refused and the other executed",
        edits: &[edit(
            "kv-client::answer",
            "                self.give_up(at, &reason);
                None",
            "                write.finish(Err(WriteError::Full(reason)));
                write.make_filler();
                self.new_epoch();
                None",
        )],
        tests: &["kv-client/stream::full_disk::a_write_is_given_up"],
    },
];
