//! What all families are built from. Nothing here changes for a new command on keys.

pub(crate) mod action;
pub(crate) mod arguments;
pub mod op;
pub(crate) mod operation;
pub(crate) mod row;
