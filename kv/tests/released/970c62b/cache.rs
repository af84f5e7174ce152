//! A cache that follows the keys with a prefix. Start a cluster first:
//! `cargo run --release --bin kvctl -- up`.

use bytes::Bytes;
use kv_client::slot::slot;
use kv_client::{Client, Event, Watch, WatchError, Watched};
use std::collections::BTreeMap;

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let controllers = ["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"];
    let client = Client::builder(controllers).build()?;
    client.put(b"config/colour", b"red").await?;
    let mut cache = Cache::load(&client, b"config/").await?;
    client.put(b"config/size", b"7").await?;
    client.delete(b"config/colour").await?;
    for _ in 0..2 {
        cache.follow().await?;
        println!("{:?}", cache.values);
    }
    Ok(())
}

/// A copy of some keys. After an error, load a new one.
pub struct Cache {
    /// Each key's value, and its version.
    pub values: BTreeMap<Bytes, (Bytes, u64)>,
    client: Client,
    prefix: &'static [u8],
    watch: Watch,
}

impl Cache {
    /// The watch begins before the list, so what the list misses comes as an event.
    pub async fn load(client: &Client, prefix: &'static [u8]) -> Result<Cache, WatchError> {
        let watch = client.watch(Watched::prefix(prefix)).await?;
        let mut cache = Cache {
            values: BTreeMap::new(),
            client: client.clone(),
            prefix,
            watch,
        };
        let mut keys = client.keys(prefix);
        while let Some(page) = keys.next().await? {
            for key in page {
                cache.read(key).await?;
            }
        }
        Ok(cache)
    }

    /// Waits for one change, and applies it.
    pub async fn follow(&mut self) -> Result<(), WatchError> {
        let event = match self.watch.next().await {
            Err(WatchError::Compacted) => {
                *self = Cache::load(&self.client, self.prefix).await?;
                return Ok(());
            }
            event => event?,
        };
        let is_news = |key, version| self.values.get(key).is_none_or(|(_, has)| *has <= version);
        match event {
            Event::Put {
                ref key,
                value,
                version,
                ..
            } if is_news(key, version) => match value {
                Some(value) => _ = self.values.insert(key.clone(), (value, version)),
                None => self.read(key.clone()).await?,
            },
            Event::Delete {
                ref key, version, ..
            }
            | Event::Expire { ref key, version }
                if is_news(key, version) =>
            {
                self.values.remove(key);
            }
            Event::Flush { slots, version } => {
                self.values
                    .retain(|key, (_, has)| *has > version || !slots.contains(&slot(key)));
            }
            _ => {}
        }
        Ok(())
    }

    async fn read(&mut self, key: Bytes) -> Result<(), WatchError> {
        if let Some(found) = self.client.get_with_version(&key).await? {
            self.values.insert(key, found);
        }
        Ok(())
    }
}
