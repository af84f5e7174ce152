//! Golden bytes of the small formats. Files on disks must stay readable, so a change needs a new
//! variant of the enum.

use super::current::Current;
use super::stamp::Meta;
use super::*;
use raft_protocol::Membership;

fn stamp() -> Stamp {
    let membership = Membership {
        voters: [(1, 5), (2, 6)].into(),
        ..Membership::default()
    };
    Stamp {
        index: 300,
        term: 7,
        time_ms: 1000,
        membership,
        digest: 9,
        rows: 2,
    }
}

#[test]
fn current_keeps_its_bytes() {
    let current = Current::V1 {
        generation: 3,
        index: 300,
    };
    let golden = [0, 3, 0xac, 2, 0x8c, 0xf3, 0xbe, 0xcf];
    assert_eq!(current.encode(), golden);
    assert_eq!(Current::decode(&golden), Some(current));
    for at in 0..golden.len() {
        let mut damaged = golden;
        damaged[at] ^= 4;
        assert_eq!(Current::decode(&damaged), None);
    }
    assert_eq!(Current::decode(&golden[..3]), None);
}

#[test]
fn the_stamp_keeps_its_bytes() {
    let totals = Totals {
        digest: 9,
        rows: 2,
        bytes: 130,
    };
    let meta = Meta::new(stamp(), totals);
    let golden = [0, 0xac, 2, 7, 0xe8, 7, 2, 1, 5, 2, 6, 0, 0, 9, 2, 0x82, 1];
    assert_eq!(postcard::to_vec(&meta).unwrap(), golden);
    assert_eq!(meta.split(), (stamp(), totals));
}

#[test]
fn the_stamp_of_changed_members_keeps_its_bytes() {
    let mut changed = stamp();
    changed.membership.next = 7;
    let meta = Meta::new(changed.clone(), Totals::default());
    let golden = "01ac0207e8070000000902000201050206000000070000";
    let bytes = postcard::to_vec(&meta).unwrap();
    let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
    assert_eq!(hex, golden);
    assert_eq!(meta.split().0.membership, changed.membership);
}

#[test]
fn the_digest_keeps_its_definition() {
    let mut totals = sums::Sums::default();
    totals.add(b"key", b"value");
    totals.add(b"", b"");
    assert_eq!(totals.all.digest, 6_126_099_300_240_480_628);
}

#[test]
fn families_keep_their_bytes() {
    let family = Family::of(&[FAMILY_TAG; FAMILY_LEN]).unwrap();
    let (digest, rows, bytes) = (9, 2, 30);
    let totals = Totals {
        digest,
        rows,
        bytes,
    };
    let families = current::Families {
        totals: [(family, totals)].into(),
        holes: vec![vec![], vec![(family, 3)]],
    };
    let prefix = &[0x10; 14][..];
    let golden = [&[1], prefix, &[9, 2, 30, 2, 0, 1], prefix, &[3]].concat();
    assert_eq!(postcard::to_vec(&families).unwrap(), golden);
}

/// A `CURRENT` and its run, with one plain and one compressed block.
#[test]
fn a_state_in_runs_keeps_its_bytes() {
    const CURRENT: &str =
        "0100ac0207e807020105020600000902902001036b6579962001f1c4d5d8e7928dd0d701427e27295044";
    const RUN_NAME: &str = "state-d7a034967b156271.run";
    const RUN: &str = "03066b657976616c756500a31c4aff1b3af9880b1000008f0485206c6f6e67070100ffffffffffffffff\
         fffffffffffffff96007070707070701cd0a7d16f7b872e7046b65796c0203000413046c6f6e67029620\
         200104000000024000000100040001200008002000c0000000000400040000200100fbaf194a8b183846";
    let disk = world::disk::SimDisk::new("a", 1, Default::default()).disk();
    let directory = runs::Directory::new(&disk, &StoreOptions::default());
    for (name, hex) in [("CURRENT", CURRENT), (RUN_NAME, RUN)] {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        disk.write_atomic(name, &bytes).unwrap();
    }
    let Ok(Ok(base)) = open::find(&directory, &StoreOptions::default()) else {
        panic!("it does not open");
    };
    assert_eq!(base.stamp, stamp());
    let rows = Rows::new(base.into());
    assert_eq!(rows.get(b"key").unwrap().unwrap(), "value");
    assert_eq!(rows.get(b"long").unwrap().unwrap(), vec![7; 4100]);
}
