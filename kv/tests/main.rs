//! The tests of `kv` that need no processes.

mod backup;
mod ctl;
mod deprecated;
mod machine;
mod shards;
