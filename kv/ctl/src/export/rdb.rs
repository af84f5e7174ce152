//! `export --format rdb`: a backup, converted. A scan would be of no single moment, and Redis
//! refuses a file that has a key twice.

use super::disputed::Disputed;
use super::target::Target;
use super::{Readable, judge_gaps};
use crate::args::{Export, Loader};
use crate::backup::{Screen, existing_directory};
use crate::data::{bytes, shown_bytes};
use crate::import::counted;
use crate::temporary::Directory;
use crate::{Failure, Io, exit};
use bytes::Bytes;
use kv_admin::backup::manifest::Manifest;
use kv_admin::backup::part::PartFile;
use kv_admin::backup::{self, BackupOptions, Progress};
use kv_client::Client;
use kv_machine::record::{Record, Value};
use kv_machine::value::PIECE_BYTES;
use kv_redis::collection::Content;
use kv_redis::dump::file::{self, Dialect};
use kv_redis::memory::Memory;
use kv_redis::{KeyspaceMut, MAX_STRING, Patch, Read, Reply, database, dump};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;
use world::disk::Disk;

/// `path`: `None` for standard output.
pub(super) async fn export(
    client: &Client,
    deadline: Duration,
    args: &Export,
    path: Option<&Path>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    if path.is_none() && io::stdout().is_terminal() {
        return Err(crate::data::usage(
            "an RDB file is binary: expected FILE, or a pipe",
        ));
    }
    let signal = startup::interruption().map_err(Failure::no)?;
    let work = async {
        let mut target = path.map(Target::create).transpose().map_err(unwritable)?;
        let out: &mut (dyn Write + Send) = match &mut target {
            Some(target) => target.file(),
            None => io.out,
        };
        let notes = &mut Io {
            out: &mut io::sink(),
            err: io.err,
        };
        let totals = convert(client, deadline, args, path, out, &Screen::new(notes)).await?;
        target
            .map_or(Ok(()), Target::finish)
            .map(|()| totals)
            .map_err(unwritable)
    };
    let result = tokio::select! {
        biased;
        () = signal => Err(Failure::no("interrupted")),
        result = work => result,
    };
    let totals = result.map_err(|Failure { message, code }| {
        let consequence = path.map_or("the output is not complete".into(), |path| {
            format!("no export was written to {}", path.display())
        });
        Failure {
            message: format!("{message}; {consequence}"),
            code,
        }
    })?;
    if let Some(first) = &totals.first_changed {
        io.note(format_args!(
            "warning: the fields of {} have lost their TTLs, such as those of {first}",
            counted(totals.changed, "key")
        ));
    }
    totals
        .disputed
        .warn(args.loader.unwrap_or(Loader::Redis7), io);
    match (path, args.json.json) {
        (None, _) => {}
        (Some(_), true) => io.done(json!({
            "keys": totals.keys,
            "limited_by_rights": false,
            "libraries": totals.libraries,
            "lost_field_ttls": totals.changed,
            "time_ms": totals.time_ms,
        })),
        (Some(path), false) => {
            io.done(format_args!(
                "exported {} to {}",
                counted(totals.keys, "key"),
                path.display()
            ));
            io.note("Start Redis on it with `appendonly no`, and turn that on afterwards. Otherwise it starts empty.");
        }
    }
    judge_gaps(args, Readable::All, &totals.indexes, io)
}

fn unwritable(error: io::Error) -> Failure {
    Failure {
        message: error.to_string(),
        code: exit::OUTPUT,
    }
}

async fn convert(
    client: &Client,
    deadline: Duration,
    args: &Export,
    path: Option<&Path>,
    out: &mut (dyn Write + Send),
    screen: &Screen<'_, '_>,
) -> Result<Totals, Failure> {
    let (report, directory) = (&|step| screen.show(step), &mut None);
    let (disk, manifest) = match &args.backup {
        Some(given) => {
            let disk = existing_directory(given)?;
            let manifest = backup::verify(&disk, report).await?;
            (disk, manifest)
        }
        None => {
            let is_file = |path: &&Path| path.metadata().map_or(true, |found| found.is_file());
            let parent = path
                .filter(is_file)
                .and_then(Path::parent)
                .map_or_else(std::env::temp_dir, |parent| parent.join("."));
            let own = directory.insert(Directory::new(&parent).map_err(unwritable)?);
            let disk = existing_directory(&own.0)?;
            let options = BackupOptions {
                deadline,
                max_hold: args.max_hold,
                rate: None,
            };
            let taken = backup::take_aside(client.ctrlers(), &disk, options, report).await?;
            (disk, taken.manifest)
        }
    };
    let mut writer = Writer::new(args, manifest.time_ms);
    writer.copy(&disk, &manifest, out, screen).await?;
    writer.finish(out)
}

#[derive(Default)]
struct Totals {
    time_ms: u64,
    keys: u64,
    libraries: u64,
    /// The names of those for searches, which no file has.
    indexes: Vec<Bytes>,
    /// The keys whose fields have lost their deadlines, and the first of them.
    changed: u64,
    first_changed: Option<String>,
    disputed: Disputed,
}

/// Makes the entries of a file from the records of a backup. Memory holds one key at a time.
struct Writer<'a> {
    args: &'a Export,
    dialect: Dialect,
    /// What is not written yet, and the checksum of all before it.
    pending: Vec<u8>,
    sum: u64,
    selected: Option<u8>,
    /// The key whose pages are coming, and those so far.
    pages: (Bytes, BTreeMap<u64, Option<Bytes>>),
    totals: Totals,
}

impl<'a> Writer<'a> {
    fn new(args: &'a Export, time_ms: u64) -> Writer<'a> {
        let dialect = match args.loader.unwrap_or(Loader::Redis7) {
            Loader::Redis7 => Dialect::Redis(10),
            Loader::Redis8 => Dialect::Redis(12),
            Loader::Valkey => Dialect::Valkey,
        };
        Writer {
            args,
            dialect,
            pending: dialect.header(),
            sum: 0,
            selected: None,
            pages: Default::default(),
            totals: Totals {
                time_ms,
                ..Totals::default()
            },
        }
    }

    async fn copy(
        &mut self,
        disk: &Disk,
        manifest: &Manifest,
        out: &mut (dyn Write + Send),
        screen: &Screen<'_, '_>,
    ) -> Result<(), Failure> {
        screen.show(Progress::Stage("writing", manifest.totals().bytes));
        for part in &manifest.parts {
            let mut file = PartFile::open(disk, manifest.id, part)?;
            while let Some(records) = file.next_block()? {
                screen.show(Progress::Bytes(
                    records.iter().map(Record::bytes).sum::<usize>() as u64,
                ));
                records
                    .into_iter()
                    .try_for_each(|record| self.add(record))?;
                self.sum = dump::add_to_checksum(self.sum, &self.pending);
                out.write_all(&std::mem::take(&mut self.pending))
                    .map_err(unwritable)?;
                // For Ctrl-C.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        Record {
            key, expiry, value, ..
        }: Record,
    ) -> Result<(), Failure> {
        let ((number, name), prefix) = (database::split(&key), bytes(&self.args.prefix));
        let is_wanted = match number {
            ..database::COUNT => name.starts_with(prefix),
            _ => {
                number == database::CODE
                    && [database::LIBRARIES[1], database::INDEXES]
                        .map(str::as_bytes)
                        .contains(&name)
                    && prefix.is_empty()
            }
        };
        if !is_wanted {
            return Ok(());
        }
        let damaged = || {
            Failure::no(format!(
                "the backup's key {} cannot be read",
                shown_bytes(name)
            ))
        };
        let Some(payload) = self.payload(&key, value).ok_or_else(damaged)? else {
            return Ok(());
        };
        if number == database::CODE {
            let Ok(Content::Hash(fields)) = dump::read_collection(&payload, usize::MAX) else {
                return Err(damaged());
            };
            match name == database::INDEXES.as_bytes() {
                true => self.totals.indexes = fields.into_iter().map(|(name, _)| name).collect(),
                false => self.add_libraries(&fields),
            }
            return Ok(());
        }
        if self.selected.replace(number) != Some(number) {
            file::put_select(&mut self.pending, number);
        }
        let deadline = expiry.map(|expiry| expiry.unix_ms);
        if !file::put_key(&mut self.pending, self.dialect, name, deadline, &payload)
            .map_err(|_| damaged())?
        {
            if !self.args.drop_field_ttls {
                return Err(Failure::no(format!(
                    "fields of the hash {} have TTLs, which Redis before 7.4 cannot hold: use --for redis-8, --for valkey or --drop-field-ttls",
                    shown_bytes(name)
                )));
            }
            self.totals.changed += 1;
            self.totals
                .first_changed
                .get_or_insert_with(|| shown_bytes(name));
        }
        self.totals.disputed.see(name, &payload);
        self.totals.keys += 1;
        Ok(())
    }

    /// That of a key whose last record this is, unless nothing is left of it. `None`: it is
    /// damaged.
    fn payload(&mut self, key: &Bytes, value: Value) -> Option<Option<Bytes>> {
        if self.pages.0 != key {
            self.pages = (key.clone(), BTreeMap::new());
        }
        let pages = &mut self.pages.1;
        Some(match value {
            Value::Page(number, page) => {
                pages.insert(number, Some(page));
                None
            }
            Value::String(value) => Some(dump::write(&value)),
            Value::Long(head) => {
                let mut whole =
                    vec![0; world::codec::decode::<usize>(&head).filter(|len| *len <= MAX_STRING)?];
                for (number, piece) in std::mem::take(pages) {
                    let (start, piece) = ((number as usize).checked_mul(PIECE_BYTES)?, piece?);
                    whole
                        .get_mut(start..)?
                        .get_mut(..piece.len())?
                        .copy_from_slice(&piece);
                }
                Some(dump::write(&whole))
            }
            Value::Head(kind, head) => {
                let (mut memory, pages) = (Memory::default(), std::mem::take(pages));
                (memory.unix_ms, memory.is_boundless) = (self.totals.time_ms, true);
                if kv_redis::collection::Lifetimes::of(kind, &head)
                    .is_some_and(|of| of.end <= memory.unix_ms)
                {
                    return Some(None);
                }
                let Ok(()) = memory.patch(
                    key,
                    Patch {
                        kind,
                        fresh: true,
                        grows: true,
                        head,
                        pages,
                    },
                );
                match Read::Dump(key.clone()).execute(&mut memory) {
                    Ok(Reply::Bulk(payload)) => Some(payload),
                    _ => return None,
                }
            }
        })
    }

    fn add_libraries(&mut self, fields: &[(Bytes, Bytes)]) {
        for (_, source) in fields
            .iter()
            .filter(|(field, _)| kv_script::stored::is_library(field))
        {
            file::put_library(&mut self.pending, source);
            self.totals.libraries += 1;
        }
    }

    fn finish(mut self, out: &mut (dyn Write + Send)) -> Result<Totals, Failure> {
        let sum = dump::add_to_checksum(self.sum, &self.pending);
        file::put_end(&mut self.pending, sum);
        out.write_all(&self.pending)
            .and_then(|()| out.flush())
            .map_err(unwritable)?;
        Ok(self.totals)
    }
}
