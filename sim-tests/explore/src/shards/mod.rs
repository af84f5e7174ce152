//! Explores every state of the shard machine within a bound.
//!
//! **The code under test** is the machine with its sessions and chunks (`kv_machine`), the
//! decisions of the mover (`kv_machine::plan`: the tasks, and what follows from an answer, a record
//! or an install), and the controllers' judgement of reports and of complete leaves
//! (`ctrler::change::settled`, `Record::has_left`). **The model provides** the configurations, the
//! network, the client, and the parts of the mover that only wait and call. A group is one machine
//! with a log that loses nothing, because [`super::raft`] checks consensus. For every command the
//! machine is loaded from its rows again, as if every member restarted between any two commands.
//!
//! **What happens**, in any order: a message between groups arrives late, repeatedly, or never, and
//! so does a command that a leader has decided on. Any configuration is proposed at any time, also
//! by leaders with outdated information. Reports reach the controllers late and repeatedly. A group
//! whose leave is complete is shut down, or is not; it is started again when it joins again. The
//! client of each shard has all its writes in flight at once, and sends each to any group,
//! repeatedly, with any acknowledgement that it had by then.
//!
//! **In copy passes**, a delta has a few rows, and writes come between any two. Every pass may be
//! the last, and the journal may be dropped by a freeze at any time after the new owner has asked.
//!
//! **A cancellation** may reach the old owner at any time, also after the freeze.
//!
//! **In every state** the newest complete copy of a shard holds every write that took effect, once
//! and in order, and a read finds the same (I9, I12, I13); at most one group accepts a shard (I11);
//! a shard that is served, or handed off but not yet asked for, is accepted (I21); every row
//! belongs to a present shard or to one that is to be swept (I14). **At every step** configuration
//! n + 1 follows n (I15); a refused command changes no row; a group is shut down only when it holds
//! nothing. **From every state**, even if everything in flight is lost, the end can be reached: the
//! newest configuration is everywhere, all migrations are complete and reported, moved rows are
//! swept, writes are acknowledged, and every leave that can complete is complete.
//!
//! **The bound** is three groups, at most two shards, a given history of configurations, one
//! session per shard with a given number of writes, and no other load. No time passes, so no
//! session expires, though the clocks of the groups differ. Answers come from the newest applied
//! state of a group, never from a lagging member. A copy is swept in at most two steps and, when it
//! is frozen first, travels in at most two chunks. Groups always present their correct unique ids.
//! Values are short, because limits are not checked here.
//!
//! **Why there are few states.** A group's state, and the effect of a command on it, are stored
//! once, so a state of the whole is a few numbers. Messages never leave the network, because each
//! may still arrive late; so what is in flight only grows. The model sends every message as soon as
//! it is possible. Since no message has to be delivered, this adds behaviour and removes none. The
//! search for the end would be too easy that way, so there each state starts with nothing in
//! flight.

mod check;
mod group;
mod message;
mod model;
mod scenario;
mod session;
mod tasks;
mod transcript;
mod walk;

pub use scenario::{Scenario, histories};
pub use walk::{Summary, explore};
