//! Opens what `import` is given, and finds out what it is.

use super::meter::Meter;
use super::queue::{Item, Left, Sink, Stop};
use super::unpack::{Opened, open, unpacked, unreadable};
use super::{aof, file, rdb};
use crate::args::Import;
use crate::data::usage;
use crate::{Failure, exit};
use kv_redis::dump::file::Dialect;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

pub(super) struct Source {
    /// `None`: standard input.
    path: Option<PathBuf>,
    from_line: Option<u64>,
    is_aof: bool,
    skips_bad: bool,
    meter: Meter,
}

impl Source {
    pub fn new(args: &Import, meter: Meter) -> Result<Source, Failure> {
        match &args.file {
            None if io::stdin().is_terminal() => Err(usage(
                "expected FILE, --redis URL, or keys on standard input",
            )),
            // It may have a password, and is not repeated.
            Some(path) if path.to_string_lossy().contains("://") => Err(usage(
                "expected a file; the URL of a server goes after --redis",
            )),
            path => Ok(Source {
                path: path.clone().filter(|path| path != "-"),
                from_line: args.from_line,
                is_aof: args.aof,
                skips_bad: args.skip_bad,
                meter,
            }),
        }
    }

    pub fn read(self, send: Sink<'_>) -> Result<(), Stop> {
        let Some(path) = &self.path else {
            let opened = unpacked(io::stdin());
            return self.read_from(
                opened.map_err(|error| unreadable("the input".as_ref(), &error))?,
                send,
            );
        };
        if let Some(files) = aof::manifest::files(path)? {
            self.check_no_lines()?;
            return aof::read_files(&files, self.skips_bad, &self.meter, send);
        }
        self.begin("importing");
        self.read_from(open(path, &self.meter)?, send)
    }

    fn name(&self) -> String {
        let name = self.path.as_deref().and_then(Path::file_name);
        name.unwrap_or_default()
            .to_string_lossy()
            .to_ascii_lowercase()
    }

    /// Shows a bar, and returns the path, if the input can be read again.
    fn begin(&self, stage: &'static str) -> Option<&Path> {
        let path = self.path.as_deref()?;
        let found = path.metadata().ok().filter(|found| found.is_file())?;
        self.meter.begin(stage, found.len());
        Some(path)
    }

    fn check_no_lines(&self) -> Result<(), Stop> {
        let refusal =
            Stop::no("--from-line is for text: import a file of Redis whole, as often as you like");
        self.from_line.map_or(Ok(()), |_| {
            Err(Stop {
                code: exit::USAGE,
                ..refusal
            })
        })
    }

    /// Refuses a file that is named as one part of an append-only file.
    fn check_whole(&self, send: Sink<'_>) -> Result<(), Stop> {
        match [".base.", ".incr."]
            .iter()
            .any(|part| self.name().contains(part))
        {
            true => aof::leave_other_parts(self.skips_bad, send),
            false => Ok(()),
        }
    }

    fn read_from(&self, opened: Opened, send: Sink<'_>) -> Result<(), Stop> {
        let (first, bytes) = opened;
        let is_named =
            first.starts_with(b"*") && self.name().contains(".aof") && self.from_line.is_none();
        if Dialect::of(&first).is_some() {
            self.check_no_lines()?;
            let reader = rdb::Reader::open(bytes)?;
            self.check_whole(send)?;
            match reader.is_base || self.is_aof {
                true => {
                    self.begin("replaying");
                    aof::read(aof::Start::Base(reader), self.skips_bad, &self.meter, send)
                }
                false => self.read_snapshot(reader, send),
            }
        } else if self.is_aof || is_named || first.starts_with(b"#TS:") {
            self.check_whole(send)?;
            self.begin("replaying");
            aof::read(
                aof::Start::Commands(bytes),
                self.skips_bad,
                &self.meter,
                send,
            )
        } else if first.is_empty() && self.name().contains(".rdb") {
            Err(Stop::no("byte 0: the file is empty"))
        } else {
            let (from_line, skips_bad) = (self.from_line.unwrap_or(1), self.skips_bad);
            file::Source {
                bytes,
                from_line,
                skips_bad,
            }
            .read_into(send)
        }
    }

    /// Its checksum is at its end. So a file is read twice, and a damaged one changes nothing.
    fn read_snapshot(
        &self,
        mut reader: rdb::Reader<Box<dyn Read + Send>>,
        send: Sink<'_>,
    ) -> Result<(), Stop> {
        if let Some(path) = self.begin("checking") {
            reader.read(&mut drop)?;
            self.begin("importing");
            reader = rdb::Reader::open(open(path, &self.meter)?.1)?;
        }
        let (mut rest, offset) = reader.read(send)?;
        if rest.read(&mut [0]).is_ok_and(|read| read > 0) {
            let why = format!(
                "what follows the RDB file, from byte {offset} on, is left out; --aof replays it"
            );
            send(Item::Left(Left::Other(why)));
        }
        Ok(())
    }
}

/// What some input has, as if it came through a pipe.
#[cfg(any(test, fuzzing))]
pub(super) fn items(input: &[u8], skips_bad: bool) -> (Vec<Item>, Result<(), Stop>) {
    let (meter, mut items) = (Meter::new(), Vec::new());
    meter.clear();
    let source = Source {
        path: None,
        from_line: None,
        is_aof: false,
        skips_bad,
        meter,
    };
    let opened =
        unpacked(io::Cursor::new(input.to_vec())).map_err(|error| Stop::no(error.to_string()));
    let result = opened.and_then(|opened| source.read_from(opened, &mut |item| items.push(item)));
    (items, result)
}

/// The operations of a file, without its bad lines. For `sim-tests/fuzz`.
#[cfg(fuzzing)]
pub fn imported(file: &[u8]) -> Vec<kv_client::Op> {
    let op = |item| match item {
        Item::Record(record) => Some(record.op()),
        _ => None,
    };
    items(file, true).0.into_iter().filter_map(op).collect()
}

#[cfg(test)]
mod tests;
