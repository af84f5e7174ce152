//! Bugs with which hostile or busy clients take memory and time from others.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "N01",
        star: false,
        what: "the memory of queued replies is counted without its overhead",
        seen: "one connection that reads slowly takes 1 850 MiB in 45 s",
        edits: &[edit(
            "world::held",
            "            + self.replies.len() * REPLY_BYTES
",
            "",
        )],
        tests: &["world/net_budget::tiny_requests"],
    },
    Mutant {
        id: "N02",
        star: false,
        what: "a receive buffer keeps the size of its longest frame",
        seen: "40 clients that each sent one long request hold 379 MiB",
        edits: &[edit(
            "world::next_frame",
            "                if self.block > 2 * READ {",
            "                if self.block > usize::MAX / 2 {",
        )],
        tests: &["world/lib::net::wire::tests::a_long_frame_leaves"],
    },
    Mutant {
        id: "N03",
        star: false,
        what: "an incomplete frame may stay in memory as long as a byte arrives from time to time",
        seen: "120 connections hold 1.2 GiB",
        edits: &[edit(
            "world::check_pace",
            "            && at.saturating_duration_since(since) > limit",
            "            && at.saturating_duration_since(since) > self.limits.frame_timeout * 1000",
        )],
        tests: &["world/net_budget::a_frame_that_does"],
    },
    Mutant {
        id: "N04",
        star: false,
        what: "an incomplete frame keeps its full timeout while others wait for its memory",
        seen: "memory is shared fairly",
        edits: &[edit(
            "world::check_pace",
            "        let hurry = if wanted { 10 } else { 1 };",
            "        let hurry = 1;",
        )],
        tests: &["world/net_budget::half_frames"],
    },
    Mutant {
        id: "N05",
        star: false,
        what: "a peer that takes a few bytes of its replies from time to time is not disconnected",
        seen: "a small read every four seconds counts as alive",
        edits: &[edit(
            "world::tick",
            "        if self.taken >= LEAST_TAKEN {",
            "        if self.taken > 0 {",
        )],
        tests: &["world/lib::net::drain::tests::who_takes_next"],
    },
    Mutant {
        id: "N06",
        star: false,
        what: "a connection that waits for memory keeps the memory that it no longer needs",
        seen: "two connections wait for each other",
        edits: &[edit(
            "world::trim",
            "        let spare = self.granted().saturating_sub(held.max(self.own)) / BLOCK * BLOCK;",
            "        if self.wait.is_some() {
            return;
        }
        let spare = self.granted().saturating_sub(held.max(self.own)) / BLOCK * BLOCK;",
        )],
        tests: &["world/lib::net::budget::tests::who_waits"],
    },
    Mutant {
        id: "N07",
        star: false,
        what: "a connection with many requests gets all of the server's time",
        seen: "with 40 connections of tiny requests another client waits 1.3 s",
        edits: &[edit(
            "world::dispatch",
            "        self.turn = self.turn.saturating_sub(1 + body.len() / (16 << 10));",
            "",
        )],
        tests: &["world/net_budget::one_connection_does"],
    },
    Mutant {
        id: "N08",
        star: false,
        what: "a long frame is read piece by piece without reserving memory for the rest",
        seen: "two incomplete frames wait for each other",
        edits: &[edit(
            "world::next_block",
            "            true => len + missing,",
            "            true => len + chunk,",
        )],
        tests: &["world/lib::net::wire::tests::a_long_frame_is_wanted"],
    },
    Mutant {
        id: "N09",
        star: false,
        what: "long values that a client does not read use up the memory for short replies",
        seen: "another client's read waits 10 s",
        edits: &[edit(
            "raft::read_within",
            "let short = answer <= left / 4;",
            "let short = answer > usize::MAX / 2;",
        )],
        tests: &["raft/lib::replica::apply::tests::replies_that"],
    },
    Mutant {
        id: "N10",
        star: false,
        what: "the server's own commands wait for memory behind those of clients",
        seen: "a frozen shard waits for Install and Freeze behind eight writers",
        edits: &[edit(
            "raft::propose_in",
            "Class::Own => shared.flow.own_admission(),",
            "Class::Own => shared.flow.admission(),",
        )],
        tests: &["raft/lib::replica::handle::tests::own_commands"],
    },
    Mutant {
        id: "N11",
        star: false,
        what: "commands wait for memory in no fixed order",
        seen: "a pipelined write that overtakes an earlier one is refused",
        edits: &[edit(
            "raft::pass",
            "        match self.turn.pass(in_turn).await? {",
            "        match in_turn.await? {",
        )],
        tests: &["raft/lib::replica::flow::admission::tests::commands_that_wait"],
    },
    Mutant {
        id: "N12",
        star: false,
        what: "short commands are admitted while a long one waits for memory",
        seen: "with eight writers of 1 MiB, one of 14 attempts to write 8 MB succeeds",
        edits: &[edit(
            "raft::pass",
            "            let share = self.space.clone().acquire_many_owned(cost).await.ok()?;",
            "            let share = loop {
                match self.space.clone().try_acquire_many_owned(cost) {
                    Ok(share) => break share,
                    Err(_) => return None,
                }
            };",
        )],
        tests: &["raft/lib::replica::handle::tests::a_long_command"],
    },
    Mutant {
        id: "X98",
        star: false,
        what: "commands enter the log although the state cannot apply them before a flush",
        seen: "reads wait 1.3 s for long writes that are committed and wait for the flush",
        edits: &[edit(
            "raft::budget",
            "AHEAD_BYTES.min(budget.div_ceil(AHEAD_PART))",
            "AHEAD_BYTES.max(budget.min(1))",
        )],
        tests: &["raft/lib::replica::consensus::proposals::tests::reads_do_not_wait"],
    },
    Mutant {
        id: "N13",
        star: false,
        what: "busy connections fill all memory with requests in service",
        seen: "another client waits behind 40 MiB of them",
        edits: &[edit(
            "world::is_full",
            "|| self.share.has_had_its_turn()",
            "",
        )],
        tests: &["world/net_budget::busy_connections"],
    },
    Mutant {
        id: "N14",
        star: false,
        what: "a command that finds space overtakes one that has waited for it",
        seen: "the commands of a pipeline change their order",
        edits: &[edit("world::is_clear", "self.0.try_lock().is_ok()", "true")],
        tests: &["raft/lib::replica::handle::tests::a_new_command"],
    },
    Mutant {
        id: "N15",
        star: false,
        what: "a copy of a request that was refused is served",
        seen: "a write takes effect after its client was told that it was not carried out",
        edits: &[edit(
            "world::admits",
            "Fate::Refused => return false,",
            "Fate::Refused => {}",
        )],
        tests: &["sim-tests/kv_scenarios::one_group::a_copy_of_a_refused"],
    },
];
