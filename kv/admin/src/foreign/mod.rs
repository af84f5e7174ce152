//! What a Redis writes for its replicas and into its files. Imports and
//! [followers](crate::follow) both read it here.

mod accepted;
pub mod commands;
pub mod libraries;
pub mod rdb;
pub mod resp;

use crate::table::{shown_bytes, shown_start};
use kv_redis::Reply;

/// Most bytes that one key or one command takes in memory.
pub const MAX_CONTENT: usize = 1 << 30;

/// The warning about a stream whose producers are left out.
pub fn forgets_producers(key: &[u8]) -> String {
    let key = shown_start(key);
    format!("streams such as {key} forget what they know for XADD … IDMP")
}

/// The warning about indexes for searches, which are never copied.
pub fn leaves_indexes(names: &[impl AsRef<[u8]>]) -> String {
    let shown = Vec::from_iter(names.iter().map(|name| shown_start(name.as_ref()))).join(", ");
    match names.len() {
        1 => format!("the index {shown} is left out: create it again with FT.CREATE"),
        _ => format!("the indexes {shown} are left out: create them again with FT.CREATE"),
    }
}

/// The words of an error reply, as text for people.
pub fn reason(reply: Reply) -> String {
    match reply {
        Reply::Error(text) => {
            shown_bytes(text.split(", with args").next().unwrap_or("").as_bytes())
        }
        other => format!("{other:?}"),
    }
}
