//! Transfers per second, and what watchers of other keys cost writers. Start a cluster first:
//! `cargo run --release --bin kvctl -- up`. `KV_CTRLERS` names another one.

#[allow(dead_code, reason = "only its transfer is measured")]
#[path = "../examples/transfers.rs"]
mod transfers;

use futures_util::future::try_join_all;
use kv_client::{Client, Watched, WriteError};
use std::time::Duration;
use world::clock::now;
use world::random::random_u64;

const CLIENTS: usize = 64;
const ACCOUNTS: u64 = 10_000;
const WATCHERS: usize = 1000;
const TIME: Duration = Duration::from_secs(10);

/// Operations per second of all clients together.
async fn rate(operation: impl AsyncFn() -> Result<(), WriteError>) -> Result<f64, WriteError> {
    let start = now();
    let client = async |_| {
        let mut count = 0.0;
        while start.elapsed() < TIME {
            operation().await?;
            count += 1.0;
        }
        Ok::<f64, WriteError>(count)
    };
    let counts = try_join_all((0..CLIENTS).map(client)).await?;
    Ok(counts.iter().sum::<f64>() / start.elapsed().as_secs_f64())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let controllers = std::env::var("KV_CTRLERS").unwrap_or("127.0.0.1:7000".into());
    let client = Client::builder(controllers.split(',')).build()?;
    let any = || random_u64() % ACCOUNTS;
    let transfer = async || {
        transfers::transfer(&client, any(), any(), 1)
            .await
            .map(drop)
    };
    println!("transfers/s: {:.0}", rate(transfer).await?);

    let put = async || {
        client
            .put(format!("user:{}:name", any()).as_bytes(), &[0; 100])
            .await
    };
    let (alone, watcher) = (rate(put).await?, client.separate());
    for n in 0..WATCHERS {
        let mut watch = watcher
            .watch(Watched::prefix(format!("user:{n}:mail").as_bytes()))
            .await?;
        tokio::spawn(async move { println!("a watcher has ended: {:?}", watch.next().await) });
    }
    let watched = rate(put).await?;
    println!(
        "puts/s: {alone:.0}; with {WATCHERS} watchers {watched:.0}, {:.2} of that",
        watched / alone
    );
    Ok(())
}
