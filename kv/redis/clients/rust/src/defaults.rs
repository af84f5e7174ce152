//! Rust clients with their default settings increment counters, as `stops.py` tells them to.

use crate::boxed;
use crate::clients::{Answer, Client, Fred, Redis, RedisAsync, Settings};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Counters of each client: enough for every shard to have one.
const KEYS: usize = 40;
const PIPELINE: usize = 5;

/// `None`: it is no Rust client.
fn connect(name: &str, address: &str) -> Option<Answer<Box<dyn Client>>> {
    let fred = |scheme| Fred::new(&format!("{scheme}://{address}"), Settings::Default);
    Some(match name {
        "redis-rs@proxy" => boxed(Redis::proxy(address)),
        "redis-rs@cluster" => boxed(Redis::cluster(address)),
        "redis-rs-async@proxy" => boxed(RedisAsync::proxy(address, Settings::Default)),
        "fred@proxy" => boxed(fred("redis")),
        "fred@cluster" => boxed(fred("redis-cluster")),
        _ => return None,
    })
}

/// One command or pipeline. Returns whether the client is worth keeping.
fn increment(name: &str, client: &mut dyn Client, number: usize) -> bool {
    let key = format!("defaults:{name}:{}", number % KEYS);
    let (count, value) = match number % 7 {
        0 => {
            let values = client.pipeline(&key, PIPELINE);
            (
                PIPELINE,
                values.map(|values| values.into_iter().max().unwrap_or(0)),
            )
        }
        _ => (1, client.incr(&key)),
    };
    let (what, text) = match value {
        Ok(value) => ("value", value.to_string()),
        // For fred a timeout is the news of a closed connection.
        Err(error) if error.contains("timed out") && !name.starts_with("fred") => {
            ("timeout", error)
        }
        Err(error) => ("error", error),
    };
    println!("{name} {what} {key} {count} {}", text.replace('\n', " "));
    what != "error"
}

fn work(name: &str, address: &str, done: &AtomicBool) {
    let mut number = 0;
    let works = || !done.load(Ordering::Relaxed);
    while works()
        && let Some(client) = connect(name, address)
    {
        let Ok(mut client) = client else {
            thread::sleep(Duration::from_millis(100));
            continue;
        };
        number += 1;
        while works() && increment(name, &mut *client, number) {
            number += 1;
            thread::sleep(Duration::from_millis(5));
        }
    }
}

pub fn main() {
    let done = &AtomicBool::new(false);
    thread::scope(|scope| {
        for line in std::io::stdin().lines() {
            let line = line.expect("a line of text");
            scope.spawn(move || {
                let (name, address) = line.split_once(' ').expect("a name and an address");
                work(name, address, done);
            });
        }
        done.store(true, Ordering::Relaxed);
    });
}
