//! The identity file on real files.

use raft::identity::{self, IdentityError};

/// The lock of a real directory excludes a second process.
#[test]
fn on_real_files() {
    let root = std::env::temp_dir().join(format!("holdfast-identity-{}", std::process::id()));
    let disk = world::disk::Disk::real(&root).expect("made");
    let (first, lock) = identity::open(&disk, 4, 1).expect("opens");
    let busy = identity::open(&disk, 4, 1).expect_err("locked");
    assert!(matches!(busy, IdentityError::InUse { .. }), "{busy}");
    drop(lock);
    let (second, _lock) = identity::open(&disk, 4, 1).expect("opens");
    assert_eq!((second.disk, second.boot), (first.disk, 2));
    std::fs::remove_dir_all(&root).expect("cleaned");
}
