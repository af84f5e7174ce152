//! The kill matrix: known bugs ("mutants") are put back one at a time, and a test must notice each.
//!
//! A mutant goes through stages, the cheapest first: the tests that it names; unit tests, models
//! and exhaustive searches of the crates that it changes; scenarios of whole systems; the campaign.
//! The first test that fails kills it, provided that the same test passes on the unchanged tree
//! under the same seed. If it fails there too, or if the mutant does not compile, that is an error.
//!
//! Most mutants are built once, into one tree, and an environment variable chooses among them when
//! a test starts (`switch`); without the variable the same executables are the unchanged tree.
//! The remaining mutants are put into a copy of the tree one at a time, with a build for each
//! (`tree`).

mod bench;
mod judge;
pub mod program;
mod stages;
mod switch;
mod table;
