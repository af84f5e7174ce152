//! The end of a round. Whatever a client still waits for is made to happen, and must reach it.

use super::chance::one_in;
use super::followers::Followers;
use super::line::{Line, Request, Way};
use super::round::{Round, Sent};
use super::scene::{Scene, User};
use crate::campaign::crowd::Habit;
use crate::keyspace::{Key, Kind, Op, Seen, Step, Token};
use crate::sim::RedisPort;
use crate::sim::conditions::{CALM, Wait};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use world::sync::lock;

/// Time between two looks at what is awaited.
const PAUSE: Duration = Duration::from_millis(20);
/// Time between two reads of a queue whose worker stays blocked, and between two attempts.
const AGAIN: Duration = Duration::from_millis(200);

/// The client that closes a round.
struct Closer<'a> {
    scene: &'a Scene,
    round: &'a Round,
    line: Option<Line>,
}

/// Wakes the workers, reads all keys, lets the followers hear all, and deletes the keys.
///
/// # Panics
/// When any of that takes too long (I41).
pub(super) async fn close(scene: &Scene, round: &Round, followers: Followers) {
    let mut closer = Closer {
        scene,
        round,
        line: None,
    };
    if !round.state().waiters.is_empty() && one_in(4) {
        // Workers wait through whatever comes, or give up.
        sleep(between(500, 3000)).await;
        round.state().has_no_jobs |= round.has(Habit::HangUps) && !one_in(3);
    }
    closer.wake_all().await;
    closer.tempt_deserters().await;
    if one_in(5) || round.state().in_doubt > 0 {
        // For keys to expire while nobody asks for them, and for writes that come too late.
        sleep(between(300, 2500)).await;
    }
    // A transaction may reach a shard after its reply, but before a later read.
    let read = now_us();
    for key in round.names.keys() {
        closer.perform(Way::Plain, || vec![Step::Read(key)]).await;
    }
    if let Some(watcher) = followers.watcher {
        let mut ends: Vec<String> = round
            .names
            .keys()
            .map(|key| round.names.beside(key))
            .collect();
        ends.sort();
        ends.dedup();
        for end in &ends {
            closer.ask(&["SET", end, "1"]).await;
        }
        let is_heard = || {
            ends.iter()
                .all(|end| lock(&followers.others).contains(end.as_bytes()))
        };
        if hears(watcher, Wait::new(None), "watcher", is_heard).await {
            round.names.keys().for_each(|key| round.end_feed(key, read));
        }
        ends.insert(0, "DEL".into());
        closer.ask(&ends).await;
    }
    if let Some((channel, (subscriber, server))) = round.names.channel().zip(followers.subscriber) {
        // A further message would hide that one was stuck.
        let (counted, wait) = (round.counted(), Wait::new(Some(server)));
        let has_all = || counted.iter().all(|one| round.has_heard(channel, *one));
        until(&subscriber, wait, "subscriber", has_all).await;
        let mut last = 0;
        let publish = || {
            last = round.token();
            vec![Step::Publish(channel, last)]
        };
        closer.perform(Way::Plain, publish).await;
        let (sent, is_heard) = (now_us(), || round.has_heard(channel, last));
        if hears(subscriber, Wait::new(Some(server)), "subscriber", is_heard).await {
            round.end_feed(channel, sent);
        }
    }
    round.state().closed = Some(now_us());
    // Some stay, for moves, snapshots and the deletion of what has expired.
    if !one_in(4) {
        let keys = round.names.keys().map(|key| round.names.name(key));
        closer
            .ask(&Vec::from_iter(["DEL".into()].into_iter().chain(keys)))
            .await;
    }
}

/// Waits until a follower has heard the end, and ends it. False: it has ended before.
async fn hears(
    follower: JoinHandle<()>,
    wait: Wait,
    who: &str,
    is_heard: impl Fn() -> bool,
) -> bool {
    until(&follower, wait, who, &is_heard).await;
    follower.abort();
    is_heard()
}

async fn until(follower: &JoinHandle<()>, wait: Wait, who: &str, is_heard: impl Fn() -> bool) {
    while !is_heard() && !follower.is_finished() && !wait.is_hopeless() {
        wait.check(|| format!("a {who} has not heard the last write"));
        sleep(PAUSE).await;
    }
}

impl Round {
    /// The messages whose replies have counted a subscriber.
    fn counted(&self) -> Vec<Token> {
        let state = self.state();
        let steps = state.ops.iter().flat_map(|(op, _)| &op.steps);
        Vec::from_iter(steps.filter_map(|step| match step {
            (Step::Publish(_, token), Seen::Number(1..)) => Some(*token),
            _ => None,
        }))
    }

    fn end_feed(&self, key: Key, whole_until: u64) {
        self.state().feeds[key].get_or_insert_default().whole_until = whole_until;
    }
}

impl Closer<'_> {
    /// Gives the blocked workers jobs, until no client waits for anything.
    async fn wake_all(&mut self) {
        // The worker that has had a job in its queue since then.
        let mut owed: Option<(usize, Wait)> = None;
        loop {
            let (active, waiters) = {
                let state = self.round.state();
                (state.active, state.waiters.clone())
            };
            if active == 0 {
                return;
            }
            let Some((op, keys, wait)) = waiters.first().filter(|_| waiters.len() == active) else {
                sleep(PAUSE).await;
                continue;
            };
            let key = keys[*op % keys.len()];
            match self.perform(Way::Plain, || vec![Step::Len(key)]).await {
                Seen::Number(1..) => {
                    let since = owed.filter(|(earlier, _)| earlier == op);
                    let (_, wait) = owed.insert(since.unwrap_or((*op, Wait::new(wait.server))));
                    let name = self.round.names.name(key);
                    if self
                        .round
                        .state()
                        .waiters
                        .iter()
                        .any(|(other, ..)| other == op)
                    {
                        wait.check(|| format!("a worker waits beside a job in {name}"));
                    }
                }
                _ if one_in(2) && self.round.names.kinds[key] != Kind::Stream => {
                    self.tease(key).await;
                    owed = None;
                }
                _ => {
                    // One write for all workers of the queue, so that each has to wake the next.
                    let count = waiters
                        .iter()
                        .filter(|(_, keys, _)| keys.contains(&key))
                        .count();
                    let round = self.round;
                    let jobs = || (0..count).map(|_| Step::Add(key, round.token())).collect();
                    let way = if count > 1 {
                        Way::Multi { scripted: 0 }
                    } else {
                        Way::Plain
                    };
                    self.perform(way, jobs).await;
                    owed = None;
                }
            }
            let is_waiting = || {
                self.round
                    .state()
                    .waiters
                    .iter()
                    .any(|(other, ..)| other == op)
            };
            for _ in 0..AGAIN.as_millis() / PAUSE.as_millis() {
                if is_waiting() {
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Pushes a job, perhaps takes it back, and soon pushes another. No later push hides a lost
    /// wake-up.
    async fn tease(&mut self, key: Key) {
        let (scene, round) = (self.scene, self.round);
        let plain = |step| Request {
            way: Way::Plain,
            steps: vec![step],
            ttl_ms: 0,
        };
        let add = || plain(Step::Add(key, round.token()));
        let mut requests = vec![add()];
        if round.state().waiters.len() < 2 || one_in(3) {
            // The read between them gives each an entry of its own.
            requests.extend([plain(Step::Len(key)), plain(Step::Pop(vec![key]))]);
        }
        if let Some(line) = self.line().await
            && line.exchange(scene, round, requests).await
        {
            sleep(between(0, 4)).await;
            line.exchange(scene, round, vec![add()]).await;
        }
    }

    /// Pushes a job for each worker that has hung up, when its server must know that.
    async fn tempt_deserters(&mut self) {
        let round = self.round;
        let queue = |(op, sent): &(Op, Sent)| match &op.steps[0].0 {
            pop @ (Step::Pop(_) | Step::Move(..)) => sent.deserted.map(|_| pop.keys()[0]),
            _ => None,
        };
        let queues: Vec<Key> = round.state().ops.iter().filter_map(queue).collect();
        if !queues.is_empty() {
            sleep(CALM + AGAIN).await;
        }
        for key in queues {
            self.perform(Way::Plain, || vec![Step::Add(key, round.token())])
                .await;
        }
    }

    /// A wait for the keys of the round that begins now.
    fn wait(&self) -> Wait {
        self.scene.wait(None, Some(&self.round.names.prefix))
    }

    async fn line(&mut self) -> Option<&mut Line> {
        self.line.take_if(|line| !line.is_open());
        if self.line.is_none() {
            self.line = Line::open(
                self.scene,
                RedisPort::Proxy,
                User::Writer,
                self.round.names.database,
                self.scene.well_server(),
            )
            .await;
        }
        self.line.as_mut()
    }

    /// Pauses before the next attempt, which gets a new connection.
    async fn failed(&mut self, wait: Wait, what: impl FnOnce() -> String) {
        self.line = None;
        wait.check(|| format!("{} is not served", what()));
        sleep(AGAIN).await;
    }

    /// Sends new steps until they are answered. Returns what was seen of the first.
    async fn perform(&mut self, way: Way, mut steps: impl FnMut() -> Vec<Step>) -> Seen {
        let (scene, round, wait) = (self.scene, self.round, self.wait());
        loop {
            let request = Request {
                way,
                steps: steps(),
                ttl_ms: 0,
            };
            let first = request.steps[0].clone();
            if let Some(line) = self.line().await {
                let number = round.state().ops.len();
                if line.exchange(scene, round, vec![request]).await {
                    return round.state().ops[number].0.steps[0].1.clone();
                }
            }
            let name = round.names.name(first.keys()[0]);
            self.failed(wait, || format!("{first:?} of {name}")).await;
            // Else an outage would leave dozens of writes in doubt, whose orders nobody can try.
            if first.writes() {
                self.ask(&["EXISTS", &name]).await;
            }
        }
    }

    /// Sends a command that is in no history, until it is answered.
    async fn ask(&mut self, words: &[impl AsRef<str>]) {
        let (scene, wait) = (self.scene, self.wait());
        loop {
            if let Some(line) = self.line().await
                && line.ask(scene, words).await.is_ok()
            {
                return;
            }
            self.failed(wait, || words[1].as_ref().to_owned()).await;
        }
    }
}
