//! Two measures of the tests. Both change a copy of the tree, and ask whether a test notices.
//!
//! - [`matrix`] puts back the known bugs of [`mutants`], and requires that each is noticed.
//! - [`grade`] draws mechanical changes, and counts those that the campaign notices.

mod case;
mod cores;
pub mod grade;
pub mod matrix;
pub mod mutants;
mod tree;
