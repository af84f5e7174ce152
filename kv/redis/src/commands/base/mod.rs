//! What all families are built from. Nothing here changes for a new command on keys.

pub(crate) mod action;
pub(crate) mod arguments;
pub(crate) mod context;
pub(crate) mod movable;
pub mod op;
pub(crate) mod operation;
pub(crate) mod row;
pub(crate) mod words;
