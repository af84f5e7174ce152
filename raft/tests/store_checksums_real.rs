//! redb on a checksummed file on a real disk.

use raft::store::checksums::ChecksummedFile;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use std::path::PathBuf;
use world::disk::{Disk, Open};

/// A temporary directory, removed when the value is dropped.
struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Scratch {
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
fn redb_on_a_real_checksummed_file_detects_damage() {
    let scratch = Scratch::new("redb");
    let disk = Disk::real(&scratch.0).unwrap();
    let table: TableDefinition<u64, u64> = TableDefinition::new("t");
    for round in 0..3 {
        let db = Database::builder()
            .create_with_backend(ChecksummedFile::open(&disk, "state.redb").unwrap())
            .unwrap();
        let mut tx = db.begin_write().unwrap();
        tx.set_quick_repair(true);
        {
            let mut rows = tx.open_table(table).unwrap();
            for key in 0..5000 {
                rows.insert(key, key + round).unwrap();
            }
        }
        tx.commit().unwrap();
    }
    let file = disk.open("state.redb", Open::Write).unwrap();
    let len = file.len().unwrap();
    let count = |_| {
        let paged = ChecksummedFile::open(&disk, "state.redb")?;
        let damage = paged.damage();
        let count = Database::builder()
            .create_with_backend(paged)
            .map_err(redb::Error::from)
            .and_then(|db| {
                Ok(db
                    .begin_read()?
                    .open_table(table)?
                    .range(0..5000)?
                    .filter(|r| matches!(r, Ok((k, v)) if k.value() + 2 == v.value()))
                    .count())
            });
        std::io::Result::Ok((count.ok(), damage.get()))
    };
    assert_eq!(count(()).unwrap(), (Some(5000), None));

    // Change a bit in every byte after the first page and redb's header.
    let mut page = vec![0; 4096];
    for at in (4 * 4096..len).step_by(4096) {
        file.read_exact_at(&mut page, at).unwrap();
        page.iter_mut().for_each(|byte| *byte ^= 1);
        file.write_all_at(&page, at).unwrap();
    }
    let (found, damage) = count(()).unwrap();
    assert!(found != Some(5000) && damage.unwrap().contains("state.redb: block "));
}
