//! What a lane has received and not applied yet, in a directory. The source drops a replica that
//! reads slowly, and forgets its commands within seconds. To lose the spool loses nothing else.

use super::notice::Stop;
use super::state::{Position, Stage};
use super::tape::Tape;
use crate::table::size;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::{Arc, Mutex};
use world::codec::{decode_versioned, encode_versioned};
use world::disk::Disk;
use world::sync::lock;

/// The bytes that stay free on the disk.
const RESERVE_BYTES: u64 = 1 << 30;
/// One part in so many of the disk stays free instead, if that is less.
const RESERVE_DIVISOR: u64 = 20;

/// The file `head`. It is written when the copy is complete.
#[derive(Clone, Serialize, Deserialize)]
struct Head {
    copy: u64,
    /// All that the master's history has had, the newest last.
    ids: Vec<String>,
    /// The offset at which the copy was made.
    start: u64,
}

/// A copy of a master as an RDB file, and its commands since.
pub(super) struct History {
    head: Mutex<Head>,
    pub file: Tape,
    pub commands: Tape,
}

impl History {
    /// See [`Position::copy`].
    pub fn copy(&self) -> u64 {
        lock(&self.head).copy
    }

    pub fn id(&self) -> String {
        lock(&self.head).ids.last().cloned().unwrap_or_default()
    }

    pub fn start(&self) -> u64 {
        lock(&self.head).start
    }
}

pub(super) fn failed(error: io::Error) -> Stop {
    let why = format!("the spool: {error}");
    match error.kind() {
        io::ErrorKind::InvalidData => Stop::Anew(why),
        io::ErrorKind::NotFound => {
            Stop::Refused(format!("{why}. The same command goes on without it"))
        }
        _ => Stop::Refused(why),
    }
}

/// Deletes the files of a directory of the spool, the head first.
fn empty(disk: &Disk, dir: &str) -> io::Result<()> {
    disk.create_dir(dir)?;
    disk.sync_dir("")?;
    let mut files = disk.list(dir)?;
    files.sort_by_key(|name| name != "head");
    for name in files {
        disk.remove(&format!("{dir}/{name}"))?;
        if name == "head" {
            disk.sync_dir(dir)?;
        }
    }
    Ok(())
}

/// Deletes the files of all lanes.
pub(super) async fn clear(disk: &Disk) -> Result<(), Stop> {
    let own = disk.clone();
    let is_lane = |name: &&String| {
        name.strip_prefix("lane-")
            .is_some_and(|rest| rest.parse::<u32>().is_ok())
    };
    let clear = move || {
        own.list("")?
            .iter()
            .filter(is_lane)
            .try_for_each(|dir| empty(&own, dir))
    };
    disk.job(clear).await.map_err(failed)
}

pub(super) struct Spool {
    disk: Disk,
    dir: String,
    segment_bytes: u64,
}

impl Spool {
    pub fn new(disk: &Disk, lane: usize, segment_bytes: u64) -> Spool {
        Spool {
            disk: disk.clone(),
            dir: format!("lane-{lane}"),
            segment_bytes,
        }
    }

    async fn job<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Disk, &str) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (disk, dir) = (self.disk.clone(), self.dir.clone());
        self.disk.job(move || work(&disk, &dir)).await
    }

    fn history(&self, head: Head) -> Arc<History> {
        let tape = |kind: &str, start| {
            let prefix = (self.dir.clone(), format!("{:016x}-{kind}-", head.copy));
            Tape::new(self.disk.clone(), prefix, start, self.segment_bytes)
        };
        let (file, commands) = (tape("rdb", 0), tape("commands", head.start));
        Arc::new(History {
            head: head.into(),
            file,
            commands,
        })
    }

    /// A history that goes on from a position. `None`: that needs a new copy.
    pub async fn resume(&self, position: &Position) -> Result<Option<Arc<History>>, Stop> {
        if let Ok(Some(found)) = self.recover(position).await {
            return Ok(Some(found));
        }
        let Stage::Commands(offset) = position.stage else {
            return Ok(None);
        };
        let history = self.begin(position.copy, &position.id, offset).await?;
        self.store(&history).await.map(|()| Some(history))
    }

    async fn recover(&self, position: &Position) -> io::Result<Option<Arc<History>>> {
        let read = |disk: &Disk, dir: &str| {
            Ok((disk.read(&format!("{dir}/head"), 1 << 20)?, disk.list(dir)?))
        };
        let (head, files) = self.job(read).await?;
        // Another copier may have gone on with another master, whose commands are not these.
        let fits = |head: &Head| head.copy == position.copy && head.ids.contains(&position.id);
        let Some(history) = decode_versioned(&head)
            .filter(fits)
            .map(|head| self.history(head))
        else {
            return Ok(None);
        };
        history.file.recover(&files).await?;
        history.commands.recover(&files).await?;
        let (file, commands) = (history.file.range(), history.commands.range());
        let has_all = match position.stage {
            Stage::Copy(_) => file.contains(&0) && commands.start == history.start(),
            Stage::Commands(offset) => (commands.start..=commands.end).contains(&offset),
        };
        Ok(has_all.then_some(history))
    }

    /// Replaces all that it has by an empty history, which counts once it is stored.
    pub async fn begin(&self, copy: u64, id: &str, start: u64) -> Result<Arc<History>, Stop> {
        self.job(empty).await.map_err(failed)?;
        Ok(self.history(Head {
            copy,
            ids: vec![id.into()],
            start,
        }))
    }

    pub async fn store(&self, history: &History) -> Result<(), Stop> {
        history.file.sync().await.map_err(failed)?;
        let head = encode_versioned(&*lock(&history.head));
        let write = move |disk: &Disk, dir: &str| disk.write_atomic(&format!("{dir}/head"), &head);
        self.job(write).await.map_err(failed)
    }

    /// Takes in that a new master continues a history under this id.
    pub async fn rename(&self, history: &History, id: &str) -> Result<(), Stop> {
        lock(&history.head).ids.push(id.into());
        self.store(history).await
    }

    pub async fn append(&self, tape: &Tape, bytes: Bytes) -> Result<(), Stop> {
        if bytes.is_empty() || !tape.append(bytes).await.map_err(failed)? {
            return Ok(());
        }
        let usage = self.job(|disk, _| disk.usage()).await.map_err(failed)?;
        match usage
            .size
            .is_some_and(|all| usage.free < RESERVE_BYTES.min(all / RESERVE_DIVISOR))
        {
            false => Ok(()),
            true => Err(Stop::Refused(format!(
                "the spool is full: the disk of {} has only {} left. Make room, or name another with --spool",
                self.disk.path("").display(),
                size(usage.free)
            ))),
        }
    }
}
