use super::*;
use world::disk::{SimDisk, SimDiskOptions};
use world::rng::Rng;

fn open(sim: &SimDisk, held_pages: usize) -> ThrottledFile {
    let inner = ChecksummedFile::open(&sim.disk(), "file").unwrap();
    ThrottledFile::new(inner, held_pages * BLOCK)
}

fn read(file: &ThrottledFile, bytes: Range<usize>) -> Vec<u8> {
    let mut found = vec![0; bytes.len()];
    file.read(bytes.start as u64, &mut found).unwrap();
    found
}

/// Mostly a page; otherwise any bytes.
fn draw(rng: &mut Rng, len: usize) -> Range<usize> {
    let start = rng.below(len as u64) as usize;
    match rng.one_in(4) {
        true => start..len.min(start + 1 + rng.below(2 * BLOCK as u64) as usize),
        false => start / BLOCK * BLOCK..(start / BLOCK + 1) * BLOCK,
    }
}

#[test]
fn a_read_sees_every_write_and_a_sync_makes_it_durable() {
    for seed in 0..200 {
        let sim = SimDisk::new("disk", seed, SimDiskOptions::default());
        let (file, mut rng) = (open(&sim, seed as usize % 8), Rng::new(seed));
        let mut model = Vec::new();
        for byte in 0..60 {
            if byte % 10 == 0 {
                model.resize((4 + rng.below(8) as usize) * BLOCK, 0);
                file.set_len(model.len() as u64).unwrap();
            }
            let bytes = draw(&mut rng, model.len());
            model[bytes.clone()].fill(byte);
            file.write(bytes.start as u64, &model[bytes]).unwrap();
            assert!(lock(&file.held).len() * BLOCK <= file.max_held);
            let bytes = draw(&mut rng, model.len());
            assert!(read(&file, bytes.clone()) == model[bytes], "seed {seed}");
        }
        file.sync_data().unwrap();
        sim.power_fail();
        assert!(read(&open(&sim, 0), 0..model.len()) == model, "seed {seed}");
    }
}

#[test]
fn scattered_pages_are_written_in_runs_and_synced_in_steps() {
    let sim = SimDisk::new("disk", 1, SimDiskOptions::default());
    let pages = 3 * STEP / BLOCK;
    let file = open(&sim, pages);
    file.set_len(3 * STEP as u64).unwrap();
    let before = sim.stats();
    for page in (0..pages).map(|n| n * 131 % pages) {
        file.write((page * BLOCK) as u64, &[1; BLOCK]).unwrap();
    }
    assert_eq!(sim.stats().writes - before.writes, (3 * STEP / RUN) as u64);
    assert_eq!(sim.stats().syncs - before.syncs, 3);
}
