//! The wording that findings share.

use crate::survey::{Group, Server};
pub use crate::table::time;

/// Most items that a sentence names. It counts the others.
const MAX_NAMED: usize = 3;

/// "a", "a and b", "a, b, c and 7 more".
pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    let mut items: Vec<String> = items.into_iter().collect();
    if items.len() > MAX_NAMED + 1 {
        let more = items.split_off(MAX_NAMED).len();
        items.push(format!("{more} more"));
    }
    match items.split_last() {
        Some((last, first)) if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => items.concat(),
    }
}

/// Servers as the subject of a sentence, with the verb for one or for several.
pub(super) fn subject(servers: &[(&Group, &Server)], [one, several]: [&str; 2]) -> String {
    if let [(group, server)] = servers {
        return format!("{} {one}", group.name_of(server));
    }
    let addresses = list(servers.iter().map(|(_, server)| server.address.clone()));
    format!("{} servers ({addresses}) {several}", servers.len())
}

/// A text with a capital first letter.
pub(super) fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// A text from a server, with its control characters escaped: a terminal would obey them.
pub(super) fn printable(text: &str) -> String {
    let escape = |letter: char| match crate::table::steers(letter) {
        true => letter.escape_default().to_string(),
        false => letter.to_string(),
    };
    text.chars().map(escape).collect()
}

/// A text as one word for a shell.
pub(super) fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || ".:_-".contains(letter);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// The command that adds a group to a cluster.
pub(super) fn add_group(survey: &crate::survey::Survey) -> &'static str {
    match survey.is_supervised() {
        true => "holdfast group add",
        false => "kvctl join GROUP=HOST:PORT,HOST:PORT,HOST:PORT",
    }
}
