//! Runs of the store. Each piece is a block without its checksum, and the last one is the index.
//! Before them are 16 bytes for what the manifest says: the offset of the index, and the length.
#![no_main]

use fuzz::{SEPARATOR, disk, mix, pieces, put};
use raft::store::fuzzing::{read_run, write_run};
use xxhash_rust::xxh3::xxh3_64_with_seed;

fuzz::target!(seeds, read);

const ID: u64 = 7;

fn name(id: u64) -> String {
    format!("state-{id:016x}.run")
}

fn checksum(id: u64, offset: usize, block: &[u8]) -> [u8; 8] {
    xxh3_64_with_seed(block, id.wrapping_add(offset as u64)).to_le_bytes()
}

fn read(input: &[u8]) -> bool {
    let Some((&(mut entry), blocks)) = input.split_first_chunk::<16>() else {
        return false;
    };
    let (mut file, mut last) = (Vec::new(), 0);
    for block in pieces(blocks) {
        last = file.len();
        file.extend_from_slice(block);
        file.extend(checksum(ID, last, block));
    }
    mix(&mut entry, 0, (last as u64).to_le_bytes());
    mix(&mut entry, 8, (file.len() as u64).to_le_bytes());
    let (entry, disk) = (u128::from_le_bytes(entry), disk());
    put(&disk, &name(ID), &file);
    read_run(&disk, ID, entry as u64, (entry >> 64) as u64).is_ok_and(|rows| rows > 0)
}

fn seed(rows: &[(&[u8], Option<&[u8]>)]) -> Vec<u8> {
    let disk = disk();
    let id = write_run(&disk, rows).expect("a disk without faults");
    let file = disk.read(&name(id), usize::MAX).expect("it is written");
    let (mut blocks, mut start) = (Vec::new(), 0);
    for end in 0..file.len() {
        if end > start && file[end..].starts_with(&checksum(id, start, &file[start..end])) {
            blocks.push(&file[start..end]);
            start = end + 8;
        }
    }
    [vec![0; 16], blocks.join(SEPARATOR)].concat()
}

fn seeds() -> Vec<Vec<u8>> {
    let (short, long) = (Some(&b"value"[..]), Some(&[7; 4100][..]));
    vec![
        seed(&[(b"gone", None), (b"key", short)]),
        seed(&[(b"key", long)]),
        seed(&[(b"a", short), (b"b", long), (b"key", short), (b"z", None)]),
    ]
}
