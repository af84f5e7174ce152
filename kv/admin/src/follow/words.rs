//! Commands for a source, and the parts of its replies. Pure.

use bytes::Bytes;
use kv_redis::Reply;

/// A command whose words are separated by spaces, with further arguments.
pub fn command(words: &str, args: impl IntoIterator<Item = Bytes>) -> Vec<Bytes> {
    let words = words.split(' ').map(|word| Bytes::from(word.to_owned()));
    words.chain(args).collect()
}

/// The text of a reply; none if it is no string.
pub fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Simple(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        _ => String::new(),
    }
}

/// The elements of a reply; none if it is no array.
pub fn elements(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Array(all) => all,
        _ => &[],
    }
}
