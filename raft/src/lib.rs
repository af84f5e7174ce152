//! A Raft replica: one member of a group that keeps a deterministic state machine identical on all
//! its members.
//!
//! The consensus algorithm itself is a pure library, [`protocol`]. This crate gives it a log on
//! disk ([`log`]), a state on disk ([`store`]), connections to the other members, and the tasks
//! that move data between them ([`replica`]). Network, disk and clock come from the crate `world`,
//! so that the same replica also runs in a deterministic simulation.
//!
//! # The tasks of a replica
//!
//! ```text
//!   clients                                           other members
//!      │ propose, read              votes, appends,     ▲       │
//!      ▼                            heartbeats          │       ▼
//!  ┌───────────────────────────── Raft task ───────────────────────────┐
//!  │              owns the consensus core; never blocks                │
//!  └───┬───────────────▲─────────────────────┬───────────────▲─────────┘
//!      │ numbered      │ "write n            │ committed     │ bytes applied,
//!      │ writes        │  is synced"         │ entries,      │ index durable
//!      ▼               │                     ▼ reads         │ in the state
//!  ┌───────────────────┴───┐ use this    ┌───────────────────┴───┐
//!  │ log task              ├────────────▶│ apply task            ├──▶ replies to clients
//!  │ segment files         │ snapshot    │ state machine, rows   │
//!  └───────────────────────┘             └───────────────────────┘
//! ```
//!
//! # A write
//!
//! 1. [`Replica::propose`] waits until there is space for the command, then hands it to the Raft
//!    task.
//! 2. The leader's Raft task appends all commands that arrived in the same turn. It sends them to
//!    the followers and to its own log task at the same time.
//! 3. Each member syncs the entries with one write and one fsync. Writes that arrive during a sync
//!    share the next one (group commit). A member acknowledges an entry only after its own sync.
//! 4. When a majority has synced an entry of the current term, it is committed, with all entries
//!    before it. The apply task calls [`Machine::apply`], and its reply resolves the future of
//!    `propose`.
//!
//! # A linearizable read
//!
//! Reads do not go through the log (ReadIndex, Raft thesis §6.4). [`Replica::read`] works on any
//! member. The leader notes its commit index, and a quorum confirms that it still leads: by a
//! heartbeat round, or by the request of the follower that asks. The member that was asked waits
//! until it has applied that index, then calls [`Machine::read`]. With [`Replica::read_by`], a
//! caller may let a leader rely on a lease instead ([`Replica::set_leases`]).
//!
//! # What is durable when
//!
//! | before this happens | this is synced |
//! |---|---|
//! | a member votes, or sends a new term | term and vote, in its log |
//! | a member acknowledges entries | those entries, in its log |
//! | `propose` returns a reply | the entry, on a majority and on the member that replies |
//! | a part of the log is removed | the rows that it produced, in the state files |
//!
//! Applied rows stay in memory until the next flush. After a crash a replica loads the last flushed
//! state and applies the log behind it again.
//!
//! # What the user supplies
//!
//! A state machine ([`Machine`]), a data directory, and the addresses of all members
//! ([`replica::Options`]). The state machine keeps all its state in the given rows.
//!
//! ```
//! use bytes::Bytes;
//! use raft::replica::Options;
//! use raft::store::{Rows, StoreError};
//! use raft::{LogPosition, Machine, Replica};
//! use std::time::Duration;
//!
//! /// Keeps the last command, and replies with the one before it.
//! struct Last;
//!
//! impl Machine for Last {
//!     fn load(&mut self, _: &Rows) -> Result<(), StoreError> {
//!         Ok(()) // there is no cache to rebuild
//!     }
//!     fn apply(
//!         &mut self,
//!         rows: &mut Rows,
//!         at: LogPosition,
//!         command: &[u8],
//!     ) -> Result<Bytes, StoreError> {
//!         let before = self.read(rows, at.time_ms, b"")?;
//!         rows.put(b"last", command)?;
//!         Ok(before)
//!     }
//!     fn read(&self, rows: &Rows, _: u64, _query: &[u8]) -> Result<Bytes, StoreError> {
//!         Ok(rows.get(b"last")?.unwrap_or_default())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = std::env::temp_dir().join(format!("raft-doc-{}", std::process::id()));
//! // A group of one member: it needs no network.
//! let disk = world::disk::Disk::real(&directory)?;
//! let options = Options::new(1, 1, [(1, "localhost:7011".to_owned())].into());
//! let (replica, _end) = Replica::start(options, disk, Last).await?;
//! while !replica.is_leader() {
//!     replica.changed().await;
//! }
//!
//! let timeout = Duration::from_secs(5);
//! replica.propose(Bytes::from("a"), timeout).await?;
//! assert_eq!(replica.propose(Bytes::from("b"), timeout).await?, "a");
//! assert_eq!(replica.read(Bytes::new(), timeout).await?, "b");
//! # std::fs::remove_dir_all(directory)?;
//! # Ok(())
//! # }
//! ```
//!
//! `examples/counter.rs` runs three members that talk over TCP.
//!
//! # Limits and caveats
//!
//! - All initial members of a group must be reachable once before the first election. After that
//!   [`Replica::change_members`] adds, removes and replaces members.
//! - A member whose data directory was lost does not come back under its old number. It can be
//!   replaced by itself, as a new member.
//! - A command is at most [`replica::Options::max_command`] bytes long (just under 10 MiB by
//!   default).
//! - [`ProposeError::Unknown`] means that the command may still take effect. A retry may apply it
//!   twice, unless the state machine detects repetitions; [`session`] does that.
//! - A failed write or sync ends the replica. The future returned by [`Replica::start`] says why.
//! - When a disk of the group is nearly full, commands sent with [`Replica::propose_growing`] are
//!   refused. Deletions, sent with [`Replica::propose`], still work.

mod advice;
pub mod footprint;
pub mod identity;
pub mod log;
pub mod machine;
pub mod measure;
pub mod replica;
pub mod session;
pub mod space;
pub mod store;

pub use machine::{LogPosition, Machine, TypedMachine};
pub use raft_protocol as protocol;
pub use replica::{ProposeError, ReadError, Replica};
