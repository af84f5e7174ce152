//! The loop of a supervisor: it asks the other machines, decides, syncs, and then acts.

mod serving;

use crate::address::{Address, Program, listed};
use crate::children::{Children, controllers};
use crate::founding::{self, Answer, Decision, Obstacle, Stage};
use crate::host::{Host, Status};
use crate::naming::Evidence;
use crate::port::{Links, Port, Reply, Round};
use crate::record::Record;

use bytes::Bytes;
use serving::Cluster;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tracing::{info, warn};
use world::Boxed;
use world::clock::{Instant, now, sleep};
use world::disk::Disk;
use world::log_backoff::LogBackoff;
use world::net::{Limits, Server};
use world::random::{random_u64, random_u128};
use world::sync::lock;

/// The pause between two rounds is this fraction of the time since the last decision, so that the
/// steps of a start follow each other quickly, and a long wait costs little.
const PAUSE_DIVISOR: u32 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
/// The longest pause while the machine waits for something.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The pause while it waits for nothing.
const INTERVAL: Duration = Duration::from_secs(3);
/// For how long a machine looks for itself among listed names that do not answer.
const NAMING: Duration = Duration::from_secs(3);
/// A wait is logged when it has lasted for this long, and again after this long if its reason has
/// changed.
const QUIET: Duration = Duration::from_secs(2);

/// The settings of a supervisor.
#[derive(Clone, Debug)]
pub struct Options {
    /// The machines of `--join`. Without any, the machine runs alone and opens no port.
    pub list: Vec<Address>,
    /// The machine's address, if it is given. A machine that runs alone needs one.
    pub address: Option<Address>,
    /// The host on which the machine listens for others, and the port of its controller.
    pub listen: Address,
    /// The machine's host name.
    pub host_name: String,
    /// The password of the first user.
    pub password: Option<Bytes>,
}

/// Runs a supervisor until `shutdown` resolves, or until it cannot go on, and then stops its
/// servers. `disk` is the machine's data directory, which the caller has locked. The simulation
/// runs this function too.
pub fn run(
    options: Options,
    disk: Disk,
    host: Arc<dyn Host>,
    shutdown: Boxed<'static, ()>,
) -> Boxed<'static, Result<(), String>> {
    Box::pin(async move {
        let mut supervisor = Supervisor::open(options, disk, host.clone()).await?;
        host.publish(&supervisor.status)?;
        let serving = match supervisor.options.list.is_empty() {
            true => Box::pin(pending()),
            false => {
                let listen = supervisor.options.listen.supervisor();
                let server = Server::bind(&listen, Limits::default()).await;
                (server.map_err(|error| error.to_string())?).serve(supervisor.port.clone())
            }
        };
        let ended = tokio::select! {
            biased;
            () = shutdown => Ok(()),
            () = serving => Err("the supervisor's port was closed".to_owned()),
            Err(why) = supervisor.supervise() => Err(why),
        };
        let stopped = supervisor.children.stop_all().await;
        ended.and(stopped)
    })
}

struct Supervisor {
    options: Options,
    disk: Disk,
    children: Children,
    port: Arc<Port>,
    links: Links,
    own: Answer,
    /// `None` while the machine is empty.
    record: Option<Record>,
    /// What the host was last told.
    status: Status,
    /// When the supervisor started, or last entered a stage.
    decided: Instant,
    cluster: Option<Cluster>,
    /// The reason for waiting that was last logged, and when.
    logged: (String, Instant),
    reminders: LogBackoff,
}

impl Supervisor {
    async fn open(options: Options, disk: Disk, host: Arc<dyn Host>) -> Result<Supervisor, String> {
        let own_disk = disk.clone();
        let record = disk.job(move || Record::load(&own_disk)).await?;
        let own = Answer {
            machine: record.as_ref().map_or_else(random_u128, |it| it.machine),
            start: random_u64(),
            list: options.list.clone(),
            stage: record.as_ref().map_or(Stage::Empty, |it| it.stage.clone()),
            bootstrapped: None,
        };
        let reply = Reply {
            answer: own.clone(),
            controllers: Vec::from_iter(record.iter().flat_map(|it| it.controllers.clone())),
            caller: None,
            has_other_password: false,
        };
        let port = Arc::new(Port {
            reply: Mutex::new(reply),
            password: options.password.clone(),
        });
        let status = Status {
            controllers: (record.iter().flat_map(|it| controllers(it, &it.address))).collect(),
            ..Status::default()
        };
        Ok(Supervisor {
            options,
            disk,
            children: Children::new(host),
            port,
            links: Links::default(),
            own,
            record,
            status,
            decided: now(),
            cluster: None,
            logged: (String::new(), now()),
            reminders: LogBackoff::default(),
        })
    }

    async fn supervise(&mut self) -> Result<Infallible, String> {
        loop {
            let waiting = self.round().await?;
            let pause = match &waiting {
                Some(_) => {
                    (self.decided.elapsed() / PAUSE_DIVISOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
                }
                None => INTERVAL,
            };
            self.report(waiting.filter(|_| self.decided.elapsed() >= QUIET))?;
            sleep(pause).await;
        }
    }

    /// Makes one round. Returns what the machine waits for, if anything.
    async fn round(&mut self) -> Result<Option<String>, String> {
        let round = self.ask_all().await;
        if self.is_unnamed() {
            self.find_address(&round)?;
        }
        self.note_peers().await?;
        let decision = founding::decide(&self.own, &round.heard());
        let obstacle = match (decision, self.status.address.clone()) {
            (Decision::Exit(obstacle), _) => return Err(obstacle.to_string()),
            (Decision::Wait(obstacle), _) => Some(obstacle),
            (Decision::Stay, _) | (_, None) => None,
            (Decision::Enter(Stage::Founding(_)), _) if let Some(why) = round.other_passwords() => {
                return Ok(Some(why));
            }
            (Decision::Enter(stage), Some(address)) => {
                self.enter(stage, address, &round).await?;
                return Ok(Some("its servers start".to_owned()));
            }
            (Decision::Abandon, _) => {
                self.abandon().await?;
                return Ok(Some("the founding begins anew".to_owned()));
            }
        };
        let waiting = match (self.status.address.clone(), self.record.clone()) {
            (Some(address), Some(record)) => {
                let own = round.0.get(&address).and_then(|reply| reply.as_ref().err());
                let astray = own.map(|why| format!("{address} must lead to this machine: {why}"));
                self.serve(record, &address, &round).await?.or(astray)
            }
            _ => Some(format!(
                "no name in --join {} leads to this machine, and no other machine says how it is \
                 reached: pass --address{}",
                listed(&self.options.list),
                round.failures()
            )),
        };
        Ok(match obstacle {
            Some(obstacle @ Obstacle::Silent(_)) => Some(format!("{obstacle}{}", round.failures())),
            obstacle => obstacle.map(|obstacle| obstacle.to_string()).or(waiting),
        })
    }

    /// Asks the listed machines, and until the cluster is open also the founders, and whoever is at
    /// this machine's recorded address.
    async fn ask_all(&mut self) -> Round {
        if matches!(self.own.stage, Stage::Founding(_)) {
            self.own.bootstrapped = self.children.bootstrapped().await;
            lock(&self.port.reply).answer = self.own.clone();
        }
        if self.options.list.is_empty() {
            return Round::default();
        }
        let is_unnamed = self.is_unnamed();
        let founders = self.own.stage.founders().iter();
        let founders = founders.filter(|it| it.machine != self.own.machine && !self.status.is_open);
        let recorded = self.record.iter().filter(|_| is_unnamed);
        let machines = (self.options.list.iter())
            .chain(founders.map(|founder| &founder.address))
            .chain(recorded.map(|record| &record.address));
        let host_name = is_unnamed.then(|| self.options.host_name.clone());
        let password = self.record.is_none().then_some(&self.options.password);
        let machines = machines.cloned().collect();
        self.links.ask(machines, host_name, password).await
    }

    /// Whether the machine's address may still change in this start. A listed name may resolve
    /// only after a while.
    fn is_unnamed(&self) -> bool {
        self.status.address.is_none() || self.record.is_none()
    }

    /// Records that the cluster has another machine, if a server of this one has met a peer. That
    /// machine may be outside the list, or may have come just before this supervisor stopped.
    async fn note_peers(&mut self) -> Result<(), String> {
        if let Some(mut record) = self.record.clone()
            && let Stage::Member { has_peers, .. } = &mut record.stage
            && !*has_peers
            && self.children.have_met_peers().await
        {
            *has_peers = true;
            self.save(record).await?;
        }
        Ok(())
    }

    fn find_address(&mut self, round: &Round) -> Result<(), String> {
        let evidence = Evidence {
            own: &self.own,
            heard: &round.heard(),
            recorded: self.record.as_ref().map(|record| &record.address),
        };
        if let Some(original) = evidence.original() {
            return Err(format!(
                "this data directory is a copy of the one with which {original} runs, and would \
                 take that machine's place with older data: start this machine with an empty one"
            ));
        }
        let has_looked = self.decided.elapsed() >= NAMING
            || (self.options.list.iter()).all(|at| evidence.heard.contains_key(at));
        let others = round.replies().map(|(_, reply)| reply);
        let mut others = others.filter(|reply| has_looked && reply.answer.start != self.own.start);
        let told = others.find_map(|reply| reply.caller.as_ref());
        let told = told.map(|host| Address::new(host, self.options.listen.port));
        let given = self.options.address.as_ref();
        let address = given.or(evidence.address()).cloned().or(told);
        self.publish(|status| status.address = address)
    }

    async fn enter(&mut self, stage: Stage, address: Address, round: &Round) -> Result<(), String> {
        let record = match self.record.clone() {
            Some(record) => Record { stage, ..record },
            None => {
                let founders = stage.founders().iter();
                let founders = founders.filter(|founder| founder.machine != self.own.machine);
                let mut controllers = told_controllers(&stage, round);
                controllers.extend(founders.map(|it| it.address.of(Program::Controller)));
                Record {
                    machine: self.own.machine,
                    stage,
                    address,
                    controllers,
                }
            }
        };
        let (machine, founders) = (record.address.to_string(), record.stage.founders());
        match (&self.own.stage, record.stage.cluster()) {
            (Stage::Empty, None) if founders.len() == 1 => {
                info!("founding a cluster of one machine")
            }
            (Stage::Empty, None) => {
                let founders = listed(founders.iter().map(|founder| &founder.address));
                info!(machine, "founding a cluster of {founders}");
            }
            (Stage::Empty, Some(cluster)) => info!(machine, "joining cluster {cluster:032x}"),
            _ => {}
        }
        self.decided = now();
        self.save(record).await
    }

    async fn save(&mut self, record: Record) -> Result<(), String> {
        let (disk, saved) = (self.disk.clone(), record.clone());
        let done = self.disk.job(move || saved.save(&disk)).await;
        done.map_err(|error| error.to_string())?;
        self.own.stage = record.stage.clone();
        self.record = Some(record);
        lock(&self.port.reply).answer = self.own.clone();
        Ok(())
    }

    async fn abandon(&mut self) -> Result<(), String> {
        world::mark!("supervisor: a founding is abandoned");
        warn!(
            "a founder has lost its directory before the cluster served: the founding begins anew"
        );
        self.children.stop_all().await?;
        for program in Program::ALL {
            self.children.host.set_aside(program)?;
        }
        let disk = self.disk.clone();
        let removed = self.disk.job(move || Record::remove(&disk)).await;
        removed.map_err(|error| error.to_string())?;
        (self.own.machine, self.own.stage) = (random_u128(), Stage::Empty);
        (self.own.bootstrapped, self.record, self.cluster) = (None, None, None);
        lock(&self.port.reply).answer = self.own.clone();
        self.decided = now();
        Ok(())
    }

    fn report(&mut self, waiting: Option<String>) -> Result<(), String> {
        match &waiting {
            Some(why) => {
                let is_news = *why != self.logged.0 && self.logged.1.elapsed() >= QUIET;
                if self.reminders.is_due(now()) || is_news {
                    info!("waiting: {why}");
                    self.logged = (why.clone(), now());
                }
            }
            None => self.reminders.over(),
        }
        self.publish(|status| status.waiting = waiting)
    }

    fn publish(&mut self, change: impl FnOnce(&mut Status)) -> Result<(), String> {
        let before = self.status.clone();
        change(&mut self.status);
        match self.status == before {
            true => Ok(()),
            false => self.children.host.publish(&self.status),
        }
    }
}

/// The controllers that the members of this stage's cluster know.
fn told_controllers(stage: &Stage, round: &Round) -> Vec<String> {
    let cluster = stage.cluster();
    let replies = round.replies().map(|(_, reply)| reply);
    let peers = replies.filter(|it| cluster.is_some() && it.answer.stage.cluster() == cluster);
    peers.flat_map(|reply| reply.controllers.clone()).collect()
}
