//! Ten tasks increment one counter concurrently, and no increment is lost. Start a cluster first:
//! `cargo run --release --bin kvctl -- up`.

use kv_client::{Client, CompareAndSet, WriteError};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let controllers = ["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"];
    let client = Client::builder(controllers).build()?;

    let tasks: Vec<_> = (0..10)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { increment(&client).await })
        })
        .collect();
    for task in tasks {
        task.await??;
    }

    let value = client.get(b"counter").await?.unwrap_or_default();
    println!("counter: {}", String::from_utf8_lossy(&value));
    Ok(())
}

/// Adds one to the counter. Starts again when another task has changed it since the read.
async fn increment(client: &Client) -> Result<(), WriteError> {
    loop {
        let value = client.get(b"counter").await?;
        let digits = String::from_utf8_lossy(value.as_deref().unwrap_or(b"0"));
        let next = (digits.parse::<u64>().unwrap_or(0) + 1).to_string();
        let found = client
            .compare_and_set(b"counter", value.as_deref(), Some(next.as_bytes()))
            .await?;
        if found == CompareAndSet::Swapped {
            return Ok(());
        }
    }
}
