//! What the targets share. `sim-tests/docs/fuzzing.md` says how to run them.
//!
//! A target puts the right lengths and checksums into its input with [`mix`]. So zeros in such a
//! field stand for the right value, whatever else changes, and other bytes for a wrong one.

mod keys;

pub use keys::{Keys, request};

use cap::Cap;
use std::alloc::System;
use std::fs;
use std::path::Path;

/// More memory than this ends the process. libFuzzer's `-malloc_limit_mb` needs a sanitizer, and
/// its `-rss_limit_mb` does not see memory that is reserved and never touched.
#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, 128 << 20);

/// Stands between the pieces of an input. Unlike a length, it stays right when a piece grows.
pub const SEPARATOR: &[u8] = b"<||>";

/// Defines a target from a function that makes valid inputs, and one that reads an input and says
/// whether the product has accepted it.
#[macro_export]
macro_rules! target {
    ($seeds:ident, $read:ident) => {
        libfuzzer_sys::fuzz_target!(
            init: $crate::sow(env!("CARGO_BIN_NAME"), $seeds(), $read),
            |input: &[u8]| {
                $read(input);
            }
        );
    };
}

/// Writes seeds to where `cargo fuzz run` looks for them. Each must be accepted: a target that is
/// behind its format would test nothing but a checksum.
pub fn sow(target: &str, seeds: Vec<Vec<u8>>, read: fn(&[u8]) -> bool) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let corpus = corpus.join(target);
    fs::create_dir_all(&corpus).expect("a directory for the corpus");
    for (number, seed) in seeds.iter().enumerate() {
        assert!(read(seed), "a seed is refused: {}", seed.escape_ascii());
        fs::write(corpus.join(format!("seed-{number}")), seed).expect("a file for a seed");
    }
}

/// The pieces of an input; at least one.
pub fn pieces(mut input: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    let starts =
        |rest: &[u8], at: &usize| rest[*at] == SEPARATOR[0] && rest[*at..].starts_with(SEPARATOR);
    while let Some(at) = (0..input.len()).find(|at| starts(input, at)) {
        pieces.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    pieces.push(input);
    pieces
}

/// Combines a value with the bytes at a place, by exclusive or.
pub fn mix<const N: usize>(bytes: &mut [u8], at: usize, value: [u8; N]) {
    for (byte, other) in bytes[at..at + N].iter_mut().zip(value) {
        *byte ^= other;
    }
}

/// An empty disk in memory.
pub fn disk() -> world::disk::Disk {
    world::disk::SimDisk::new("fuzz", 1, Default::default()).disk()
}

/// Creates a file.
pub fn put(disk: &world::disk::Disk, name: &str, contents: &[u8]) {
    let file = disk.open(name, world::disk::Open::Create);
    let written = file.and_then(|file| file.write_all_at(contents, 0));
    written.expect("a disk without faults");
}
