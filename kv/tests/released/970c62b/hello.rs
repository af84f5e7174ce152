//! Writes, reads and compares keys. Start a cluster first: `cargo run --release --bin kvctl -- up`.

use kv_client::{Client, CompareAndSet};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let controllers = ["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"];
    let client = Client::builder(controllers).build()?;

    client.put(b"greeting", b"hello").await?;
    let length = client.append(b"greeting", b", world").await?;
    let value = client.get(b"greeting").await?.unwrap_or_default();
    println!("{length} bytes: {}", String::from_utf8_lossy(&value));

    // Creates the key only if it does not exist yet.
    match client.compare_and_set(b"lock", None, Some(b"mine")).await? {
        CompareAndSet::Swapped => println!("the lock is mine"),
        CompareAndSet::Mismatch(current) => println!("somebody has the lock: {current:?}"),
    }
    Ok(())
}
