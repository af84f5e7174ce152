//! The sharded key/value store of Holdfast: the program `kv`, a member of a replica group, and the
//! program `holdfast` or `kvctl`, which runs a machine and operates clusters.
//!
//! The keys are divided into shards by hash slot. The controllers (crate [`ctrler`]) assign each
//! shard to a replica group, in numbered configurations. Each group replicates its shards with Raft
//! (crate [`raft`]). When an assignment changes, the groups move the shards among themselves.
//!
//! # Layers
//!
//! ```text
//!   clients, other groups    Redis clients                  controllers
//!            │                    │                              ▲
//!            ▼                    ▼                              │ configurations,
//!   ┌─────────────────┐  ┌─────────────────┐          ┌──────────┴───────┐ records
//!   │ server          │◀─┤ redis           │          │ mover            │
//!   │ port, limits    │  │ RESP, two ports │          │ on the leader    ├──▶ other groups
//!   └────────┬────────┘  └─────────────────┘          └──┬────────────▲──┘
//!            │ commands, queries                commands │            │ pending work
//!            ▼                                           ▼            │
//!   ┌─────────────────────────────────────────────────────────────────┴──────┐
//!   │ raft::Replica: log, commit, linearizable reads                         │
//!   └────────┬───────────────────────────────────────────────────────────────┘
//!            ▼ committed commands, in log order
//!   ┌────────────────────────────────────────────────────────────────────────┐
//!   │ machine: ownership, sessions, keys. Deterministic; all state is in rows│
//!   └────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! # A Put, from client to reply
//!
//! 1. The client hashes the key to its shard, finds the owner in its cached configuration, and
//!    gives the write the next number of its session for that shard.
//! 2. [`kv_node::server`] checks the limits and proposes
//!    [`Command::Write`](kv_machine::command::Command). A member that does not lead names the
//!    leader instead.
//! 3. The leader stamps the command with the log time and replicates it. It is committed when a
//!    majority has synced it.
//! 4. Every member applies it ([`kv_machine`]): is the shard served here? Has the session executed
//!    this number before? If it is new, the machine changes the rows and stores the reply, in one
//!    step.
//! 5. The member that proposed the command sends the reply. If none arrives, or the shard is not
//!    served there, the client repeats the write under the same number, to the present owner.
//!
//! **Exactly once.** Sessions and their replies are rows of the shard, so they are replicated, and
//! they move with it. A repeated number gets the stored reply, on whichever group the shard is. A
//! refusal consumes no number.
//!
//! **Ownership is judged where a command is applied**, not where it is proposed. Between the two,
//! the log may contain a command that freezes the shard. Reads do not go through the log: they are
//! judged in the same state that they read, and that state contains every write that was
//! acknowledged before the read began.
//!
//! **Expiry goes by log time**, the time that the leader stamps into each entry. It continues
//! across leaders and never goes back. A key disappears for all readers and writers at one position
//! of the log, whatever the members' clocks say. Its rows are deleted later, in bounded steps. A
//! key that was given a time of day also ends at the first entry whose time of day, that of a
//! majority's clocks, has reached it.
//!
//! # The life of a shard on the move
//!
//! Shard 7 moves from group A to group B in configuration *n*:
//!
//! | Group A | Group B |
//! |---|---|
//! | enters *n*: `Leaving`, and still serves the shard | enters *n*: `Arriving` |
//! | | asks A for the size of the shard, then for its rows |
//! | commits `Freeze`, and stops serving the shard | |
//! | sends the rows in chunks | commits each chunk as `Install` |
//! | | with the last chunk: `Serving`; notifies A |
//! | asks B whether the shard has arrived | yes: it is committed |
//! | commits `Release`: the copy is no longer a shard | |
//! | deletes its rows (`Sweep`) | |
//!
//! If B does not answer, A asks the controllers for B's record: B may have left the cluster and
//! been shut down since. When the last group leaves, its shards are `Held`: kept, and not served. A
//! group enters configuration *n*+1 when all its migrations for configuration *n* are complete.
//! [`kv_machine`] has the states, [`kv_node::mover`] the tasks.
//!
//! # Redis
//!
//! [`kv_node::redis`] serves the same keys on two more ports. The cluster port redirects clients to
//! the owner of a key. The proxy port accepts every key, and forwards commands with the
//! exactly-once client.
//!
//! # Invariants
//!
//! - At most one group serves a shard at any time.
//! - The old copy of a shard is deleted only after its new owner has committed all of it.
//! - Only a shard that never had an owner starts empty.
//! - A command of a migration that arrives late, or twice, changes nothing.
//! - All members of a group have the same rows at the same log index.
//!
//! # Caveats
//!
//! - A shard is not served from `Freeze` until its last chunk is installed. The larger it is, the
//!   longer is the pause.
//! - A group without a majority delays the next configuration of the groups that exchange shards
//!   with it. They continue to serve what they have.
//! - A key may live longer than its time to live, never shorter: by the duration of a move, and by
//!   the time without a leader plus a second.
//! - Redis commands on the cluster port are sent once. When a connection ends, the outcome of a
//!   write may be unknown.
//!
//! # The state machine alone
//!
//! [`KvMachine`](kv_machine::KvMachine) needs no server. Here one group owns the only shard:
//!
//! ```
//! use kv_machine::KvMachine;
//! use kv_machine::command::{Command, Enter};
//! use kv_machine::query::{Answer, Query};
//! use kv_machine::state::ShardRange;
//! use kv_client::api::{Op, Response};
//! use raft::store::Rows;
//! use raft::{LogPosition, TypedMachine};
//!
//! let mut machine = KvMachine::new(1, Default::default());
//! let mut rows = Rows::in_memory();
//!
//! let owners = vec![ShardRange { shards: 1, owner: Some(1) }];
//! let put = Op::Put { key: "greeting".into(), value: "hello".into() };
//! let log = [
//!     Command::Bootstrap { id: 7 },
//!     Command::Enter(Enter { num: 1, owners, uids: vec![(1, 7)] }),
//!     Command::Execute { shard: 0, ops: vec![put] },
//! ];
//! for (index, command) in (1..).zip(log) {
//!     let at = LogPosition { index, term: 1, time_ms: index };
//!     machine.apply_typed(&mut rows, at, &command.to_bytes())?;
//! }
//!
//! let get = Query::Get { shard: 0, key: "greeting".into() };
//! let Answer::Timed(_deadline, response) = machine.read_typed(&rows, 3, &get)? else {
//!     unreachable!("the answer to a Get");
//! };
//! assert_eq!(response, Response::Value(Some("hello".into())));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Where to read on
//!
//! This package has the programs and their HTTP port.
//!
//! | Module | Start with |
//! |---|---|
//! | [`kv_machine`] | its floors; [`kv_machine::keys`] for the layout of the rows |
//! | [`kv_node::mover`] | [`kv_machine::plan`], the decisions as pure functions |
//! | [`kv_node::server`] | [`kv_node::server::run`], which starts everything |
//! | [`kv_admin::backup`] | the cut over all groups, the files of a backup, and restores |
//! | [`kv_admin::diagnosis`] | the checks of `kvctl doctor` and of the page |
//! | [`kv_admin::upgrade`] | [`kv_admin::upgrade::finish`], which raises the level of a cluster |
//! | [`cli`], [`kv_supervisor`] | the command line; how `holdfast start` founds and joins |
//! | [`http`], [`controller`] | probes and metrics of both programs; the program `ctrler` |
//! | [`kv_node::redis`], [`kv_ctl`], [`command`] | the Redis ports, `kvctl`, the flags of `kv` |
//!
//! The client is the crate [`kv_client`]. The manual is in `kv/docs`, and `interfaces.md` there
//! says what is stable.

pub mod cli;
pub mod command;
pub mod controller;
pub mod http;
mod metrics;
mod neighbours;
mod page;
mod subject;
