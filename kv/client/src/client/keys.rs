//! Lists keys page by page, over all shards. For one page it asks one full shard for many keys, or
//! many nearly empty shards for a few each.

use crate::client::Client;
use crate::error::ReadError;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_wire::api::ScanFilter;
use kv_wire::slot;

/// How many keys the servers examine for one page, together.
const PAGE_KEYS: usize = 1000;
/// Most shards that are asked for one page. The others wait for a later one.
const MAX_WIDTH: usize = 250;

/// The keys that begin with a prefix, page by page. [`Client::keys`] returns it.
pub struct Keys {
    client: Client,
    prefix: Bytes,
    filter: ScanFilter,
    /// The shards that are begun and not finished, each with the place where it continues: a hash
    /// slot in the upper 32 bits, a place within it in the lower ones. At most [`MAX_WIDTH`].
    begun: Vec<(ShardId, u64)>,
    /// The first slot of which no shard is begun.
    untouched: u32,
    /// How many shards are asked for the next page.
    width: usize,
    /// The last slot that can have such keys.
    last: u32,
}

impl Client {
    /// Lists the keys that begin with `prefix`; an empty prefix means all keys. Sends nothing until
    /// [`Keys::next`] is called.
    ///
    /// Every key that exists from the first page to the last is returned, once, also when shards
    /// move or leaders change meanwhile. A key that is created, deleted or expires meanwhile may be
    /// missing. The order of the keys has no meaning.
    ///
    /// A prefix with a whole `{tag}` is looked up in one hash slot. Any other prefix costs a scan
    /// of every key of the cluster.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::ReadError> {
    /// let mut keys = client.keys(b"user:");
    /// while let Some(page) = keys.next().await? {
    ///     for key in page {
    ///         println!("{}", String::from_utf8_lossy(&key));
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn keys(&self, prefix: &[u8]) -> Keys {
        // With a tag, all keys that begin like this are in one slot.
        let tagged = slot::hashed(prefix).len() < prefix.len();
        let (first, last) = match tagged {
            true => (slot::slot(prefix), slot::slot(prefix)),
            false => (0, slot::SLOTS - 1),
        };
        Keys {
            client: self.clone(),
            prefix: Bytes::copy_from_slice(prefix),
            filter: ScanFilter::default(),
            begun: Vec::new(),
            untouched: first,
            width: 1,
            last,
        }
    }
}

impl Keys {
    /// For Holdfast's own programs: lists the keys of another database.
    #[doc(hidden)]
    pub fn in_database(mut self, database: u8) -> Keys {
        (self.filter.database, self.prefix) =
            (database, kv_redis::database::key(database, &self.prefix));
        self
    }

    /// Returns the next page, or `None` after the last one. A page has about 1000 keys at most. It
    /// may be empty: one call examines a bounded number of keys, and none of them may have the
    /// prefix.
    ///
    /// The client's timeout applies to each call. After an error, the next call repeats the failed
    /// step, so no key is lost. The same holds when the future is dropped.
    ///
    /// # Errors
    ///
    /// [`ReadError::Unavailable`] when the timeout passes.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, ReadError> {
        if self.begun.is_empty() && self.untouched > self.last {
            return Ok(None);
        }
        let shards = self.client.config().await?.shards.len() as u32;
        while self.begun.len() < self.width && self.untouched <= self.last {
            let shard = slot::shard_of(self.untouched, shards);
            self.begun.push((shard, start_of(self.untouched)));
            self.untouched = slot::slots(shard, shards).1 + 1;
        }
        let asked = self.begun.len().min(self.width);
        let each = (PAGE_KEYS / asked) as u32;
        let step = |&(shard, from): &(ShardId, u64)| {
            self.client.cluster.scan(shard, from, each, self.filter)
        };
        let steps: Vec<_> = self.begun[..asked].iter().map(step).collect();
        let answers = try_join_all(steps).await?;

        // No shard advances until all have answered, so a page that fails can be repeated.
        let (mut keys, mut unfinished) = (Vec::new(), Vec::new());
        for ((shard, _), (found, next)) in self.begun.iter().zip(answers) {
            keys.extend(found);
            let next = next.filter(|next| (next >> 32) as u32 <= self.last);
            unfinished.extend(next.map(|next| (*shard, next)));
        }
        if keys.len() < PAGE_KEYS / 2 {
            self.width = (self.width * 2).min(MAX_WIDTH);
        } else if unfinished.len() > asked / 2 {
            self.width = self.width.div_ceil(2);
        }
        self.begun.splice(..asked, unfinished);
        keys.retain(|key| key.starts_with(&self.prefix));
        Ok(Some(keys))
    }
}

/// The place before all keys of a slot.
fn start_of(slot: u32) -> u64 {
    u64::from(slot) << 32
}
