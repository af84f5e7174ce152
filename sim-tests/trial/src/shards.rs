//! Compares the rates of a cluster of many shards with those of one that has ten.

use super::fleet::Fleet;
use kv_client::{Client, Watched, WriteError};
use redis::{Connection, RedisResult, cmd, pipe};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use world::clock::{now, sleep};
use world::random::random_u64;

/// The keys that the loads choose from.
const KEYS: u64 = 100_000;
const WATCHERS: u64 = 1000;
/// For how long one cluster is loaded before it is the other's turn.
const TURN: Duration = Duration::from_secs(1);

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
fn rate(fleet: &Fleet, clients: usize, request: Request, time: Duration) -> Result<f64, String> {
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

/// Watchers with a prefix each, until this is dropped.
struct Watchers {
    client: Client,
    seen: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Watchers {
    async fn start(client: Client) -> Result<Watchers, String> {
        let (seen, mut tasks) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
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
        Ok(Watchers {
            client,
            seen,
            _tasks: tasks,
        })
    }

    /// Events per second, until all writes of this time have been seen.
    async fn rate(&self, time: Duration) -> Result<f64, String> {
        let (began, before, mut writers) = (now(), self.seen.load(Relaxed), JoinSet::new());
        for client in std::iter::repeat_n(self.client.clone(), 64) {
            writers.spawn(async move {
                let key = || format!("w{}:{}", random_u64() % WATCHERS, random_u64() % 100);
                let mut count = 0u32;
                while began.elapsed() < time {
                    client.put(key().as_bytes(), b"x").await?;
                    count += 1;
                }
                Ok::<_, WriteError>(count)
            });
        }
        let written: Result<u32, _> = writers.join_all().await.into_iter().sum();
        let written = written.map_err(|error| error.to_string())?;
        while self.seen.load(Relaxed) < before + u64::from(written) {
            if began.elapsed() > time + self.client.timeout() {
                return Err("the watchers lack events".into());
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(f64::from(written) / began.elapsed().as_secs_f64())
    }
}

/// Prints the mean figure of each cluster. They take turns, since a machine's speed drifts.
async fn compare(
    name: &str,
    time: Duration,
    figure: impl AsyncFn(usize) -> Result<f64, String>,
) -> Result<(), String> {
    let (turns, mut means) = (time.div_duration_f64(TURN).ceil(), [0.0; 2]);
    for turn in 0..turns as usize {
        for cluster in [turn % 2, 1 - turn % 2] {
            let own = figure(cluster).await;
            means[cluster] += own.map_err(|why| format!("{name}: {why}"))? / turns;
        }
    }
    let [few, more] = means;
    println!("{name:<36} {few:>9.1} {more:>9.1}  {:.2}", more / few);
    Ok(())
}

/// Runs each load for `time` on two groups of three with ten shards, and on two with `many`.
pub async fn run(many: u32, time: Duration) -> Result<(), String> {
    let start = |shards| Fleet::start(Some(shards), 0);
    let fleets = [start(10).await?, start(many).await?];
    for fleet in &fleets {
        rate(fleet, 16, mset, 3 * TURN)?;
    }
    sleep(3 * TURN).await;
    println!("{:<36} {:>9} {many:>9}  ratio", "shards", 10);
    let idle = async |at: usize| {
        let before = fleets[at].processor_time()?;
        sleep(TURN).await;
        Ok(100.0 * (fleets[at].processor_time()? - before).div_duration_f64(TURN))
    };
    compare("idle, % of a core", time, idle).await?;
    for (name, clients, request) in LOADS {
        let figure = async |at: usize| rate(&fleets[at], clients, request, TURN);
        compare(&format!("{name}, per second"), time, figure).await?;
    }
    let watch = |at: usize| Watchers::start(fleets[at].client());
    let watchers = [watch(0).await?, watch(1).await?];
    let name = format!("events of {WATCHERS} watchers, per second");
    compare(&name, time, async |at| watchers[at].rate(TURN).await).await
}
