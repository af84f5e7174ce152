//! The real disk: files and names, errors, the lock, jobs.

use std::io::ErrorKind;
use std::path::PathBuf;
use world::disk::{Disk, Open};
use world::testing::block_on_test;

/// A temporary directory, removed when dropped.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new(name: &str) -> Scratch {
        let dir = std::env::temp_dir().join(format!("holdfast-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        Scratch(dir)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn files_can_be_written_renamed_listed_and_removed() {
    let scratch = Scratch::new("files");
    let disk = Disk::real(scratch.0.join("deep/er")).unwrap();
    disk.create_dir("log/old").unwrap();
    disk.create_dir("log").unwrap();
    let file = disk.open("log/a", Open::CreateNew).unwrap();
    assert!(file.is_empty().unwrap());
    file.write_all_at(b"hello", 3).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir("log").unwrap();
    assert_eq!(disk.read("log/a", 8).unwrap(), b"\0\0\0hello");
    assert_eq!(
        disk.read("log/a", 7).unwrap_err().kind(),
        ErrorKind::InvalidData
    );
    file.set_len(4).unwrap();
    assert_eq!(file.len().unwrap(), 4);
    disk.rename("log/a", "log/b").unwrap();
    disk.write_atomic("CURRENT", b"1").unwrap();
    disk.write_atomic("CURRENT", b"22").unwrap();
    assert_eq!(disk.list("").unwrap(), ["CURRENT", "log"]);
    assert_eq!(disk.list("log").unwrap(), ["b", "old"]);
    assert_eq!(disk.read("CURRENT", 10).unwrap(), b"22");
    disk.remove("log/b").unwrap();
    assert!(!disk.exists("log/b").unwrap() && disk.exists("log/old").unwrap());
}

#[test]
fn errors_name_the_operation_and_the_path_and_keep_their_kind() {
    let scratch = Scratch::new("errors");
    let disk = Disk::real(&scratch.0).unwrap();
    let path = disk.path("absent").display().to_string();
    let named = |error: std::io::Error, kind, operation: &str| {
        assert_eq!(error.kind(), kind);
        let text = error.to_string();
        assert!(text.contains(&path) && text.contains(operation), "{text}");
    };
    named(
        disk.open("absent", Open::Read).unwrap_err(),
        ErrorKind::NotFound,
        "open",
    );
    named(
        disk.list("absent").unwrap_err(),
        ErrorKind::NotFound,
        "list",
    );
    named(
        disk.remove("absent").unwrap_err(),
        ErrorKind::NotFound,
        "remove",
    );
    named(
        disk.rename("absent", "x").unwrap_err(),
        ErrorKind::NotFound,
        "rename",
    );
    named(
        disk.sync_dir("absent").unwrap_err(),
        ErrorKind::NotFound,
        "sync",
    );
    let file = disk.open("absent", Open::CreateNew).unwrap();
    named(
        disk.open("absent", Open::CreateNew).unwrap_err(),
        ErrorKind::AlreadyExists,
        "open",
    );
    named(
        file.read_exact_at(&mut [0; 4], 0).unwrap_err(),
        ErrorKind::UnexpectedEof,
        "read",
    );
    assert_eq!(
        disk.open("../x", Open::Create).unwrap_err().kind(),
        ErrorKind::InvalidInput
    );
}

#[test]
fn the_lock_is_exclusive_until_its_guard_is_dropped() {
    let scratch = Scratch::new("lock");
    let disk = Disk::real(&scratch.0).unwrap();
    let held = disk.lock().unwrap();
    let error = Disk::real(&scratch.0).unwrap().lock().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    drop(held);
    disk.lock().unwrap();
}

#[test]
fn a_job_returns_the_result_of_its_work() {
    let scratch = Scratch::new("jobs");
    let disk = Disk::real(&scratch.0).unwrap();
    block_on_test(async move {
        let worker = disk.clone();
        assert!(disk.job(move || worker.exists("")).await.unwrap());
    });
}

#[test]
fn a_cached_read_has_the_bytes_or_would_block() {
    let scratch = Scratch::new("cached");
    let disk = Disk::real(&scratch.0).unwrap();
    disk.write_atomic("a", &[7; 100_000]).unwrap();
    let (file, mut buf) = (disk.open("a", Open::Read).unwrap(), [0; 5000]);
    // Whether the system drops the pages, and can tell, depends on the file system.
    file.forget();
    if let Err(error) = file.read_cached_at(&mut buf, 50_000) {
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
        file.read_exact_at(&mut [0; 5000], 50_000).unwrap();
        file.read_cached_at(&mut buf, 50_000).unwrap();
    }
    assert_eq!(buf, [7; 5000]);
    let beyond = file.read_cached_at(&mut buf, 100_000).unwrap_err();
    assert_eq!(beyond.kind(), ErrorKind::UnexpectedEof);

    let usage = disk.usage().unwrap();
    assert!(usage.size > Some(usage.free), "{usage:?}");
}
