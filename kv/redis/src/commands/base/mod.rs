//! What all families are built from. Nothing here changes for a new command on keys.
//!
//! The modules stand in layers, from the bottom up.

// The parts of a request, and what is known of them.
pub(crate) mod arguments;
pub(crate) mod movable;
pub(crate) mod operation;
pub(crate) mod sent;
pub(crate) mod signature;

// How a command on collections is carried out.
pub(crate) mod context;
pub(crate) mod executor;
pub(crate) mod words;

// What the log carries.
pub mod op;

// Rows, which turn requests into that.
pub(crate) mod action;
mod corrections;
pub(crate) mod row;
