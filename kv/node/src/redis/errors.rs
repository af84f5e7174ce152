//! Error replies that several commands share, in Redis's words.

use kv_redis::Reply;
use world::net::credentials::DENIED;

pub(super) fn wrong_number(name: &str) -> Reply {
    Reply::error(format_args!(
        "wrong number of arguments for '{name}' command"
    ))
}

/// The reply to a subcommand that has more arguments than it takes. `container` is in upper case.
pub(super) fn too_many_arguments(container: &str, subcommand: &[u8]) -> Reply {
    Reply::error(format_args!(
        "unknown subcommand or wrong number of arguments for '{}'. Try {container} HELP.",
        subcommand.escape_ascii()
    ))
}

pub(super) fn not_an_integer() -> Reply {
    Reply::error("value is not an integer or out of range")
}

/// The reply to a request for which the user lacks a right.
pub(super) fn noperm(why: String) -> Reply {
    let why = why.strip_prefix(DENIED).unwrap_or(&why);
    Reply::Error(format!("NOPERM {why}"))
}

/// The reply to a `CONFIG SET` with a wrong value.
pub(super) fn set_failed(name: &str, why: impl std::fmt::Display) -> Reply {
    Reply::error(format_args!(
        "CONFIG SET failed (possibly related to argument '{name}') - {why}"
    ))
}
