//! From the arguments of a request to a command on keys. Errors are replies, in Redis's words.

pub use crate::commands::base::arguments::Clock;
use crate::table::{self, Action};
use crate::{Op, Reply};
use bytes::Bytes;

/// The command on keys that a request is. `None`: it is none, but one that a server answers itself.
///
/// `name` is in lower case, and the number of arguments is right by the table of commands.
///
/// # Errors
/// The reply that says what is wrong with the arguments.
pub fn op(name: &str, arguments: &[Bytes], clock: Clock) -> Option<Result<Op, Reply>> {
    let row = table::find(name.as_bytes())?;
    let subcommand = arguments.get(1).and_then(|word| row.subcommand(word));
    match subcommand
        .filter(|own| own.takes(arguments.len()))
        .unwrap_or(row)
        .action
    {
        Action::Parse(parser) => Some(parser.parse(arguments, clock)),
        _ => None,
    }
}
