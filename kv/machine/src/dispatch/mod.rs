//! The top floor: [`machine::KvMachine`] has the features. It hands each command and query to the
//! one that it concerns, and puts in order what concerns several. It keeps no state of its own.

mod apply;
mod backups;
mod early;
mod indexes;
pub mod inspect;
mod level_1;
mod look_ahead;
pub(crate) mod machine;
mod moves;
mod questions;
mod read;
mod replica;
mod step;
mod step_writes;
mod txn_batch;
pub(crate) mod upgrade;
mod writes;
