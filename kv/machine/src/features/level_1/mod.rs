//! The keys of a group of level 1: its last writes, and their conversion. The only state is the
//! progress of that, which is read from its row at each step.

pub(crate) mod convert;
pub(crate) mod replay;
