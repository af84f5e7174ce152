//! The tests of `kv` that need no processes.

mod ctl;
mod machine;
mod shards;
