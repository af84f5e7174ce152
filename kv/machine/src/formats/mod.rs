//! The bottom floor: rows and their keys, commands, queries, replies and messages, with the
//! functions that only read and write rows. Nothing here keeps state between two commands.

pub mod absence;
pub mod archive;
pub mod backup;
pub mod chunk;
pub mod clocks;
pub mod command;
pub mod copy_passes;
pub(crate) mod difference;
pub(crate) mod feed;
pub mod index;
pub mod index_query;
pub mod keys;
pub(crate) mod ledger;
pub(crate) mod level_1;
pub(crate) mod lists;
pub(crate) mod locked;
pub(crate) mod pages;
pub(crate) mod pops;
pub mod query;
pub mod quota;
pub mod record;
pub mod reply;
pub(crate) mod row;
pub(crate) mod sets;
pub(crate) mod state;
pub(crate) mod target;
mod touches;
pub(crate) mod txn;
pub mod value;
pub mod wire;
