//! Random commands on collections, and newer ones on strings, from the patterns of their rows.

use bytes::Bytes;
use kv_redis::patterns::{self, Author, Pattern};
use std::sync::LazyLock;
use world::rng::Rng;

/// Those that Redis 7.0 answers as Holdfast does, and those that Redis 8.8 does.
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
    let pattern = rng.pick(&COMPARED[usize::from(is_new)]);
    author.request(rng, pattern)
}
