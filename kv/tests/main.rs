//! The tests of `kv` that need no processes.

mod ctl;
mod deprecated;
mod machine;
mod shards;
