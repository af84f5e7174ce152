//! Only the manifest of this package matters.
//!
//! Cargo unifies the features of dependencies over the packages that a command selects, so the
//! tests of one package would build everything below it again. The runner selects this package too,
//! which depends on all others and has nothing for `cargo test` to build.

fn main() {}
