//! Compares the rates of a cluster of many shards with those of one that has ten.

use super::fleet::Fleet;
use kv_client::{Client, Watched};
use redis::{Connection, RedisResult, cmd, pipe};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use world::clock::{now, sleep};
use world::random::random_u64;

/// The keys that the loads choose from.
const KEYS: u64 = 100_000;
const WATCHERS: u64 = 1000;

/// One request, or what belongs together.
type Request = fn(&mut Connection) -> RedisResult<()>;

/// Each load with its number of connections.
const LOADS: [(&str, usize, Request); 4] = [
    ("MSET of 100 keys", 16, mset),
    ("pipelines of 100 SET", 16, pipeline),
    ("SCAN of all keys", 1, scan),
    ("MSET and FLUSHALL", 1, |to| {
        mset(to).and_then(|()| cmd("FLUSHALL").exec(to))
    }),
];

fn pairs() -> impl Iterator<Item = (String, &'static str)> {
    (0..100).map(|_| (format!("key:{}", random_u64() % KEYS), "0123456789abcdef"))
}

fn mset(to: &mut Connection) -> RedisResult<()> {
    cmd("MSET").arg(Vec::from_iter(pairs())).exec(to)
}

fn pipeline(to: &mut Connection) -> RedisResult<()> {
    let mut all = pipe();
    pairs().for_each(|(key, value)| _ = all.set(key, value));
    all.exec(to)
}

fn scan(to: &mut Connection) -> RedisResult<()> {
    let mut cursor = 0;
    loop {
        let step = cmd("SCAN").arg(cursor).arg("COUNT").arg(1000).query(to);
        (cursor, _) = step.map(|step: (u64, Vec<Vec<u8>>)| step)?;
        if cursor == 0 {
            return Ok(());
        }
    }
}

/// Requests per second, over the proxy ports of all members.
#[expect(clippy::disallowed_methods, reason = "the client of Redis blocks")]
fn rate(
    fleet: &Fleet,
    (clients, request): (usize, Request),
    time: Duration,
) -> Result<f64, String> {
    let ports = fleet.plan.servers().into_iter().filter_map(|one| one.redis);
    let (ports, began) = (Vec::from_iter(ports.map(|[_, proxy]| proxy)), now());
    let run = |number: usize| {
        let url = format!("redis://{}", ports[number % ports.len()]);
        std::thread::spawn(move || {
            let (mut to, mut count) = (redis::Client::open(url)?.get_connection()?, 0u32);
            while began.elapsed() < time {
                request(&mut to)?;
                count += 1;
            }
            RedisResult::Ok(count)
        })
    };
    let mut all = 0;
    for thread in Vec::from_iter((0..clients).map(run)) {
        let count = thread.join().map_err(|_| "a client has panicked")?;
        all += count.map_err(|error| error.to_string())?;
    }
    Ok(f64::from(all) / began.elapsed().as_secs_f64())
}

/// Events per second, while each of the watchers has a prefix of its own.
async fn watched(client: Client, time: Duration) -> Result<f64, String> {
    let (seen, mut tasks) = (Arc::new(AtomicU64::new(0)), tokio::task::JoinSet::new());
    for number in 0..WATCHERS {
        let watch = client
            .watch(Watched::prefix(format!("w{number}:").as_bytes()))
            .await;
        let mut watch = watch.map_err(|error| format!("watcher {number}: {error}"))?;
        let seen = seen.clone();
        tasks.spawn(async move {
            while watch.next().await.is_ok() {
                seen.fetch_add(1, Relaxed);
            }
        });
    }
    for client in std::iter::repeat_n(client, 64) {
        tasks.spawn(async move {
            let key = || format!("w{}:{}", random_u64() % WATCHERS, random_u64() % 100);
            while client.put(key().as_bytes(), b"x").await.is_ok() {}
        });
    }
    sleep(time).await;
    Ok(seen.load(Relaxed) as f64 / time.as_secs_f64())
}

/// The figures of one cluster. For all but the first, more is better.
async fn measure(shards: u32, time: Duration) -> Result<Vec<Result<f64, String>>, String> {
    let fleet = Fleet::start(Some(shards), 0).await?;
    rate(&fleet, (16, mset), time / 2)?;
    sleep(time / 2).await;
    let before = fleet.processor_time()?;
    sleep(time).await;
    let idle = (fleet.processor_time()? - before).div_duration_f64(time);
    let mut figures = vec![Ok(100.0 * idle)];
    figures.extend(LOADS.map(|(_, clients, request)| rate(&fleet, (clients, request), time)));
    figures.push(watched(fleet.client(), time).await);
    Ok(figures)
}

/// Runs each load for `time` on two groups of three, with ten shards and then with `many`.
pub async fn run(many: u32, time: Duration) -> Result<(), String> {
    let (few, more) = (measure(10, time).await?, measure(many, time).await?);
    let names = LOADS.map(|(name, ..)| format!("{name}, per second"));
    let names = ["idle, % of a core".to_owned()].into_iter().chain(names);
    let names = names.chain([format!("events of {WATCHERS} watchers, per second")]);
    println!("{:<36} {:>9} {many:>9}  ratio", "shards", 10);
    for (name, figures) in names.zip(few.into_iter().zip(more)) {
        match figures {
            (Ok(few), Ok(more)) => println!("{name:<36} {few:>9.1} {more:>9.1}  {:.2}", more / few),
            (Err(why), _) | (_, Err(why)) => println!("{name:<36} {why}"),
        }
    }
    Ok(())
}
