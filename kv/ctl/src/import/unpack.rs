//! The bytes of a file, without its compression.

use super::meter::Meter;
use super::queue::Stop;
use kv_redis::dump::file::HEADER;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

/// The first bytes of some input, and all of it.
pub(super) type Opened = (Vec<u8>, Box<dyn Read + Send>);

fn peeked(mut source: impl Read + Send + 'static) -> io::Result<Opened> {
    let mut first = Vec::new();
    source
        .by_ref()
        .take(HEADER as u64)
        .read_to_end(&mut first)?;
    Ok((first.clone(), Box::new(Cursor::new(first).chain(source))))
}

pub(super) fn unpacked(source: impl Read + Send + 'static) -> io::Result<Opened> {
    let (first, all) = peeked(source)?;
    match first[..] {
        [0x1f, 0x8b, ..] => peeked(flate2::read::MultiGzDecoder::new(all)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => peeked(zstd::Decoder::new(all)?),
        _ => Ok((first, all)),
    }
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Stop {
    Stop::no(format!("cannot read {}: {error}", path.display()))
}

/// A file without its compression.
pub(super) fn open(path: &Path, meter: &Meter) -> Result<Opened, Stop> {
    File::open(path)
        .and_then(|file| unpacked(meter.counting(file)))
        .map_err(|error| unreadable(path, &error))
}
