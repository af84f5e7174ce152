//! The directory of an append-only file, from Redis 7 on. Its manifest names a base, and the files
//! with the commands since then.

use super::super::queue::Stop;
use super::super::unpack::unreadable;
use bytes::Bytes;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

fn is_manifest(path: &Path) -> bool {
    let is_unfinished = path
        .file_name()
        .is_some_and(|name| name.as_bytes().starts_with(b"temp-"));
    path.extension().is_some_and(|end| end == "manifest") && !is_unfinished
}

/// The files to read, in their order, if a path is such a directory or its manifest.
pub(in crate::import) fn files(path: &Path) -> Result<Option<Vec<PathBuf>>, Stop> {
    let manifest = match path.is_dir() {
        true => only_manifest(path)?,
        false if is_manifest(path) => path.to_owned(),
        false => return Ok(None),
    };
    let text = fs::read(&manifest).map_err(|error| unreadable(&manifest, &error))?;
    let names = names(&text).map_err(|why| Stop::no(format!("{}: {why}", manifest.display())))?;
    Ok(Some(
        names
            .iter()
            .map(|name| manifest.with_file_name(OsStr::from_bytes(name)))
            .collect(),
    ))
}

fn only_manifest(directory: &Path) -> Result<PathBuf, Stop> {
    let all = fs::read_dir(directory).map_err(|error| unreadable(directory, &error))?;
    let mut all = Vec::from_iter(
        all.flatten()
            .map(|entry| entry.path())
            .filter(|path| is_manifest(path)),
    );
    match (all.pop(), all.len()) {
        (Some(only), 0) => Ok(only),
        (Some(_), _) => Err(Stop::no(format!(
            "{} has several manifests: name one",
            directory.display()
        ))),
        (None, _) => Err(Stop::no(format!(
            "{} has no *.manifest: expected a file, or the appendonlydir of Redis",
            directory.display()
        ))),
    }
}

/// Each line is like `file appendonly.aof.1.base.rdb seq 1 type b`.
fn names(manifest: &[u8]) -> Result<Vec<Bytes>, String> {
    let (manifest, mut names) = (world::text::or_bytes(manifest), Vec::new());
    for (line, number) in manifest.split(|byte| *byte == b'\n').zip(1..) {
        if matches!(line.trim_ascii(), [] | [b'#', ..]) {
            continue;
        }
        let words = kv_redis::request::words(line.trim_ascii()).unwrap_or_default();
        let value = |name: &str| {
            let (pairs, _) = words.as_chunks();
            pairs
                .iter()
                .find(|[field, _]| field == name)
                .map(|[_, value]| value)
        };
        match (
            value("file").filter(|name| !name.contains(&b'/')),
            value("type").map(|kind| &kind[..]),
        ) {
            (Some(name), Some(b"b")) => names.insert(0, name.clone()),
            (Some(name), Some(b"i")) => names.push(name.clone()),
            // It waits for its deletion.
            (Some(_), Some(b"h")) => {}
            _ => {
                return Err(format!(
                    "line {number}: expected the name of a file in its directory, and a type"
                ));
            }
        }
    }
    match names.is_empty() {
        true => Err("it names no file".into()),
        false => Ok(names),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_comes_first_and_no_name_leaves_the_directory() {
        let text = b"file old seq 1 type h\nfile \"a 2\" seq 2 type i startoffset 5\r\nfile a1 seq 2 type b\n";
        assert_eq!(names(text), Ok(vec!["a1".into(), "a 2".into()]));
        assert!(names(b"\nfile ../a seq 1 type b").is_err_and(|why| why.starts_with("line 2")));
        assert!(names(b"").is_err());
    }

    #[test]
    fn a_manifest_is_read_however_it_was_saved() {
        let marked = "\u{feff}file ä seq 1 type b\r\n";
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [Vec::from(marked), utf16] {
            assert_eq!(names(&file), Ok(vec!["ä".into()]));
        }
        let no_text = Bytes::from_static(b"\xe4");
        assert_eq!(names(b"file \xe4 seq 1 type b"), Ok(vec![no_text]));
    }
}
