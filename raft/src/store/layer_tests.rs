use super::*;
use crate::store::arena::{MAX_SHORT, TOLERATED_WASTE};
use std::collections::BTreeMap;

fn value() -> Bytes {
    Bytes::from_static(b"value")
}

fn plain(change: Change<'_>) -> (&[u8], Option<&[u8]>) {
    let (key, value) = change;
    (key, value.map(|value| &value[..]))
}

#[test]
fn keys_are_ordered_bytewise() {
    let mut keys = BTreeSet::new();
    for filler in [0, 7] {
        for len in [0, 1, 7, 8, 9, 23, 24, 25, 31, 32, 33, 39, 40, 41] {
            keys.extend([0, 1, 7, 8, 255].map(|last| [vec![filler; len], vec![last]].concat()));
            keys.insert(vec![filler; len]);
        }
    }
    let mut layer = Layer::default();
    for key in keys.iter().rev() {
        layer.entry(key).set(value(), 0, None);
    }
    assert!(layer.iter().map(|((key, _), _)| key).eq(&keys));
    assert!(
        layer
            .ordered()
            .range(b"", b"")
            .map(plain)
            .eq(layer.iter().map(|(change, _)| plain(change)))
    );
}

#[test]
fn removing_a_new_row_leaves_no_slot_but_a_row_below_stays_hidden() {
    let mut layer = Layer::default();
    layer.entry(b"new").set(value(), 0, None);
    layer.entry(b"new").set(value(), 0, Some(5));
    assert_eq!(layer.entry(b"new").remove(Some(5)), Some(value()));
    assert!(layer.get(b"new").is_none());
    assert_eq!(layer.bytes(), 0);

    assert_eq!(layer.entry(b"below").remove(Some(5)), None);
    layer.entry(b"below").set(value(), 0, None);
    layer.entry(b"below").remove(Some(5));
    assert!(matches!(layer.get(b"below"), Some(None)));
    layer.entry(b"changed").set(value(), 0, Some(5));
    layer.entry(b"changed").remove(Some(5));
    assert!(matches!(layer.get(b"changed"), Some(None)));
    assert_eq!(layer.bytes(), 12 + 2 * ROW_OVERHEAD);
}

/// Every sequence of seven steps. A step adds or removes one of four rows, or sorts the keys. Row 0
/// also exists in a layer below.
#[test]
fn a_range_has_every_change_whenever_the_keys_were_sorted() {
    for sequence in 0..5u32.pow(7) {
        let steps: Vec<u8> = (0..7).map(|n| (sequence / 5u32.pow(n) % 5) as u8).collect();
        let (mut layer, mut model) = (Layer::default(), BTreeMap::new());
        for &step in &steps {
            let (key, new) = ([step], step > 0);
            if step == 4 {
                drop(layer.ordered());
            } else if let Some(Some(_)) = model.remove(&key) {
                layer.entry(&key).remove(Some(5));
                model.extend((!new).then_some((key, None)));
            } else {
                layer.entry(&key).set(value(), 0, (!new).then_some(5));
                model.insert(key, Some(value()));
            }
        }
        let expected = model
            .iter()
            .map(|(key, value)| (&key[..], value.as_deref()));
        assert!(
            layer.ordered().range(b"", b"").map(plain).eq(expected),
            "{steps:?}"
        );
    }
}

#[test]
fn a_change_in_place_reaches_neither_a_neighbour_nor_an_earlier_reader() {
    let mut layer = Layer::default();
    let read = |layer: &Layer, key| layer.get(&[key]).flatten().unwrap().to_bytes();
    for key in 0..3 {
        layer.entry(&[key]).set(value(), 0, None);
    }
    let earlier = read(&layer, 1);
    for new in ["other", "a longer one", "few", ""] {
        layer.entry(&[1]).set(new.as_bytes(), 0, Some(5));
        assert_eq!(
            [0, 1, 2].map(|key| read(&layer, key)),
            ["value", new, "value"]
        );
    }
    assert_eq!(earlier, value());
}

/// One value that stays keeps its whole chunk.
#[test]
fn removed_values_count_as_memory_while_their_chunks_may_live() {
    let mut layer = Layer::default();
    let keys = || (0..2000u16).map(u16::to_be_bytes);
    // The second round wastes nothing more, because it uses no chunks.
    for _ in 0..2 {
        keys().for_each(|key| layer.entry(&key).set(&[0; MAX_SHORT][..], 0, None));
        keys().for_each(|key| drop(layer.entry(&key).remove(Some(5))));
        assert_eq!(layer.bytes(), 2000 * MAX_SHORT - TOLERATED_WASTE);
    }
}
