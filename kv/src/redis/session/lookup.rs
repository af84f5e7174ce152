//! Which command a request is, and the errors for one that is none.

use crate::redis::errors::wrong_number;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{self, Command};

/// The command of a request, if the number of its arguments is right, and its name with that of the
/// subcommand.
pub(super) fn known(arguments: &[Bytes]) -> Result<(&'static Command, &'static str), Reply> {
    let name = arguments[0].to_ascii_lowercase();
    let command = table::find(&name).ok_or_else(|| unknown(arguments))?;
    let meant = match arguments.get(1) {
        Some(word) if !command.subcommands().is_empty() => {
            command.subcommand(word).ok_or_else(|| {
                Reply::error(format_args!(
                    "unknown subcommand '{}'. Try {} HELP.",
                    beginning(word, 128),
                    command.name.to_uppercase()
                ))
            })?
        }
        _ => command,
    };
    match meant.takes(arguments.len()) {
        true => Ok((command, meant.name)),
        false => Err(wrong_number(meant.name)),
    }
}

fn unknown(arguments: &[Bytes]) -> Reply {
    let mut shown = String::new();
    for argument in &arguments[1..] {
        if shown.len() >= 128 {
            break;
        }
        shown += &format!("'{}' ", beginning(argument, 128 - shown.len()));
    }
    let name = beginning(&arguments[0], 128);
    Reply::error(format_args!(
        "unknown command '{name}', with args beginning with: {shown}"
    ))
}

/// The first `most` bytes as text.
fn beginning(bytes: &[u8], most: usize) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(most)])
}
