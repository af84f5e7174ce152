//! Raft consensus as a pure state machine. No async, no clock, no files, no sockets, no threads.
//!
//! A [`Core`] is one member of a group that replicates a log. It does nothing by itself. A driver
//! hands it one [`Input`] at a time and carries out the [`Output`]. Time arrives as [`Input::Tick`]
//! and randomness as a seed, so the same inputs always give the same outputs. The server (package
//! `raft`), the tests, the simulator and an exhaustive search all drive the same code.
//!
//! # The step loop
//!
//! ```text
//!  Input                                         Output, in this order
//!
//!  Tick ───────────┐                          ┌─▶ write ─────────▶ disk ─────┐
//!  Receive ────────┤     ┌──────────────┐     ├─▶ messages ──────▶ peers     │
//!  Propose, Read ──┼────▶│  Core::step  │─────┼─▶ proposed ──────▶ clients   │ sync
//!  Persisted ──────┘     └──────────────┘     ├─▶ apply_through ─▶ state     │
//!      ▲                                      └─▶ reads ─────────▶ clients   │
//!      └──────────────────── number of the write ────────────────────────────┘
//! ```
//!
//! The driver carries out the fields of an output in their order, but does not wait for the disk in
//! between. It syncs writes in the background, in order, and reports the number of the last durable
//! one. The core itself holds back whatever depends on a write:
//!
//! | Waits for the sync | Leaves at once |
//! |---|---|
//! | votes, and requests for votes | pre-votes |
//! | acknowledgements of entries | appends and heartbeats of a leader (thesis §10.2.1) |
//! | messages that reveal a new term | |
//! | a node's own vote, and its own share in a commit | |
//! | `apply_through`: a node applies only what it has synced itself | |
//!
//! The driver guarantees the following; timing is not part of it. Late ticks, and messages that are
//! lost, repeated or reordered, cost availability but never safety.
//!
//! - Writes reach the disk in order. A write counts as durable only after its sync.
//! - After a crash the core restarts from the durable writes, with a new seed: [`Start`].
//! - A disk that lost synced data is not hidden from the core: [`Abstain`], [`Start::state_lost`].
//!
//! Leases are the exception, and are off until [`Input::Leases`]. An [`Input::LeasedRead`] is then
//! linearizable only while the clocks keep the assumption at [`Settings::grant_time`].
//!
//! # Example
//!
//! Three cores elect a leader and commit one command. The queue stands for the network, and every
//! write counts as durable at once. `examples/three_cores.rs` also prints each decision.
//!
//! ```
//! use raft_protocol::*;
//! use std::collections::VecDeque;
//!
//! /// Steps one core, then handles everything that follows from it.
//! fn run(cores: &mut [Core], node: NodeId, input: Input) {
//!     let mut inputs = VecDeque::from([(node, input)]);
//!     while let Some((node, input)) = inputs.pop_front() {
//!         let output = cores[node as usize - 1].step(input);
//!         if let Some(write) = output.write {
//!             inputs.push_back((node, Input::Persisted(write.number)));
//!         }
//!         for Envelope { to, message } in output.messages {
//!             inputs.push_back((to, Input::Receive { from: node, message }));
//!         }
//!     }
//! }
//!
//! let voters = [(1, 101), (2, 102), (3, 103)].into(); // nodes and their disks
//! let membership = Membership { voters, ..Default::default() };
//! let mut cores = [1, 2, 3].map(|id| {
//!     Core::new(Start {
//!         id,
//!         settings: Settings {
//!             election_ticks: 10,
//!             heartbeat_ticks: 2,
//!             lease_time: 200,
//!             grant_time: 250,
//!             max_append_bytes: 1 << 20,
//!             max_inflight: 8,
//!             max_inflight_bytes: 8 << 20,
//!             max_uncommitted_bytes: 8 << 20,
//!             cache_bytes: 1 << 20,
//!             explain: false,
//!         },
//!         seed: id,
//!         hard_state: HardState::default(),
//!         base: SnapshotMeta { membership: membership.clone(), ..Default::default() },
//!         entries: Vec::new(),
//!         applied: 0,
//!         commit: 0,
//!         bootstrapped: true,
//!         state_lost: false,
//!     })
//! });
//!
//! // Only the clock of node 1 runs, so its election timeout is the first to pass.
//! while cores[0].status().role != Role::Leader {
//!     run(&mut cores, 1, Input::Tick);
//! }
//! run(&mut cores, 1, Input::Propose(vec!["x = 1".into()]));
//! run(&mut cores, 1, Input::Tick); // tells the followers that the command is committed
//!
//! for core in &cores {
//!     assert_eq!(core.status().commit, 2); // index 1 is the leader's no-op
//!     assert_eq!(core.entries(2, 2, 100)[0].body, Body::Command("x = 1".into()));
//! }
//! ```
//!
//! # Invariants
//!
//! - **Election safety** (§5.2): a term has at most one leader. A node votes once per term, and the
//!   vote is durable before it leaves.
//! - **Leader append-only** (§5.3): a leader never changes or deletes entries of its log.
//! - **Log matching** (§5.3): if two logs have an entry with the same index and term, they are
//!   equal up to that entry.
//! - **Leader completeness** (§5.4): a leader has every committed entry. Nodes vote only for logs
//!   at least as up to date as theirs (§5.4.1), and counting commits only entries of the current
//!   term (§5.4.2).
//! - **State machine safety** (§5.4.3): no two nodes apply different entries at the same index.
//! - **Linearizable reads** (thesis §6.4): a read sees every write that was committed before it.
//!
//! After each step [`check_transition`] asserts what one node can check of these; a broken
//! invariant panics. [`Core::check_invariants`] checks a whole state.
//!
//! # What the core does not do
//!
//! - **Detect repeated commands.** That is the task of the state machine (thesis §6.3).
//! - **Tolerate lying members.** It ignores malformed messages, but believes plausible ones.
//!
//! # Sources
//!
//! - "§" refers to D. Ongaro, J. Ousterhout: [In Search of an Understandable Consensus Algorithm
//!   (Extended Version)](https://raft.github.io/raft.pdf), 2014.
//! - "thesis §" refers to D. Ongaro: [Consensus: Bridging Theory and
//!   Practice](https://github.com/ongardie/dissertation), 2014.

/// Adds a reason to the output of this step. Formats nothing unless [`Settings::explain`] is set.
macro_rules! why {
    ($core:expr, $($text:tt)*) => {
        if $core.settings.explain {
            let reason = format!($($text)*);
            $core.out.reasons.push(reason);
        }
    };
}

mod canonical;
mod change;
mod core;
mod election;
mod entries;
mod evicted;
mod follower;
mod ids;
mod input;
mod invariants;
mod leader;
mod leader_state;
mod lease;
mod log;
pub mod membership;
mod message;
mod outbox;
mod progress;
mod reads;
mod replication;
mod rng;
mod snapshot;
mod suspicion;
mod transfer;
mod types;
mod voting;
mod writes;

pub use crate::core::{Core, Settings, Start, Status};
pub use change::MAX_MEMBERS;
pub use input::{
    Change, ChangeRefusal, Changed, Fetch, Input, Output, Proposed, ReadOutcome, ReadRefusal,
    RoleChange, SnapshotMeta, Supply, Write,
};
pub use invariants::{Facts, check_transition};
pub use membership::{Goal, Membership};
pub use message::{AppendVerdict, Envelope, HeartbeatVerdict, Message, OVERTAKES};
pub use types::{
    Abstain, Body, DiskId, Entry, HardState, Index, MAX_NUMBER, NodeId, Payload, Role, Term, Time,
};
