//! A lock with a fencing token: a holder that was too slow cannot overwrite the work of the next
//! one. Start a cluster first: `cargo run --release --bin kvctl -- up`.

use kv_client::{Client, PutOptions, Watched, WriteError};
use std::time::Duration;

type Failure = Box<dyn std::error::Error>;

const LOCK: &[u8] = b"lock:report";

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let controllers = ["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"];
    let client = Client::builder(controllers).build()?;
    let slow = acquire(&client, Duration::from_millis(300)).await?;
    let next = acquire(&client, Duration::from_secs(30)).await?;
    for token in [next, slow] {
        let written = write(&client, token, &format!("by the holder of {token}")).await?;
        println!(
            "token {token}: {}",
            if written { "written" } else { "refused" }
        );
    }
    Ok(release(&client, next).await?)
}

/// Waits for the lock without polling, and holds it for `lease`. Returns the token: the version of
/// the lock's key, which rises from holder to holder.
pub async fn acquire(client: &Client, lease: Duration) -> Result<u64, Failure> {
    // Before the first attempt, so that no release is missed.
    let mut watch = client.watch(Watched::key(LOCK)).await?;
    loop {
        let options = PutOptions::new().if_absent().ttl(lease);
        if let Some(token) = client.put_with(LOCK, b"held", options).await? {
            return Ok(token);
        }
        watch.next().await?;
    }
}

/// Writes the report if the token still holds the lock at that moment.
pub async fn write(client: &Client, token: u64, text: &str) -> Result<bool, WriteError> {
    let transaction = client.transaction(|tx| async move {
        let holds = tx.version(LOCK).await? == Some(token);
        if holds {
            tx.put(b"report", text.as_bytes());
        }
        Ok(holds)
    });
    transaction.await
}

/// Frees the lock, unless it has passed to somebody else.
pub async fn release(client: &Client, token: u64) -> Result<(), WriteError> {
    client.delete_if_version(LOCK, token).await.map(drop)
}
