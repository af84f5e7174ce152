//! Measures the processor time that the servers of a group take per put, under the load of
//! `kvctl bench --clients 64 --depth 16 --value 256 --keys 100000 --reads 0`.

use super::server::Cluster;
use kv_client::Client;
use tokio::task::JoinSet;
use world::clock::{Duration, Instant, now};
use world::random::random_u64;

const IN_FLIGHT: usize = 64 * 16;
const KEYS: u64 = 100_000;
const VALUE: [u8; 256] = [7; 256];

/// Loads a new group of three for this long, and prints the result.
pub async fn run(seconds: u64) -> Result<(), String> {
    let cluster = Cluster::start(3, None).await?;
    let (client, before) = (cluster.client(), cluster.processor_time()?);
    let end = now() + Duration::from_secs(seconds);
    let writers = (0..IN_FLIGHT).map(|_| put_until(client.clone(), end));
    let counts = JoinSet::from_iter(writers).join_all().await;
    let puts = counts.into_iter().sum::<Result<u64, String>>()?;
    let time = cluster.processor_time()? - before;
    println!(
        "{} puts/s; {:.1} µs of processor time per put, all three servers together",
        puts / seconds,
        time.as_secs_f64() * 1e6 / puts as f64
    );
    Ok(())
}

/// Puts one random key after the other. Returns how many.
async fn put_until(client: Client, end: Instant) -> Result<u64, String> {
    let mut puts = 0;
    while now() < end {
        let key = format!("bench:{}", random_u64() % KEYS);
        let put = client.put(key.as_bytes(), &VALUE).await;
        put.map_err(|error| error.to_string())?;
        puts += 1;
    }
    Ok(puts)
}
