//! Bugs of client sessions: a write is executed twice, or gets a wrong reply.

use super::mutant::{Mutant, edit};

const REPEAT: &str = "return Ok(instead);";
const AGAIN: &str = "if matches!(instead, Reply::Stored(_)) {
                let outcomes = self.run(rows, at, shard, ops, &mut Allowance::default())?;
                return Ok(Response::Written(outcomes).into());
            }
            return Ok(instead);";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "C01",
        star: false,
        what: "duplicates are detected when a write is proposed, not when it is applied",
        seen: "thesis §6.3",
        edits: &[
            edit("kv-machine::write", REPEAT, AGAIN),
            // A query of moves is borrowed to ask for a stored reply.
            edit(
                "kv-machine::answer",
                "Query::Page => Answer::Page(self.page()),",
                "Query::Leaving { ref shards, num: session, to: (seq, 0) } => {
                let shard = shards[0];
                let mut key = match self.shards.get(shard) {
                    Some(here) => crate::formats::keys::sessions(shard, here.incarnation),
                    None => return Ok(Answer::Response(Response::Busy)),
                };
                key.push(b'R');
                key.extend_from_slice(&session.to_be_bytes());
                key.extend_from_slice(&seq.to_be_bytes());
                let row = rows.get(&key)?.unwrap_or_default();
                let stored = postcard::from_bytes::<(u8, Bytes)>(&row);
                let stored = stored.ok().and_then(|(_, stored)| world::codec::decode(&stored));
                Answer::Response(stored.unwrap_or(Response::Busy))
            }
            Query::Page => Answer::Page(self.page()),",
            ),
            edit(
                "kv-node::serve",
                "            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {",
                "            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {
                    let (session, number) = (seq.session, seq.seq);
                    let seen = Query::Leaving { shards: vec![shard], num: session, to: (number, 0) };
                    match inspect(&self.replica, seen).await {
                        Some(Response::Busy) => {}
                        Some(stored) if self.replica.is_leader() => return stored.into(),
                        _ => {}
                    }",
            ),
        ],
        tests: &[
            "kv-machine/machine::operations::a_repeated_write",
            "kv-machine/shards::",
            "sim-tests/kv_scenarios::one_group::",
        ],
    },
    Mutant {
        id: "C02",
        star: false,
        what: "sessions expire by each node's own clock",
        seen: "thesis §6.3",
        edits: &[edit(
            "raft::execute",
            "                            time_ms: self.time_ms,
                        };",
            "                            time_ms: {
                                static BEGAN: std::sync::OnceLock<Instant> =
                                    std::sync::OnceLock::new();
                                let began = *BEGAN.get_or_init(now);
                                now().saturating_duration_since(began).as_millis() as u64
                            },
                        };",
        )],
        tests: &["sim-tests/kv_scenarios::one_group::basic"],
    },
    Mutant {
        id: "C04",
        star: false,
        what: "a duplicate is executed again instead of getting the stored reply",
        seen: "thesis §6.3",
        edits: &[edit("kv-machine::write", REPEAT, AGAIN)],
        tests: &["kv-machine/machine::operations::a_repeated_write"],
    },
    Mutant {
        id: "C06",
        star: false,
        what: "WrongGroup is stored as the outcome of the write",
        seen: "6.824 lab 4",
        edits: &[edit(
            "kv-machine::write",
            "if let Some(refusal) = self.shards.refusal(shard) {",
            "if let Some(refusal) = self.shards.refusal(shard) {
            if self.shards.get(shard).is_some() {
                let table = self.sessions.table(&self.shards, shard);
                if table.judge(rows, at, seq)? == raft::session::Verdict::Execute {
                    table.store(rows, at, seq, &world::codec::encode(&refusal))?;
                }
            }",
        )],
        tests: &[
            "kv-machine/shards::rules::a_frozen_shard",
            "kv-machine/shards::walk",
        ],
    },
];
