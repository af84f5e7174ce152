//! `up`: a whole cluster on this machine, one child process per server.

use super::archive::Archiving;
use super::child::{News, watch};
use super::output::say;
use super::secure::{self, Secure};
use super::upgrade;
use ctrler::autopilot::{self, Mode, Order, Tuning};
use ctrler_client::config::{Group, GroupId};
use ctrler_client::{Client, ClientError};
use futures_util::future::{Fuse, FutureExt};
use kv_ctl::Failure;
use kv_ctl::groups::{find, join_surely, leader_status};
use kv_ctl::plan::{Plan, Server, Up};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use world::clock::now;
use world::disk::Disk;
use world::net::Hello;

/// The file in the data directory that records the cluster's layout.
const PLAN: &str = kv_ctl::machine::UP_FILE;
/// Longest such file that is read, bytes.
const MAX_PLAN: usize = 4096;
/// Time limit of one request while the cluster starts.
const QUESTION: Duration = Duration::from_secs(5);
/// A start that takes longer prints what it waits for.
const SLOW_START: Duration = Duration::from_secs(10);
/// With spares: for how long a member may be gone.
const REPLACE_AFTER: Duration = Duration::from_secs(10);
/// Pause between two polls.
const POLL: Duration = Duration::from_millis(100);

/// Runs the cluster until SIGINT or SIGTERM.
pub async fn up(up: &Up) -> Result<(), Failure> {
    let shutdown = startup::shutdown(false).map_err(Failure::no)?;
    // Checked before anything is written. A refused first run must not leave a directory, or a plan
    // that would bind the next run to the ports of this one.
    if !up.data.join(PLAN).exists() {
        refuse_remains(&up.data)?;
        let plan = Plan::make(up, None).map_err(|message| Failure { message, code: 2 })?;
        check_ports(&plan.servers()).await?;
    }
    let dir = Disk::real(&up.data).map_err(at(&up.data))?;
    let _lock = dir.lock().map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => Failure::no(format!(
            "{} is in use by another `kvctl up`",
            up.data.display()
        )),
        _ => at(&up.data)(error),
    })?;
    let (plan, is_recorded) = plan(up, &dir)?;
    let mut servers = plan.servers();
    for server in &mut servers {
        server.args.extend(up.settings.args(server.group));
    }
    check_ports(&servers).await?;
    let page = super::extra_ports::assign(&mut servers, up.settings.http_offset()).await;
    upgrade::check(&plan, &up.data).await?;
    if !is_recorded {
        let text = serde_json::to_vec_pretty(&plan).map_err(|e| Failure::no(e.to_string()))?;
        dir.write_atomic(PLAN, &text).map_err(at(&dir.path(PLAN)))?;
    }
    secure::share_secret(&dir, &mut servers).map_err(Failure::no)?;
    let secure = secure::prepare(&up.data, up.secure, &mut servers).map_err(Failure::no)?;
    let archiving = Archiving::prepare(up, &dir)?;

    let (sender, mut news) = mpsc::channel(64);
    let mut stops = Vec::new();
    let mut watchers = Vec::new();
    for (number, server) in servers.iter().enumerate() {
        let (stop, stopped) = oneshot::channel::<()>();
        stops.push(stop);
        let watcher = watch(
            number,
            server.clone(),
            plan.spares > 0,
            dir.clone(),
            sender.clone(),
            stopped,
        );
        watchers.push(world::sync::spawn(watcher));
    }
    drop(sender);
    let result = tokio::select! {
        biased;
        () = shutdown => Ok(()),
        failed = live(&plan, &servers, page, secure, archiving, &dir, &mut news) => Err(failed),
    };
    say("stopping");
    drop(stops);
    while let Some(said) = news.recv().await {
        if let News::Said(text) | News::Ended(_, text) = said {
            say(text);
        }
    }
    for watcher in watchers {
        let _ = watcher.await;
    }
    if result.is_ok() {
        say(format_args!(
            "stopped; the data are in {}",
            up.data.display()
        ));
    }
    result
}

/// Refuses a directory that has servers' data but no plan. With another plan the servers would
/// refuse their own directories, or the cluster would start with a number of shards that it does
/// not have.
fn refuse_remains(data: &Path) -> Result<(), Failure> {
    if data.join(kv_supervisor::record::FILE).exists() {
        return Err(Failure::no(format!(
            "{} has the data of `holdfast start`: choose another directory with --data",
            data.display()
        )));
    }
    let entries = match std::fs::read_dir(data) {
        Ok(entries) => entries,
        // If it cannot be read for another reason than its absence, creating it fails and says why.
        Err(_) => return Ok(()),
    };
    let mut servers: Vec<String> = entries
        .flatten()
        .filter(|entry| entry.path().join(raft::identity::FILE).exists())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    servers.sort();
    if servers.is_empty() {
        return Ok(());
    }
    Err(Failure::no(format!(
        "{} has the data of {}, but no {PLAN}, which records the layout of the cluster. Restore the file, or \
         use another directory. The layout of a cluster made without flags is\n  \
         {{\"version\":1,\"groups\":2,\"replicas\":3,\"ctrlers\":3,\"shards\":10,\"port\":7000}}",
        data.display(),
        servers.join(", "),
    )))
}

/// Turns a disk error at a path into a failure.
fn at(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| Failure::no(format!("{}: {error}", path.display()))
}

/// The plan in the directory, with the groups that the flags add, and whether its file says so
/// already.
fn plan(up: &Up, dir: &Disk) -> Result<(Plan, bool), Failure> {
    let path = dir.path(PLAN);
    let made = match dir.read(PLAN, MAX_PLAN) {
        Ok(bytes) => Some(
            Plan::parse(&bytes).map_err(|why| Failure::no(format!("{}: {why}", path.display())))?,
        ),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(at(&path)(error)),
    };
    let plan = Plan::make(up, made.clone()).map_err(Failure::no)?;
    let is_recorded = made.as_ref() == Some(&plan);
    Ok((plan, is_recorded))
}

/// Fails if a port is taken, and names all that are.
async fn check_ports(servers: &[Server]) -> Result<(), Failure> {
    let mut taken = Vec::new();
    for server in servers {
        let redis = server.redis.iter().flatten();
        for address in std::iter::once(&server.address).chain(redis) {
            if let Err(error) = TcpListener::bind(address).await {
                taken.push(format!("{address} for {}: {error}", server.name));
            }
        }
    }
    if taken.is_empty() {
        return Ok(());
    }
    Err(Failure::no(format!(
        "cannot listen on\n  {}\nstop what uses these ports, or choose other ports with --port. A cluster \
         that exists keeps its ports: then choose another --data too",
        taken.join("\n  ")
    )))
}

/// Prints what happens to the servers. Returns only if the cluster cannot run.
async fn live(
    plan: &Plan,
    servers: &[Server],
    page: Option<String>,
    secure: Option<Secure>,
    mut archiving: Option<Archiving>,
    dir: &Disk,
    news: &mut mpsc::Receiver<News>,
) -> Failure {
    let mut pids: BTreeMap<usize, u32> = BTreeMap::new();
    let mut running: BTreeSet<usize> = BTreeSet::new();
    let mut ended: BTreeSet<usize> = BTreeSet::new();
    let mut ready = Box::pin(join(plan.clone(), secure.clone()));
    let mut is_ready = false;
    let mut shown = false;
    let mut archiver = Box::pin(Fuse::terminated());
    loop {
        tokio::select! {
            biased;
            event = news.recv() => match event {
                None => return Failure::no("no server can be started"),
                Some(News::Failed(why)) => return Failure::no(why),
                Some(News::Said(text)) => say(text),
                Some(News::Ended(number, text)) => {
                    running.remove(&number);
                    ended.insert(number);
                    say(text);
                }
                Some(News::Started(number, pid)) => {
                    running.insert(number);
                    let again = pids.insert(number, pid).is_some();
                    if again {
                        say(format_args!("{} runs again (pid {pid})", servers[number].name));
                    }
                    if !shown && pids.len() == servers.len() {
                        shown = true;
                        show(servers, &pids, dir);
                    }
                }
            },
            joined = &mut ready, if !is_ready => {
                if let Err(failure) = joined {
                    return failure;
                }
                is_ready = true;
                let mut down = Vec::new();
                for (number, server) in servers.iter().enumerate() {
                    // One that has failed before runs for a moment at each new start.
                    let is_doubtful = ended.contains(&number);
                    if !running.contains(&number) || is_doubtful && !answers(server).await {
                        down.push(server.name.as_str());
                    }
                }
                say("\nready");
                if !down.is_empty() {
                    say(format_args!("not running (see above): {}", down.join(", ")));
                }
                if let Some(page) = &page {
                    let scheme = if secure.is_some() { "https" } else { "http" };
                    say(format_args!("In a browser: {scheme}://{page}/"));
                }
                say_how(plan, secure.as_ref());
                if let Some(archiving) = archiving.take() {
                    archiver.set(archiving.run(plan.ctrlers()).fuse());
                }
            }
            () = &mut archiver => {}
        }
    }
}

/// Whether a member of a group answers. Controllers and spares are not asked.
async fn answers(server: &Server) -> bool {
    let address = std::slice::from_ref(&server.address);
    server.group == 0 || server.node == 0 || leader_status(address, QUESTION).await.is_some()
}

/// Prints the table of servers.
fn show(servers: &[Server], pids: &BTreeMap<usize, u32>, dir: &Disk) {
    say(format_args!(
        "{:<10}  {:<21}  {:>7}  DATA (log: NAME.log beside it)",
        "SERVER", "ADDRESS", "PID"
    ));
    for (number, server) in servers.iter().enumerate() {
        let pid = pids.get(&number).copied().unwrap_or(0);
        let data = dir.path(&server.name);
        say(format_args!(
            "{:<10}  {:<21}  {pid:>7}  {}",
            server.name,
            server.address,
            data.display()
        ));
    }
}

/// Prints how to use the cluster.
fn say_how(plan: &Plan, secure: Option<&Secure>) {
    let ctrlers = plan.ctrlers().join(",");
    let set = match ctrlers == kv_ctl::args::DEFAULT_CTRLERS {
        true => String::new(),
        false => format!("  export KV_CTRLERS={ctrlers}\n"),
    };
    let set = set + &secure.map(Secure::exports).unwrap_or_default();
    let tls = secure.map_or("", |_| Secure::REDIS_CLI);
    for note in plan.frailty() {
        say(note);
    }
    if plan.spares > 0 {
        say(
            "To see a repair: when `kvctl autopilot status` calls the spares ready, `kill -9` a member.",
        );
    }
    let port = |address: &String| {
        address
            .rsplit_once(':')
            .map_or("", |(_, port)| port)
            .to_owned()
    };
    let redis = plan.servers().into_iter().find_map(|server| server.redis);
    let [cluster, proxy] = redis.unwrap_or_default().map(|address| port(&address));
    say(format_args!(
        "In another shell:\n{set}  kvctl put greeting hello\n  kvctl get greeting\n  kvctl status\n  \
         redis-cli{tls} -c -p {cluster}      # for clients of Redis Cluster\n  \
         redis-cli{tls} -p {proxy}         # for any client of Redis\n\
         Ctrl-C stops the cluster; the same command starts it again with its data."
    ));
}

/// Lets the groups join that never did, waits until every member group serves, and finishes an
/// upgrade.
async fn join(plan: Plan, secure: Option<Secure>) -> Result<(), Failure> {
    let client = Client::new(plan.ctrlers(), Arc::new(Hello::operator));
    let quiet_until = now() + SLOW_START;
    while let Err(why) = client.query(None, QUESTION).await {
        if now() > quiet_until {
            say(format_args!("waiting for the controllers: {why}"));
        }
        tokio::time::sleep(POLL).await;
    }
    let groups = new_groups(&plan, &client).await;
    join_surely(&client, groups, QUESTION, |why| say(why)).await?;
    let config = until_answered(|| client.query(None, QUESTION)).await;
    // Members may have been replaced since their group joined.
    for (group, record) in until_answered(|| client.records(QUESTION)).await {
        if config.groups.contains_key(&group) {
            serves(group, &record.group.servers, config.num).await;
        }
    }
    upgrade::finish(&client).await;
    if plan.spares > 0 {
        let tuning = Tuning {
            mode: Mode::On,
            replace_after: Some(REPLACE_AFTER),
            if_unset: true,
            ..Tuning::default()
        };
        if let Err(why) = autopilot::order(&client, Order::Tune(tuning), 6 * QUESTION).await {
            say(format_args!("note: the autopilot is not turned on: {why}"));
        }
    }
    if let Some(secure) = secure {
        let added = secure.add_admin(&client, 6 * QUESTION).await;
        added.map_err(|why| Failure::no(format!("cannot add the first user: {why}")))?;
    }
    Ok(())
}

/// The groups of the plan that never joined. One that left stays out: somebody removed it.
async fn new_groups(plan: &Plan, client: &Client) -> BTreeMap<GroupId, Group> {
    let known = until_answered(|| client.records(QUESTION)).await;
    let mut groups = BTreeMap::new();
    for spec in plan.groups() {
        if known.contains_key(&spec.group) {
            continue;
        }
        let uid = loop {
            match find(&spec, None, SLOW_START).await {
                Ok(found) => break found.uid,
                Err(failure) => say(format_args!("waiting: {}", failure.message)),
            }
        };
        let servers = spec.servers;
        groups.insert(spec.group, Group { servers, uid });
    }
    groups
}

/// Repeats a request to the controllers until it is answered.
async fn until_answered<T>(ask: impl AsyncFn() -> Result<T, ClientError>) -> T {
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(error) => say(format_args!("waiting for the controllers: {error}")),
        }
    }
}

/// Waits until a group has a leader and has entered configuration `num`.
async fn serves(group: GroupId, servers: &[String], num: u64) {
    let quiet_until = now() + SLOW_START;
    let mut said = false;
    loop {
        let status = leader_status(servers, QUESTION).await;
        if status.is_some_and(|s| s.replica.leader.is_some() && s.config >= num) {
            return;
        }
        if !said && now() > quiet_until {
            said = true;
            say(format_args!("waiting for group {group} to take its shards"));
        }
        tokio::time::sleep(POLL).await;
    }
}
