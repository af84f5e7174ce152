//! Whether a database with `noeviction` has reached its `maxmemory`. Only all shards together know
//! its size, so a server asks them again when its last answer is old, or its own writes may have
//! used up what was left then.

use super::command_context::CommandContext;
use super::eviction;
use kv_redis::Reply;
use kv_redis::database::COUNT;
use std::sync::Mutex;
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// For this long a size is trusted.
const FRESH: Duration = Duration::from_millis(250);
/// And for this long the last one, after a group has not answered.
const UNANSWERED: Duration = Duration::from_secs(5);

pub(super) fn out_of_memory() -> Reply {
    Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".into())
}

#[derive(Clone, Copy, Default)]
struct Size {
    bytes: u64,
    /// Bytes that this server's writes have added since the shards were asked.
    added: u64,
    /// When the shards were asked, and until when that will do.
    times: Option<(Instant, Instant)>,
}

#[derive(Default)]
pub(super) struct Fullness {
    sizes: Mutex<[Size; COUNT as usize]>,
    asking: tokio::sync::Mutex<()>,
}

impl Fullness {
    /// Whether a write of so many bytes may go ahead without [`Fullness::is_full`].
    pub(super) fn has_room(&self, context: &CommandContext, database: u8, bytes: u64) -> bool {
        let (limit, size) = (
            context.limit(database),
            &mut lock(&self.sizes)[usize::from(database)],
        );
        let is_fresh = size.times.is_some_and(|(_, until)| now() < until);
        let has_room = is_fresh && size.bytes + size.added <= limit.bytes;
        size.added += if has_room { bytes } else { 0 };
        has_room || !limit.refuses()
    }

    /// Whether such a write must be refused.
    pub(super) async fn is_full(&self, context: &CommandContext, database: u8, bytes: u64) -> bool {
        let (since, place) = (now(), usize::from(database));
        if self.has_room(context, database, bytes) {
            return false;
        }
        let _asking = self.asking.lock().await;
        let mut size = lock(&self.sizes)[place];
        let will_do = |(asked, until): (Instant, Instant)| asked > since || until > now() + FRESH;
        if !size.times.is_some_and(will_do) {
            let asked = now();
            let found = eviction::size(&context.detached(), database).await;
            size = Size {
                bytes: found.unwrap_or(size.bytes),
                added: 0,
                times: Some((asked, now() + found.map_or(UNANSWERED, |_| FRESH))),
            };
        }
        size.added += bytes;
        lock(&self.sizes)[place] = size;
        let limit = context.limit(database);
        limit.refuses() && size.bytes > limit.bytes
    }
}
