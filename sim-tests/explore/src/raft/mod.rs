//! Explores every state of the consensus core within a bound.
//!
//! **The code under test** is the production core (`raft_protocol::Core`), one copy per state. Each
//! has a simulated disk with the durable writes, and a queue of the writes that are still pending.
//! Every event that can happen to a cluster happens, in every order: a node becomes a candidate, or
//! repeats its requests; a message arrives, late, repeatedly, or never; a client proposes a command
//! or asks for a read; a heartbeat is due; a write reaches the disk, at once or after other events;
//! a node crashes, loses what is not on its disk, and restarts.
//!
//! **The properties** are invariants I1 to I6 of the simulation: a term has one leader; logs match,
//! in memory and on disk; a leader holds every entry ever committed in an earlier term; all nodes
//! commit the same entry at an index; a committed entry is synced on a quorum, from then on; term,
//! vote, commit index and match indices never go back. Also, a read index is never below a commit
//! index that any node knew when the read was asked for. After every step the core checks its own
//! invariants, and a panic is a violation.
//!
//! **Changes of the members** start with node 1 as the leader of term 1, whose first entry
//! everybody has. The last node is a learner that may vote, or replace a voter; or a voter is
//! removed, be it the leader. A leader appends a membership only when it may (I24), and what is not
//! committed goes to voters only (I25). From one of `finish` states the change must be able to
//! finish, with all nodes up or any one down that no membership needs (I26). A node whose disk was
//! emptied never comes back under its number. So it is one to which nothing happens any more, and
//! needs no step.
//!
//! **Leases** have a clock in each node, which advances in steps of a lease's time. All clocks step
//! together, and a grant lasts exactly as long as a lease. That is the limit of what leases assume:
//! a lease never outlasts its grant. Ticks are independent of that clock. With `free_clocks` each
//! clock steps alone, and the search finds a stale read.
//!
//! **The bound** ([`Bound`]) counts terms, commands, reads, heartbeats, crashes and lagging writes
//! over a whole path. It does not count lost, late or repeated messages: each link between two
//! nodes keeps the newest `in_flight` messages, and each of these may arrive any number of times,
//! or never, in any order (a request for a read index arrives at most once). With one message per
//! link, the default, a message may be late without limit but never arrives after a newer one of
//! the same link.
//!
//! **Left out without loss:**
//! - Ticks. A timeout passes when the search decides so. A node gives up its leader, and a leader
//!   its leadership, when that makes a difference: when another node asks for a vote, or when the
//!   node itself becomes a candidate.
//! - Pre-votes, unless `pre_votes` is set. They promise nothing. Without them any node may become a
//!   candidate at any time, which allows more than can really happen. (With them, one of two
//!   simultaneous requests always comes first.)
//! - Repeated pre-vote requests within a timeout: the next timeout sends the same requests.
//!   (Repeated vote requests of a candidate are explored.)
//! - Replies that no node waits for (`Local::is_deaf_to`), and numbers that only count
//!   (`Core::canonical`).
//! - The other nodes as the first candidate: before the first election the nodes differ only in
//!   name.
//! - Paths that reach a known state and spent no less on the way.
//!
//! **Not covered:** snapshots and log compaction, damage and abstention, bootstrapping, and the
//! limits of the pipeline. Except for changes of the members, liveness is not covered either.

mod bound;
mod check;
mod describe;
mod finish;
mod local;
mod model;
mod tables;

pub use bound::Bound;
pub use model::Raft;
