//! Bugs of moving shards.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "H01",
        star: true,
        what: "sessions do not move with the shard",
        seen: "6.824 lab 4",
        edits: &[edit(
            "kv-machine::export",
            "        let key = row.slice(keys::COPY_LEN..);\n",
            "        let key = row.slice(keys::COPY_LEN..);
        if key.first() == Some(&SESSIONS) {
            continue;
        }\n",
        )],
        tests: &["kv-machine/shards::"],
    },
    Mutant {
        id: "H02",
        star: false,
        what: "ownership is checked when the leader receives the request, not at a log position",
        seen: "dgraph #4496",
        edits: &[
            edit(
                "kv-machine::write",
                "if let Some(refusal) = self.shards.refusal(shard) {",
                "if let Some(refusal) = self.shards.refusal(shard)
            && self.shards.get(shard).is_none()
        {",
            ),
            edit(
                "kv-node::serve",
                "            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {",
                "            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {
                    use kv_client::api::ShardState::{Leaving, Serving};
                    let page = self.page().await.unwrap_or_default();
                    let refused = page.shards.iter().find(|s| {
                        let served = s.state == Serving || s.state == Leaving && !s.frozen;
                        s.shard == shard && !served
                    });
                    if let Some(status) = refused {
                        let (config, owner) = (page.config, status.peer);
                        return Response::WrongGroup { config, owner }.into();
                    }",
            ),
        ],
        tests: &["kv-machine/shards::rules::a_frozen_shard"],
    },
    Mutant {
        id: "H03",
        star: false,
        what: "the new owner serves a shard before it is installed",
        seen: "dgraph #4575",
        edits: &[edit(
            "kv-machine::accepts",
            "            ShardState::Absent | ShardState::Arriving | ShardState::Held => false,",
            "            ShardState::Arriving => true,
            ShardState::Absent | ShardState::Held => false,",
        )],
        tests: &["kv-machine/shards::"],
    },
    Mutant {
        id: "H04",
        star: true,
        what: "the old owner deletes a shard after sending it, before the new owner has committed \
               it",
        seen: "garnet #1912",
        edits: &[edit(
            "kv-node::answer",
            "        let answer = self.serve(&ask).await.unwrap_or_else(|answer| answer);",
            "        let answer = self.serve(&ask).await.unwrap_or_else(|answer| answer);
        if let Some(rows) = plan::answered(&ask.request, ask.num, answer.clone()).pop()
            && plan::wakeup(&rows).is_some()
            && let Command::Install { shard, num, .. } | Command::Update { shard, num, .. } = rows
        {
            let _ = self.propose(Command::Release { shard, num }).await;
        }",
        )],
        tests: &[
            "sim-tests/kv_scenarios::moves::rows_that_are_lost",
            "sim-tests/kv_scenarios::many_groups::unreliable_1",
        ],
    },
    Mutant {
        id: "H07",
        star: false,
        what: "a deletion does not name its configuration",
        seen: "TiKV #11457",
        edits: &[
            edit(
                "kv-machine::release",
                "shards.fenced(shard, num, ShardState::Leaving)",
                "shards.fenced(shard, shards.config(), ShardState::Leaving)",
            ),
            edit(
                "kv-machine::answer",
                "shards.retain(|shard| answers::leaving_to(&self.shards, *shard, num, to).is_some());",
                "let (_, now) = (num, self.shards.config());
                shards.retain(|s| answers::leaving_to(&self.shards, *s, now, to).is_some());",
            ),
        ],
        tests: &[
            "kv-machine/shards::late::",
            "sim-tests/kv_scenarios::moves::a_notice_of_an_earlier",
        ],
    },
    Mutant {
        id: "H08",
        star: false,
        what: "a group skips a configuration",
        seen: "6.824 lab 4",
        edits: &[
            edit(
                "kv-machine::enter",
                "if enter.num != shards.config() + 1 {",
                "if enter.num <= shards.config() {",
            ),
            edit(
                "kv-node::next",
                "self.mover.ctrlers.next(group, after, CONTROL).await",
                "self.mover.ctrlers.query(None, CONTROL).await",
            ),
            edit(
                "kv-machine::entering",
                "        Some(1) => Some(Command::Enter(Enter::new(next))),
        Some(_) => Some(Command::Skip(Skip::new(after, next))),",
                "        Some(_) => Some(Command::Enter(Enter::new(next))),",
            ),
        ],
        tests: &["kv-machine/shards::rules::configurations_are_entered"],
    },
    Mutant {
        id: "H11",
        star: false,
        what: "deletions do not move with a shard, so rows of an earlier copy reappear",
        seen: "scylla #20788",
        edits: &[
            edit(
                "kv-machine::copied",
                "    key[5..].copy_from_slice(&incarnation.to_be_bytes());",
                "    let incarnation = if tag == COPY { 0 } else { incarnation };
    key[5..].copy_from_slice(&incarnation.to_be_bytes());",
            ),
            edit(
                "kv-machine::sweep_counting",
                "        for (row, value) in &found {
            rows.delete(row)?;",
                "let live = shards.get(shard).is_some();
        for (row, value) in &found {
            if !live {
                rows.delete(row)?;
            }",
            ),
        ],
        tests: &["kv-machine/shards::"],
    },
    Mutant {
        id: "H13",
        star: false,
        what: "all shards are blocked during a move",
        seen: "6.824 challenge 2",
        edits: &[edit(
            "kv-machine::served",
            "Some(here) if here.accepts() => return Ok(here),",
            "Some(here) if here.accepts() && self.iter().all(|(_, s)| s.peer.is_none()) => {
                return Ok(here);
            }",
        )],
        tests: &["kv-machine/shards::known_bugs::a_shard_that_has_arrived"],
    },
    Mutant {
        id: "H17",
        star: false,
        what: "ownership is checked for writes only",
        seen: "dgraph #4496",
        edits: &[edit(
            "kv-machine::served_for_read",
            "self.served(shard)?;",
            "self.served(shard).or_else(|refusal| self.get(shard).ok_or(refusal))?;",
        )],
        tests: &["kv-machine/shards::rules::a_frozen_shard"],
    },
];
