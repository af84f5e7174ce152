//! The overlay of a real directory: it behaves like a disk, and leaves the directory alone.

use crate::disk_real::Scratch;
use std::io::ErrorKind;
use world::disk::{Disk, Open};

#[test]
fn names_change_in_the_overlay_alone() {
    let scratch = Scratch::new("overlay-names");
    let real = Disk::real(&scratch.0).unwrap();
    real.write_atomic("a", b"one").unwrap();
    real.write_atomic("b", b"two").unwrap();

    let overlay = Disk::overlay(&scratch.0);
    drop(overlay.lock().unwrap());
    overlay.create_dir("log/old").unwrap();
    overlay.rename("a", "log/a").unwrap();
    overlay.write_atomic("b", b"three").unwrap();
    overlay.write_atomic("c", b"four").unwrap();
    overlay.remove("c").unwrap();
    assert_eq!(overlay.list("").unwrap(), ["b", "log"]);
    assert_eq!(overlay.list("log").unwrap(), ["a", "old"]);
    assert_eq!(overlay.read("log/a", 9).unwrap(), b"one");
    assert_eq!(overlay.read("b", 9).unwrap(), b"three");
    assert!(!overlay.exists("a").unwrap() && overlay.exists("log").unwrap());
    let kind = |name, how| overlay.open(name, how).unwrap_err().kind();
    assert_eq!(kind("a", Open::Write), ErrorKind::NotFound);
    assert_eq!(kind("b", Open::CreateNew), ErrorKind::AlreadyExists);

    assert_eq!(real.list("").unwrap(), ["a", "b"]);
    assert_eq!(real.read("b", 9).unwrap(), b"two");
    let _held = real.lock().unwrap();
    assert_eq!(overlay.lock().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_file_reads_as_a_real_one_after_the_same_changes() {
    let scratch = Scratch::new("overlay-bytes");
    let real = Disk::real(&scratch.0).unwrap();
    let first: Vec<u8> = (0..20_000).map(|n| (n % 251) as u8).collect();
    real.write_atomic("below", &first).unwrap();
    for round in 0..20u64 {
        real.write_atomic("model", &first).unwrap();
        let overlay = Disk::overlay(&scratch.0);
        let files = [(&overlay, "below"), (&real, "model")];
        for step in 1..=10u64 {
            let draw = (round * 10 + step).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let (offset, len) = ((draw >> 16) % 30_000, 1 + (draw >> 40) as usize % 9000);
            let [ours, model] = files.map(|(disk, name)| {
                let file = disk.open(name, Open::Write).unwrap();
                match draw >> 62 {
                    0 => file.set_len(offset).unwrap(),
                    _ => file.write_all_at(&vec![step as u8; len], offset).unwrap(),
                }
                let mut part = vec![0; len];
                let read = file.read_exact_at(&mut part, offset / 2 + 9000);
                let part = read.map(|()| part).map_err(|error| error.kind());
                (part, disk.read(name, 1 << 20).unwrap())
            });
            assert!(ours == model, "round {round}, step {step}");
        }
    }
    assert!(real.read("below", 1 << 20).unwrap() == first);
}
