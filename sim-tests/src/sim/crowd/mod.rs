//! The crowd: teams of clients that use every feature at once, each on a few keys.
//!
//! A team works in *rounds*. Each has new keys, and perhaps a watcher and a subscriber. It ends
//! after some dozens of operations, or a few whose outcome is unknown, so that its history stays
//! short enough for [`keyspace`](crate::keyspace) to judge it exactly (I39). At its end, whoever
//! still waits for a job, an event or a message is sent one, and must get it (I41).
//!
//! Beside the teams, further clients check by themselves what that model lacks: `library`,
//! `consumers`, `listeners`, `census`, `caches`, `fields`, `evictions`, `dialogues`, `workers`,
//! `flood`, `tokens` and `searchers`. The soloists of `solo` send every command, on keys of their
//! own.
//!
//! ```text
//!   requests ──▶ words ──▶ line ──▶ server        followers ◀── watch, subscription
//!                            └──▶ round ◀──────────────┘
//! ```

mod admin;
mod caches;
mod census;
mod chance;
mod closing;
mod consumers;
mod cursors;
mod dialogues;
mod evictions;
mod fields;
mod flood;
mod followers;
mod jobs;
mod library;
mod line;
mod listeners;
mod native;
mod present;
mod requests;
mod round;
mod scene;
mod searchers;
mod solo;
mod tokens;
mod words;
mod workers;

use crate::sim::nodes::Launch;
pub use round::{Doubts, Rounds};
pub use scene::LAST_DATABASE;

use super::conditions::{AFTER_SILENCE, was_calm};
use super::faults::between;
use super::trace::now_us;
use super::{KvCluster, RedisPort};
use crate::campaign::crowd::{Crowd, Habit};
use chance::{one_in, pick};
use line::{Line, Way};
use present::Present;
use round::Round;
use scene::{Scene, User};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use world::net::BoxFuture;

/// A crowd at work.
pub struct Running(watch::Receiver<()>, Option<Arc<Scene>>);

impl Running {
    /// Waits until its last round is closed.
    pub async fn ended(&self) {
        // Nothing is ever sent. Each round holds the sender.
        let _ = self.0.clone().changed().await;
    }

    /// Whether its last round is closed.
    pub fn has_ended(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Once the healed cluster is calm, a soloist plays one more round, and all dialogues are held
    /// once more, if the crowd has those. The jobs of its workers are counted.
    pub async fn work_in_calm(&self) {
        let Some(scene) = &self.1 else { return };
        let (has_soloists, has_dialogues) = (scene.crowd.soloists > 0, scene.has(Habit::Dialogues));
        let patience = now_us() + AFTER_SILENCE.as_micros() as u64;
        while (has_soloists || has_dialogues)
            && !was_calm(now_us(), now_us())
            && now_us() <= patience
        {
            sleep(line::LOOK).await;
        }
        workers::judge_jobs(scene).await;
        if has_soloists {
            solo::last_round(scene).await;
        }
        if has_dialogues {
            dialogues::hold_all(scene).await;
        }
    }
}

/// Starts a crowd on machines of its own.
pub async fn start(cluster: &KvCluster, crowd: &Crowd, doubts: Doubts, rounds: Rounds) -> Running {
    #[expect(clippy::disallowed_methods, reason = "one task waits")]
    let (alive, running) = watch::channel(());
    if crowd.teams + crowd.soloists == 0 {
        return Running(running, None);
    }
    let scene = Arc::new(Scene::new(cluster, crowd, doubts, rounds).await);
    let alive = Arc::new(alive);
    for number in 0..crowd.teams {
        let team = team(scene.clone(), number, alive.clone());
        cluster.nodes.client_node().launch(team);
    }
    let aside: [(Habit, BoxFuture<()>); 11] = [
        (Habit::Library, Box::pin(library::run(scene.clone()))),
        (Habit::Consumers, Box::pin(consumers::run(scene.clone()))),
        (Habit::Listeners, Box::pin(listeners::run(scene.clone()))),
        (Habit::Census, Box::pin(census::run(scene.clone()))),
        (Habit::Caches, Box::pin(caches::run(scene.clone()))),
        (Habit::Dialogues, Box::pin(dialogues::run(scene.clone()))),
        (Habit::Fields, Box::pin(fields::run(scene.clone()))),
        (Habit::Workers, Box::pin(workers::run(scene.clone()))),
        (Habit::Workers, Box::pin(flood::run(scene.clone()))),
        (Habit::Workers, Box::pin(tokens::run(scene.clone()))),
        (Habit::Evictions, Box::pin(evictions::run(scene.clone()))),
    ];
    let aside = aside.into_iter().filter(|(habit, _)| crowd.has(*habit));
    let soloist = |number| Box::pin(solo::run(scene.clone(), number)) as BoxFuture<()>;
    let soloists = (0..crowd.soloists).map(soloist);
    let searchers =
        (crowd.searches).then(|| Box::pin(searchers::run(scene.clone())) as BoxFuture<()>);
    for clients in aside
        .map(|(_, clients)| clients)
        .chain(soloists)
        .chain(searchers)
    {
        let alive = alive.clone();
        cluster.nodes.client_node().launch(async move {
            clients.await;
            drop(alive);
        });
    }
    if crowd.teams > 0 && scene.flushes().is_some() {
        cluster.nodes.client_node().launch(flush(scene.clone()));
    }
    Running(running, Some(scene))
}

/// Starts the clients of a team, and gives them one round after the other.
async fn team(scene: Arc<Scene>, number: u64, alive: Arc<impl Send + Sync + 'static>) {
    let database = scene.database_of(number);
    let present = Arc::<Present>::default();
    for client in 0..scene.crowd.clients {
        let share = if scene.favours(Habit::ClusterPort) {
            3
        } else {
            1
        };
        let (port, user) = match client {
            2 if scene.has(Habit::Users) && number == 0 => (RedisPort::Proxy, User::Reader),
            _ if scene.has(Habit::ClusterPort) && (client + 3) % 4 < share => {
                (RedisPort::Cluster, User::Writer)
            }
            _ => (RedisPort::Proxy, User::Writer),
        };
        world::sync::spawn(work(
            scene.clone(),
            client as usize,
            port,
            user,
            database,
            present.clone(),
        ));
    }
    let client = scene.native_client();
    if scene.has(Habit::Native) && database == 0 {
        for _ in 0..if scene.favours(Habit::Native) { 3 } else { 1 } {
            let machine = scene.cluster.nodes.client_node();
            machine.launch(native::run(scene.clone(), present.clone()));
        }
    }
    while scene.is_busy() {
        let round = scene.rounds.open(&scene.crowd, scene.doubts, database);
        let followers = followers::start(&scene, &client, &round).await;
        present.begin(round.clone());
        while scene.is_busy() && !round.is_spent() {
            sleep(Duration::from_millis(5 + scene.crowd.pause_ms / 10)).await;
        }
        round.retire();
        let (scene, alive) = (scene.clone(), alive.clone());
        world::sync::spawn(async move {
            closing::close(&scene, &round, followers).await;
            drop(alive);
        });
    }
    present.end();
}

/// The round for a client's next pipeline, after a pause. `None`: the team has ended.
async fn next_round(scene: &Scene, present: &Present) -> Option<Arc<Round>> {
    // Clients that act at the same moment share log entries and transactions. Others come just as
    // keys may expire.
    let pause = between(0, scene.crowd.pause_ms);
    let to_the_beat = Duration::from_micros(10_000 - now_us() % 10_000);
    let dated = present.round().filter(|round| round.may(Habit::Dates, 8));
    sleep(match dated {
        Some(round) => round.names.until_date().saturating_sub(between(0, 8)),
        None if one_in(3) => to_the_beat,
        None => pause,
    })
    .await;
    present.unspent().await
}

/// One Redis client.
async fn work(
    scene: Arc<Scene>,
    client: usize,
    port: RedisPort,
    user: User,
    database: u8,
    present: Arc<Present>,
) {
    let mut line: Option<Line> = None;
    while let Some(round) = next_round(&scene, &present).await {
        match &mut line {
            None => line = Line::open(&scene, port, user, database, scene.any_server()).await,
            Some(open) => {
                let mut requests = requests::draw(&scene, &round, client, open);
                // A client reads and thinks between its WATCH and its transaction.
                if requests
                    .first()
                    .is_some_and(|first| first.way == Way::Watch)
                    && one_in(2)
                {
                    let transaction = requests.split_off(requests.len() - 1);
                    round.state().active += 1;
                    open.exchange(&scene, &round, requests).await;
                    sleep(between(0, pick(&[20, 20, 300, 300, 1500]))).await;
                    round.state().active -= 1;
                    requests = transaction;
                }
                if open.is_open() {
                    open.exchange(&scene, &round, requests).await;
                }
                if let Some(server) = open.moved_to() {
                    line = Line::open(&scene, port, user, database, server).await;
                } else {
                    line.take_if(|line| !line.is_open() || one_in(150));
                }
            }
        }
    }
}

/// The client that flushes. It stops after a flush whose outcome is unknown, because that may empty
/// any later round.
async fn flush(scene: Arc<Scene>) {
    while let Some(database) = scene.flushes() {
        let pauses = if scene.favours(Habit::FlushAll) {
            6
        } else {
            60
        };
        sleep(between(0, pauses * scene.crowd.pause_ms.max(20))).await;
        let Some(mut line) = Line::open(
            &scene,
            RedisPort::Proxy,
            User::Admin,
            database.unwrap_or(0),
            scene.any_server(),
        )
        .await
        else {
            continue;
        };
        let words = if database.is_some() {
            "FLUSHDB"
        } else {
            "FLUSHALL"
        };
        if !scene.is_busy() {
            return;
        }
        let number = scene.rounds.flush(database);
        let end = line.ask(&scene, &[words]).await.map(drop);
        if !scene.rounds.flushed(number, end) {
            return;
        }
    }
}
