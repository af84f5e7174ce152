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
            edit("kv::write", REPEAT, AGAIN),
            edit(
                "kv::Query",
                "    /// For the status page; answered with a [`Page`].",
                "    /// The stored reply of a write.
    Seen {
        /// The shard.
        shard: ShardId,
        /// The session.
        session: u64,
        /// The number.
        seq: u64,
    },
    /// For the status page; answered with a [`Page`].",
            ),
            edit(
                "kv::answer",
                "            Query::PendingWork => Answer::PendingWork(self.pending_work()),",
                "            Query::Seen { shard, session, seq } => {
                let mut key = match self.shards.get(&shard) {
                    Some(here) => super::keys::sessions(shard, here.row.incarnation),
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
            Query::PendingWork => Answer::PendingWork(self.pending_work()),",
            ),
            edit(
                "kv::refusal",
                "| Query::Converted",
                "| Query::Seen { .. } | Query::Converted",
            ),
            edit(
                "kv::serve",
                "            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {",
                "            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {
                    let (session, number) = (seq.session, seq.seq);
                    let seen = Query::Seen { shard, session, seq: number };
                    match inspect(&self.replica, seen).await {
                        Some(Response::Busy) => {}
                        Some(stored) if self.replica.is_leader() => return stored.into(),
                        _ => {}
                    }",
            ),
        ],
        tests: &[
            "kv/machine::operations::a_repeated_write",
            "kv/shards::",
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
        edits: &[edit("kv::write", REPEAT, AGAIN)],
        tests: &["kv/machine::operations::a_repeated_write"],
    },
    Mutant {
        id: "C06",
        star: false,
        what: "WrongGroup is stored as the outcome of the write",
        seen: "6.824 lab 4",
        edits: &[edit(
            "kv::write",
            "        if let Some(refusal) = self.refusal(shard) {
            return Ok(refusal.into());
        }",
            "        if let Some(refusal) = self.refusal(shard) {
            let answer = encode(&refusal);
            if let Some(here) = self.shards.get_mut(&shard)
                && here.table.judge(rows, at, seq)? == Verdict::Execute
            {
                here.table.store(rows, at, seq, &answer)?;
            }
            return Ok(refusal.into());
        }",
        )],
        tests: &["kv/shards::rules::a_frozen_shard", "kv/shards::walk"],
    },
];
