//! Rust clients at work while servers die and shards move.
//!
//! `redis-clients PROXY CLUSTER SECONDS`, both "host:port". On the proxy port no command may fail,
//! and each takes effect exactly once. On the cluster port a command may fail and then have taken
//! effect or not, and a client may repeat it; what was acknowledged is never lost. Prints
//! "connected" when the work begins. Exits with 1 when an answer was wrong.
//!
//! `redis-clients defaults` is the other part of the run: see `defaults`.

mod clients;
mod defaults;

use clients::{Answer, Client, Fred, Redis, RedisAsync, Settings};
use std::collections::HashSet;
use std::thread;
use std::time::{Duration, Instant};

/// Keys that each SCAN must find.
const SCANNED: usize = 200;
/// Time for a command that may be repeated.
const PATIENCE: Duration = Duration::from_secs(60);

/// One client, and what it has seen.
struct Worker {
    name: &'static str,
    client: Box<dyn Client>,
    /// On the cluster port commands may fail.
    cluster: bool,
    done: u64,
    failed: u64,
    last_failure: String,
    longest: Duration,
    wrong: Vec<String>,
}

impl Worker {
    /// The result, or nothing when the command failed and that is allowed.
    fn attempt<T>(&mut self, command: impl FnOnce(&mut dyn Client) -> Answer<T>) -> Option<T> {
        let started = Instant::now();
        let result = command(&mut *self.client);
        self.longest = self.longest.max(started.elapsed());
        match result {
            Ok(value) => {
                self.done += 1;
                Some(value)
            }
            Err(error) => {
                self.failed += 1;
                self.last_failure = error;
                if !self.cluster {
                    self.wrong.push(format!("failed: {}", self.last_failure));
                }
                thread::sleep(Duration::from_millis(50));
                None
            }
        }
    }

    /// Repeats a command that may be repeated until it works.
    fn certainly<T>(&mut self, command: impl Fn(&mut dyn Client) -> Answer<T>) -> T {
        let started = Instant::now();
        while started.elapsed() < PATIENCE {
            if let Some(value) = self.attempt(&command) {
                return value;
            }
        }
        panic!(
            "{}: no success in {PATIENCE:?}, last: {}",
            self.name, self.last_failure
        );
    }

    fn check(&mut self, right: bool, what: impl FnOnce() -> String) {
        if !right {
            self.wrong.push(what());
        }
    }

    /// How many keys SCAN does not find. A client that cannot scan misses none.
    fn missing(&mut self, key: &str, names: &HashSet<String>) -> usize {
        let found = self.certainly(|client| client.scan(&format!("{key}:scan:*")));
        found.map_or(0, |found| names.difference(&found).count())
    }

    fn work(&mut self, end: Instant) {
        let key = self.name.replace(' ', "-");
        let names: HashSet<String> = (0..SCANNED).map(|n| format!("{key}:scan:{n}")).collect();
        for name in &names {
            self.certainly(|client| client.set(name, "x"));
        }
        let (mut counter, mut piped, mut watched) = (0, 0, 0);
        let mut round = 0;
        while Instant::now() < end {
            round += 1;
            if let Some(value) = self.attempt(|client| client.incr(&format!("{key}:counter"))) {
                let right = value == counter + 1 || self.cluster && value > counter;
                self.check(right, || format!("INCR: {value} after {counter}"));
                counter = value;
            }

            if let Some(values) =
                self.attempt(|client| client.pipeline(&format!("{key}:piped"), 10))
            {
                let exact = values.iter().copied().eq(piped + 1..piped + 11);
                // After MOVED a client sends each command again by itself, so in any order.
                let distinct: HashSet<i64> =
                    values.iter().copied().filter(|v| *v > piped).collect();
                let right = exact || self.cluster && distinct.len() == 10;
                self.check(right, || format!("pipeline: {values:?} after {piped}"));
                piped = values.into_iter().max().unwrap_or(piped);
            }

            let changed = self.attempt(|client| client.watched(&format!("{key}:watched")));
            watched += i64::from(changed == Some(true));

            let (name, text) = (format!("{key}:value:{}", round % 50), round.to_string());
            self.certainly(|client| client.set(&name, &text));
            let value = self.certainly(|client| client.get(&name));
            self.check(value.as_ref() == Some(&text), || {
                format!("GET: {value:?}, not {text}")
            });

            // Group by group, a client misses the keys of a shard that moves to a group it has
            // scanned.
            if round % 20 == 0 && !self.cluster {
                let missing = self.missing(&key, &names);
                self.check(missing == 0, || format!("SCAN: {missing} keys are missing"));
            }
        }

        for (name, least) in [("counter", counter), ("piped", piped), ("watched", watched)] {
            let value = self.certainly(|client| client.get(&format!("{key}:{name}")));
            let value: i64 = value.map_or(0, |value| value.parse().expect("a number"));
            let right = value == least || self.cluster && value > least;
            self.check(right, || {
                format!("{name}: {value} in the end, {least} acknowledged")
            });
        }
        let started = Instant::now();
        let mut missing = self.missing(&key, &names);
        while missing > 0 && started.elapsed() < PATIENCE {
            missing = self.missing(&key, &names);
        }
        self.check(missing == 0, || {
            format!("SCAN: {missing} keys are missing in the end")
        });
        self.check(round > 20, || format!("only {round} rounds"));
    }
}

fn boxed(client: Answer<impl Client + 'static>) -> Answer<Box<dyn Client>> {
    Ok(Box::new(client?))
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args == ["defaults"] {
        return defaults::main();
    }
    let [proxy, cluster, seconds] = &args[..] else {
        panic!("usage: redis-clients PROXY CLUSTER SECONDS");
    };
    let end = Instant::now() + Duration::from_secs(seconds.parse().expect("a number of seconds"));
    let fred = |url: String| boxed(Fred::new(&url, Settings::Patient));
    let clients = [
        ("redis-rs proxy", boxed(Redis::proxy(proxy)), false),
        (
            "redis-rs async proxy",
            boxed(RedisAsync::proxy(proxy, Settings::Patient)),
            false,
        ),
        ("fred proxy", fred(format!("redis://{proxy}")), false),
        ("redis-rs cluster", boxed(Redis::cluster(cluster)), true),
        (
            "fred cluster",
            fred(format!("redis-cluster://{cluster}")),
            true,
        ),
    ];
    let clients =
        clients.map(|(name, client, cluster)| (name, client.expect("a connection"), cluster));
    println!("connected");
    let workers = clients.into_iter().map(|(name, client, cluster)| {
        let mut worker = Worker {
            name,
            client,
            cluster,
            done: 0,
            failed: 0,
            last_failure: String::new(),
            longest: Duration::ZERO,
            wrong: Vec::new(),
        };
        thread::spawn(move || {
            worker.work(end);
            worker
        })
    });
    let workers: Vec<_> = workers.collect();
    let mut wrong = false;
    for worker in workers {
        let Ok(worker) = worker.join() else {
            wrong = true;
            continue;
        };
        println!(
            "{}: {} commands, {} failed, longest {:.2?}, {} wrong answers",
            worker.name,
            worker.done,
            worker.failed,
            worker.longest,
            worker.wrong.len()
        );
        for what in worker.wrong.iter().take(5) {
            println!("  {what}");
        }
        if worker.failed > 0 {
            println!("  last failure: {}", worker.last_failure);
        }
        wrong |= !worker.wrong.is_empty();
    }
    std::process::exit(i32::from(wrong));
}
