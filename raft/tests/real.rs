//! The tests of the store and identities on real tokio and real files, and those of the checksums
//! of the store of 0.2.0: `.ci/long real`.

mod identity;
mod identity_real;
mod store;
mod store_checksums;
mod store_checksums_real;
mod store_common;
