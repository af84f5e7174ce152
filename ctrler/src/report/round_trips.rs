//! Measures the round trips to the other members of a group, when somebody asks.

use super::{CHANNEL, Request};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now, timeout};
use world::net::{Hello, HelloSource, Limits, Link};
use world::sync::lock;

/// Calls to one member. The shortest counts: it has waited least for other work.
const CALLS: usize = 5;
/// Time for all of them, with the connection.
const DEADLINE: Duration = Duration::from_millis(1500);
/// A round trip is measured again when it is this old. A failure is not kept.
const KEPT: Duration = Duration::from_secs(10);

/// The last round trip to each address in microseconds, and when it was measured. It has at most
/// the members of the last [`KEPT`].
#[derive(Default)]
pub(super) struct RoundTrips(Mutex<BTreeMap<String, (u64, Instant)>>);

impl RoundTrips {
    /// The round trips to these members, which are measured at the same time.
    pub(super) async fn to(
        &self,
        members: Vec<(u64, String)>,
        hello: HelloSource,
    ) -> Vec<(u64, Result<u64, String>)> {
        lock(&self.0).retain(|_, (_, at)| now().saturating_duration_since(*at) < KEPT);
        let (mut found, mut measuring) = (Vec::new(), Vec::new());
        for (node, address) in members {
            if let Some((micros, _)) = lock(&self.0).get(&address) {
                found.push((node, Ok(*micros)));
                continue;
            }
            let task = world::sync::spawn(measure(address.clone(), hello.clone()));
            measuring.push((node, address, task));
        }
        for (node, address, task) in measuring {
            let measured = task.await.unwrap_or_else(|error| Err(error.to_string()));
            if let Ok(micros) = measured {
                lock(&self.0).insert(address, (micros, now()));
            }
            found.push((node, measured));
        }
        found.sort();
        found
    }
}

/// Any answer counts.
async fn measure(address: String, hello: HelloSource) -> Result<u64, String> {
    let link = Link::new(
        &address,
        Limits::default(),
        hello,
        Arc::new(|_: &Hello| Ok(())),
    );
    let mut times = Vec::new();
    let calls = async {
        // The first call connects, and does not count.
        for number in 0..=CALLS {
            let start = now();
            let answer = link.call(CHANNEL, Request::Clock.to_bytes(), DEADLINE);
            answer.await.map_err(|error| error.to_string())?;
            times.extend((number > 0).then(|| now().saturating_duration_since(start)));
        }
        Ok(())
    };
    let failure = timeout(DEADLINE, calls).await.ok().and_then(Result::err);
    let shortest = times.iter().min().map(|time| time.as_micros() as u64);
    shortest.ok_or_else(|| failure.unwrap_or(format!("{address}: no answer within {DEADLINE:?}")))
}
