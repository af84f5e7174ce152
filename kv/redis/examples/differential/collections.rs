//! Random commands on collections, and newer ones on strings, from the patterns of their rows.

use bytes::Bytes;
use kv_redis::patterns::{self, Author, Pattern};
use std::sync::LazyLock;
use world::rng::Rng;

/// Those that Redis 7.4 answers as Holdfast does, and those that Redis 8.8 does.
static COMPARED: LazyLock<[Vec<Pattern>; 2]> = LazyLock::new(|| {
    ['7', '8'].map(|tag| patterns::all().filter(|it| it.tags.contains(tag)).collect())
});

/// A random command whose keys begin with `tag`. Most are valid. `is_new`: one of Redis 8.8.
pub fn command(rng: &mut Rng, tag: &str, is_new: bool) -> Vec<Bytes> {
    let mut author = Author {
        prefix: tag.into(),
        kinds: "HLSZX".into(),
        most: 400,
        lifetimes: 0,
    };
    loop {
        let pattern = rng.pick(&COMPARED[usize::from(is_new)]);
        let command = author.request(rng, pattern);
        if !overflows(&command) {
            return command;
        }
    }
}

/// Redis 7.4 and 8.8 cut such an index to 32 bits, and overwrite that element.
fn overflows(command: &[Bytes]) -> bool {
    let is_long = |index: i64| i32::try_from(index).is_err();
    command[0] == "lset" && kv_redis::number::integer(&command[2]).is_some_and(is_long)
}
