//! The tests of the store, sessions and identities on real tokio.

mod identity;
mod identity_real;
mod session;
mod session_walk;
mod store;
mod store_checksums;
mod store_checksums_real;
mod store_common;
