//! The campaign: whole clusters under everything that can go wrong, drawn by a seed.
//!
//! This module holds plain data: what can happen ([`fault`]), the plan of one run ([`plan`]) and
//! how a seed draws it ([`draw`]), what a run leaves behind ([`record`]), and the rare paths that
//! the runs must take ([`marks`]). `sim::campaign` carries a plan out.

pub mod costs;
pub mod crowd;
pub mod draw;
pub mod fault;
pub mod marks;
pub mod plan;
pub mod record;
pub mod sites;
pub mod span;
pub mod supervised;
mod target;
