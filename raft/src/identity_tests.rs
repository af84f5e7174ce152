//! The bytes of the identity file, and the judgement of peers.

use super::*;

/// Files of released versions must stay readable. A new field needs a new variant of `Versioned`.
#[test]
fn golden_bytes() {
    let identity = Identity {
        disk: 0x0102,
        cluster: Some(7),
        group: 3,
        node: 2,
        boot: 300,
        nonce: 9,
        bootstrapped: true,
        initial: BTreeMap::from([(1, 5), (2, 0x0102)]),
        met: BTreeMap::from([(1, 5)]),
        boots: BTreeMap::from([(5, (4, 6))]),
        before: vec![8, 300],
        later: Later::default(),
        first_release: false,
    };
    let bytes = encode(&identity).expect("encodes");
    let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
    assert_eq!(
        hex,
        "48464944454e5459010000001c0000005742050e01820201070302ac020901020105028202010105010504060208ac02"
    );
    assert_eq!(decode(&bytes), Ok(identity.clone()));

    // Version 1 had no `before`.
    let first =
        "48464944454e54590100000018000000a896467f00820201070302ac02090102010502820201010501050406";
    let digit = |at| u8::from_str_radix(&first[at..at + 2], 16).expect("hex");
    let first: Vec<u8> = (0..first.len()).step_by(2).map(digit).collect();
    let expected = Identity {
        before: Vec::new(),
        ..identity.clone()
    };
    assert_eq!(decode(&first), Ok(expected));

    // Version 3 is written once members have changed.
    let changed = Identity {
        later: Later {
            id: Some(3),
            changed: true,
            era: 6,
            addresses: BTreeMap::from([(1, "a:1".to_owned())]),
            controllers: vec!["c:2".to_owned()],
        },
        ..identity
    };
    let third = encode(&changed).expect("encodes");
    assert_eq!(third[PREFIX], 2);
    assert_eq!(
        third[third.len() - 15..],
        *b"\x01\x03\x01\x06\x01\x01\x03a:1\x01\x03c:2"
    );
    assert_eq!(decode(&third), Ok(changed.clone()));

    // Version 4 has the same fields, in a group that the first release began.
    let marked = Identity {
        first_release: true,
        ..changed
    };
    let fourth = encode(&marked).expect("encodes");
    assert_eq!(fourth[PREFIX..], [&[3], &third[PREFIX + 1..]].concat());
    assert_eq!(decode(&fourth), Ok(marked));
}

#[test]
fn every_flipped_bit_and_every_cut_is_noticed() {
    let bytes = encode(&sample()).expect("encodes");
    for bit in 0..bytes.len() * 8 {
        let mut bad = bytes.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&bad).is_err(), "bit {bit}");
    }
    for len in 0..bytes.len() {
        assert!(decode(&bytes[..len]).is_err(), "cut to {len}");
    }
}

fn sample() -> Identity {
    Identity {
        disk: 10,
        cluster: None,
        group: 1,
        node: 1,
        boot: 3,
        nonce: 33,
        bootstrapped: false,
        initial: BTreeMap::new(),
        met: BTreeMap::new(),
        boots: BTreeMap::new(),
        before: Vec::new(),
        later: Later::default(),
        first_release: false,
    }
}

#[test]
fn peers_are_remembered_by_disk_and_boot() {
    let mut own = sample();
    assert_eq!(own.check_peer(2, 20, 5, 55, &[]), PeerCheck::Updated);
    assert_eq!(own.check_peer(2, 20, 5, 55, &[]), PeerCheck::Known);
    assert_eq!(own.check_peer(2, 20, 6, 66, &[55]), PeerCheck::Updated);

    let after = own.clone();
    let refused = |own: &mut Identity, node, disk, boot, nonce, why: &str| match own.check_peer(
        node,
        disk,
        boot,
        nonce,
        &[],
    ) {
        PeerCheck::Refused(reason) => assert!(reason.contains(why), "{reason}"),
        other => panic!("{other:?} instead of a refusal with {why:?}"),
    };

    refused(&mut own, 2, 20, 5, 55, "older image");
    refused(&mut own, 2, 20, 6, 67, "older image");
    refused(&mut own, 2, 21, 1, 1, "emptied");
    refused(&mut own, 3, 20, 6, 66, "copied directory");
    refused(&mut own, 1, 99, 1, 1, "copy of this node");
    refused(&mut own, 2, 10, 9, 9, "copy of this node");

    assert_eq!(own, after, "a refusal records nothing");
    assert_eq!(
        own.check_peer(1, 10, 3, 33, &[]),
        PeerCheck::Known,
        "itself"
    );
}

/// It waited under its old number, with the flags of the emptied member, and was met there by
/// another server that waited too.
#[test]
fn an_emptied_member_is_known_by_its_new_number_once_it_is_admitted() {
    let mut own = Identity {
        initial: BTreeMap::from([(1, 10), (2, 20), (3, 30)]),
        ..sample()
    };
    assert_eq!(own.check_peer(3, 33, 1, 1, &[]), PeerCheck::Updated);
    assert_eq!(own.check_peer(4, 33, 2, 2, &[1]), PeerCheck::Updated);
    assert_eq!(own.met, BTreeMap::from([(4, 33)]));
    let back = own.check_peer(3, 33, 3, 3, &[2, 1]);
    assert!(matches!(back, PeerCheck::Refused(_)), "{back:?}");
}

/// The peer was met in start 6. Its disk is then restored to the state after start 5, and started
/// again and again. Its boot number is soon higher than 6, but its list of earlier nonces is a
/// different one.
#[test]
fn an_older_image_is_recognised_however_often_it_was_started() {
    let mut own = sample();
    assert_eq!(own.check_peer(2, 20, 6, 66, &[55, 44]), PeerCheck::Updated);
    for (boot, past) in [(7, &[60, 55][..]), (8, &[70, 60, 55][..])] {
        match own.check_peer(2, 20, boot, 1000 + boot, past) {
            PeerCheck::Refused(reason) => assert!(reason.contains("older image"), "{reason}"),
            other => panic!("boot {boot}: {other:?}"),
        }
    }
    assert_eq!(
        own.check_peer(2, 20, 8, 88, &[77, 66, 55]),
        PeerCheck::Updated
    );
    // A list of 32 nonces does not reach back from start 100 to start 8.
    assert_eq!(own.check_peer(2, 20, 100, 1, &[2; 32]), PeerCheck::Updated);
}
