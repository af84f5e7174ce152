//! The kill matrix, behind the program `kill-matrix`: [`mutants`] are known bugs, and [`matrix`]
//! puts them back one at a time and requires that a test notices each.

pub mod matrix;
pub mod mutants;
