//! What the machine shares with the tasks of its server. It is in one member's memory and is not
//! replicated. No result of a command depends on it. It knows only the formats.

pub mod awaited;
pub mod backup_pause;
pub mod heat;
pub mod limits;
pub mod lock_queue;
pub mod member_shared;
pub mod move_streams;
pub mod move_throttle;
pub mod pinned_states;
pub mod searches;
pub mod topic_notifier;
