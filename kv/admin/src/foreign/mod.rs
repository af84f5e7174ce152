//! What a Redis writes for its replicas and into its files. Imports and
//! [followers](crate::follow) both read it here.

pub mod commands;
pub mod libraries;
pub mod rdb;

/// Most bytes that one key or one command takes in memory.
pub const MAX_CONTENT: usize = 1 << 30;

/// The warning about a stream whose producers are left out.
pub fn forgets_producers(key: &[u8]) -> String {
    let key = crate::table::shown_start(key);
    format!("streams such as {key} forget what they know for XADD … IDMP")
}
