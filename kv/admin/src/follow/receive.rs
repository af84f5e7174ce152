//! Is a replica of a lane's master, and writes what that sends into the spool.

use super::lag::Phase;
use super::link::{Info, Link, command};
use super::notice::{Notice, Stop, Tell, wait_after};
use super::source::{Finder, Slots, Source};
use super::spool::{History, Spool};
use kv_redis::Reply;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use world::clock::now;
use world::sync::lock;

/// The time between two signs of life.
const BEAT: Duration = Duration::from_millis(500);
/// A master that is silent for this long is given up. It usually sends something every 10 s.
const SILENCE: Duration = Duration::from_secs(60);
/// Bytes of the mark that ends a copy of unknown length.
const MARK: usize = 40;

/// What the parts of a lane know together.
#[derive(Default)]
pub(super) struct Shared {
    /// The master that was last found.
    pub master: String,
    /// `None`: the lane is connected, and has a whole copy.
    pub waits: Option<Phase>,
}

pub(super) struct Receiver<'a> {
    pub source: &'a Source,
    /// The name of that command at the source.
    pub psync: &'a str,
    /// Those of all lanes, and the number of this one.
    pub slots: (&'a [Slots], usize),
    pub spool: &'a Spool,
    /// What there is to apply.
    pub history: &'a watch::Sender<Option<Arc<History>>>,
    pub shared: &'a Mutex<Shared>,
    pub tell: Tell<'a>,
}

impl Receiver<'_> {
    pub async fn run(&self) -> Result<Infallible, Stop> {
        let mut finder = Finder::new(self.source);
        loop {
            lock(self.shared).waits = Some(Phase::Connecting);
            match self.replicate(&mut finder).await {
                Err(stop) if stop.may_pass() => wait_after(self.tell, &stop).await,
                Err(stop) => return Err(stop),
            }
        }
    }

    async fn replicate(&self, finder: &mut Finder<'_>) -> Result<Infallible, Stop> {
        let master = finder
            .masters_of(self.slots.0)
            .await?
            .swap_remove(self.slots.1)
            .address;
        self.warn(&finder.replication(&master).await?);
        lock(self.shared).master.clone_from(&master);
        let mut link = self.source.link(&master, self.source.timeout).await?;
        let history = self.greet(&mut link).await?;
        lock(self.shared).waits = None;
        let (mut beaten, mut heard) = (None, now());
        loop {
            if beaten.is_none_or(|then| now() >= then + BEAT) {
                // With its true offset, it would count for the application's WAIT.
                link.send(&[command("REPLCONF ACK 0", [])]).await?;
                beaten = Some(now());
            }
            self.spool
                .append(&history.commands, link.buffer.split().freeze())
                .await?;
            if self.fill(&mut link).await? {
                heard = now();
            } else if heard.elapsed() > SILENCE {
                return Err(link.trouble(format_args!("it is silent for {SILENCE:?}")));
            }
        }
    }

    /// Reads for a short time, unless there is another master.
    async fn fill(&self, link: &mut Link) -> Result<bool, Stop> {
        if lock(self.shared).master != link.address {
            return Err(link.trouble("it is not the master any more"));
        }
        link.fill_within(BEAT).await
    }

    fn warn(&self, replication: &Info) {
        if !replication.get("min_slaves_good_slaves").is_empty() {
            let warning = "the source counts the copier for min-replicas-to-write, although it cannot take over";
            (self.tell)(Notice::Warning(warning.into()));
        }
    }

    /// Offers the master the end of the spool, and takes a copy if it does not go on from there.
    async fn greet(&self, link: &mut Link) -> Result<Arc<History>, Stop> {
        // Without a version, Valkey hangs up at the deadline of a field. Redis refuses that one.
        let offers = ["REPLCONF capa eof capa psync2", "REPLCONF version 9.1.0"];
        let replies = link
            .exchange(&offers.map(|words| command(words, [])))
            .await?;
        // It would send its copy all the same, and hang up at each sign of life.
        if let Reply::Error(error) = &replies[0] {
            return Err(forbidden(link.judge(error)));
        }
        let known = self.history.borrow().clone();
        let from = known
            .as_ref()
            .map(|known| [known.id(), (known.commands.range().end + 1).to_string()]);
        let from = from.unwrap_or(["?".into(), "-1".into()]);
        link.send(&[command(self.psync, from.map(Into::into))])
            .await?;
        link.patience = SILENCE;
        let line = link.line().await?;
        match (&Vec::from_iter(line.split(' '))[..], known) {
            (["+CONTINUE", id @ ..], Some(history)) => {
                if let Some(id) = id.first().filter(|id| **id != history.id()) {
                    self.spool.rename(&history, id).await?;
                }
                (self.tell)(Notice::Note(format!(
                    "{} goes on where the copier has left off",
                    link.address
                )));
                Ok(history)
            }
            (["+FULLRESYNC", id, offset], known) => {
                if known.is_some() {
                    let why = "its backlog is too short (repl-backlog-size), or it lacks writes of the last master";
                    (self.tell)(Notice::Warning(format!(
                        "{} sends a new copy: {why}",
                        link.address
                    )));
                }
                let offset = offset.parse().map_err(|_| link.garbled())?;
                self.history.send_replace(None);
                let history = self
                    .spool
                    .begin(world::random::random_u64(), id, offset)
                    .await?;
                self.take_copy(link, &history).await?;
                self.spool.store(&history).await?;
                self.history.send_replace(Some(history.clone()));
                Ok(history)
            }
            _ => Err(match line.strip_prefix('-') {
                Some(error) => forbidden(link.judge(error)),
                None => link.garbled(),
            }),
        }
    }

    /// It comes behind its length, or between two marks. Commands then wait for a sign of life.
    async fn take_copy(&self, link: &mut Link, history: &History) -> Result<(), Stop> {
        lock(self.shared).waits = Some(Phase::Receiving(0));
        let line = link.line().await?;
        let mark = line.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK);
        let len = line
            .strip_prefix('$')
            .and_then(|len| len.parse::<u64>().ok());
        loop {
            let (had, buffer) = (history.file.range().end, &mut link.buffer);
            let (count, is_all) = match (mark, len) {
                (Some(mark), _) => (
                    buffer.len().saturating_sub(MARK),
                    buffer.ends_with(mark.as_bytes()),
                ),
                (_, Some(len)) => (
                    buffer.len().min((len - had) as usize),
                    had + buffer.len() as u64 >= len,
                ),
                _ => return Err(link.trouble("it has not begun its copy")),
            };
            self.spool
                .append(&history.file, buffer.split_to(count).freeze())
                .await?;
            lock(self.shared).waits = Some(Phase::Receiving(had + count as u64));
            if is_all {
                link.buffer.truncate(mark.map_or(usize::MAX, |_| 0));
                return Ok(());
            }
            link.fill().await?;
        }
    }
}

/// Adds advice to the refusal of a command that a replica needs.
fn forbidden(stop: Stop) -> Stop {
    match stop {
        Stop::Refused(why) => Stop::Refused(format!(
            "{why}. To follow needs PSYNC and REPLCONF. If a service has renamed one, use --rename-command. \
             If it forbids them, stop the writers and use `kvctl import`"
        )),
        other => other,
    }
}
