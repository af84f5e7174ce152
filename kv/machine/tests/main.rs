//! The state machine of one group, and shards that move between several.

mod floors;
mod machine;
mod shards;
