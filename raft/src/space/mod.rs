//! The space of a member's disk. The [`Ledger`] knows how much there is, and `policy` who may
//! take it.

mod ledger;
pub(crate) mod policy;

pub use ledger::Ledger;
pub(crate) use policy::{Claim, Policy};
