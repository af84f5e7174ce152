//! Watches: the changes of a key or of a prefix, with no gap and no duplicate.

use super::{Client, copy};
use crate::error::WatchError;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kv_engine::{Failure, PulledEntry, Reader};
use kv_wire::api::check_key;
use kv_wire::feed::{Entry, Event, Position, Topic};
use kv_wire::per_shard::PerShard;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use world::clock::{now, timeout};
use world::codec::{encode, try_decode};

/// Most watches of a client. Each holds a request at a server, which takes 4096 of a connection.
pub(super) const MAX_WATCHES: usize = 2048;
/// The first character of a cursor's text: its format.
const FORMAT: char = 'c';
const CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);

/// What [`Client::watch`] follows, and from where.
#[derive(Clone, Debug)]
pub struct Watched {
    topic: Topic,
    after: Option<Cursor>,
}

impl Watched {
    /// One key.
    pub fn key(key: &[u8]) -> Watched {
        let topic = Topic::Key(copy(key));
        Watched { topic, after: None }
    }

    /// All keys that begin with `prefix`. One with a whole `{tag}` concerns a single shard.
    pub fn prefix(prefix: &[u8]) -> Watched {
        let topic = Topic::Prefix(copy(prefix));
        Watched { topic, after: None }
    }

    /// Continues where an earlier watch of the same key or prefix was, in any process.
    pub fn after(mut self, cursor: Cursor) -> Watched {
        self.after = Some(cursor);
        self
    }
}

/// How far a [`Watch`] is. Its text ([`Display`](fmt::Display), [`FromStr`]) can be stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The checksum of its topic.
    topic: u32,
    positions: PerShard<Position>,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let checked = encode(&(self, CRC.checksum(&encode(self))));
        write!(f, "{FORMAT}{}", URL_SAFE_NO_PAD.encode(checked))
    }
}

impl FromStr for Cursor {
    type Err = WatchError;

    fn from_str(text: &str) -> Result<Cursor, WatchError> {
        let parse = || {
            let bytes = URL_SAFE_NO_PAD
                .decode(text.trim().strip_prefix(FORMAT)?)
                .ok()?;
            let (cursor, sum): (Cursor, u32) = try_decode(&bytes).ok()?;
            (sum == CRC.checksum(&encode(&cursor))).then_some(cursor)
        };
        parse().ok_or_else(|| WatchError::Invalid("not a cursor, or not all of one".into()))
    }
}

/// The changes of a key or of a prefix. [`Client::watch`] returns it.
pub struct Watch {
    /// The error has ended it.
    reader: Result<Reader, WatchError>,
    pulled: VecDeque<PulledEntry>,
    cursor: Cursor,
}

impl Client {
    /// Follows the changes of a key or of a prefix.
    ///
    /// The watch yields every change that takes effect after this call has returned, once, also
    /// when connections break, leaders change and shards move. Those of one key
    /// come in their order.
    ///
    /// To keep a copy, call this first, then [list](Client::keys) and read the keys, then apply the
    /// events. The servers keep them meanwhile. The example `cache` does that.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::WatchError> {
    /// use kv_client::{Event, Watched};
    ///
    /// let mut watch = client.watch(Watched::prefix(b"config/")).await?;
    /// loop {
    ///     if let Event::Put { key, value, .. } = watch.next().await? {
    ///         println!("{key:?} = {value:?}; continue after {}", watch.cursor());
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`WatchError`].
    pub async fn watch(&self, Watched { topic, after }: Watched) -> Result<Watch, WatchError> {
        check_key(topic.name()).map_err(WatchError::Invalid)?;
        let many = |_| WatchError::Invalid(format!("a client may have {MAX_WATCHES} watches"));
        let permit = self
            .inner
            .watches
            .clone()
            .try_acquire_owned()
            .map_err(many)?;
        let deadline = now() + self.timeout();
        let shards = topic.shards(self.config().await?.shards.len() as u32);
        let sum = CRC.checksum(&encode(&topic));
        if let Some(after) = &after
            && (after.topic != sum || !after.positions.keys().copied().eq(shards.clone()))
        {
            return Err(WatchError::Invalid(
                "the cursor is of another key, prefix or cluster".into(),
            ));
        }
        let mut reader = Reader::new(&self.cluster, topic);
        reader.hold(permit);
        let start = |shard| (shard, after.as_ref().map(|after| after.positions[&shard]));
        reader.add(shards.clone().map(start));
        let confirmed = timeout(self.until(deadline).timeout(), reader.confirm()).await;
        confirmed.map_err(|_| reader.unavailable())??;
        let positions = shards.filter_map(|shard| Some((shard, reader.position(shard)?)));
        Ok(Watch {
            cursor: Cursor {
                topic: sum,
                positions: positions.collect(),
            },
            reader: Ok(reader),
            pulled: VecDeque::new(),
        })
    }
}

impl Watch {
    /// Waits for the next change, however long that takes. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// [`WatchError::Unavailable`] when a shard has not answered for the client's timeout: call
    /// again to go on. Any other error ends the watch.
    pub async fn next(&mut self) -> Result<Event, WatchError> {
        loop {
            if let Some((shard, ordinal, Entry::Changed(event))) = self.pulled.pop_front() {
                if let Some(at) = self.cursor.positions.get_mut(&shard) {
                    at.ordinal = ordinal;
                }
                return Ok(event);
            }
            let reader = self.reader.as_mut().map_err(|end| end.clone())?;
            match reader.step().await {
                Ok(pulled) => self.pulled.extend(pulled),
                Err(passing @ Failure::Unavailable(_)) => return Err(passing.into()),
                Err(end) => self.reader = Err(end.into()),
            }
        }
    }

    /// The position after the last event that [`Watch::next`] has returned; see [`Watched::after`].
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back_unless_its_text_has_changed() {
        let positions = [(
            3,
            Position {
                since: 300,
                ordinal: 7,
            },
        )]
        .into();
        let cursor = Cursor {
            topic: 5,
            positions,
        };
        let text = cursor.to_string();
        assert_eq!(text, "cBQEDrAIH_In-_QY");
        assert_eq!(format!("{text}\r\n").parse(), Ok(cursor));
        for at in 0..text.len() {
            assert!(text[..at].parse::<Cursor>().is_err());
            let changed = format!("{}7{}", &text[..at], &text[at + 1..]);
            assert!(changed == text || changed.parse::<Cursor>().is_err());
        }
    }
}
