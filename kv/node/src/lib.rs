//! A member of a replica group: the tasks around the state machine ([`kv_machine`]).
//!
//! | Module | Job |
//! |---|---|
//! | [`server`] | starts the replica, and serves the native port |
//! | [`redis`] | the two Redis ports |
//! | [`mover`] | the work that needs other groups or the controllers |
//!
//! The package `kv` re-exports these modules, and has the program that runs them.

#![allow(
    missing_docs,
    reason = "a comment that only repeats a name helps nobody"
)]

mod access;
mod catalogue;
pub mod mover;
pub mod redis;
pub mod server;

/// Whether a user may be shown the name of a key, as it is stored.
pub fn may_see(rights: &ctrler::access::Rights, key: &[u8]) -> bool {
    let (database, name) = kv_redis::database::split(key);
    database < kv_redis::database::COUNT
        && redis::acl::check_native(rights, "read", false).is_ok()
        && rights.may(ctrler_client::users::Right::Read, name)
}

/// Whether a user may be shown an index with these prefixes, as by `FT._LIST`.
pub fn may_see_index(rights: &ctrler::access::Rights, prefixes: &[bytes::Bytes]) -> bool {
    let (list, read) = (
        kv_redis::table::find(b"ft._list"),
        ctrler_client::users::Right::Read,
    );
    list.is_some_and(|list| {
        (prefixes.iter()).all(|prefix| redis::acl::has_prefix(rights, list, read, prefix))
    })
}
