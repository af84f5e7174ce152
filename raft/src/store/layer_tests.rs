use super::*;
use crate::store::arena::{MAX_SHORT, MAX_TINY, TOLERATED_WASTE};
use crate::store::family::{FAMILY_LEN, FAMILY_TAG};
use bytes::Bytes;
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
            .ordered(Span::default())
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
    let old = layer.entry(b"new").remove(Some(5));
    assert_eq!(old.map(Value::into_bytes), Some(value()));
    assert!(layer.get(b"new").is_none());
    assert_eq!(layer.bytes(), 0);

    assert!(layer.entry(b"below").remove(Some(5)).is_none());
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
                drop(layer.ordered(Span::default()));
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
        let ordered = layer.ordered(Span::default());
        assert!(ordered.range(b"", b"").map(plain).eq(expected), "{steps:?}");
    }
}

/// A key of this kind.
fn key(kind: u8, number: usize) -> Vec<u8> {
    let start = [FAMILY_TAG; FAMILY_LEN - 1];
    [&start[..], &[kind], &number.to_be_bytes()].concat()
}

/// Reads the changes of a kind. Returns their number, and that of all keys that are sorted then.
fn read_kind(layer: &Layer, kind: u8) -> (usize, usize) {
    let (from, to) = (key(kind, 0), key(kind, usize::MAX));
    let ordered = layer.ordered(Span::new(&from, &to));
    (ordered.range(&from, &to).count(), ordered.sorted.len())
}

#[test]
fn a_range_sorts_only_the_keys_of_its_kind() {
    let mut layer = Layer::default();
    let add = |layer: &mut Layer, kind, numbers: std::ops::Range<usize>| {
        numbers.for_each(|number| layer.entry(&key(kind, number)).set(value(), 0, None));
    };
    add(&mut layer, 1, 0..3);
    add(&mut layer, 2, 0..100);
    assert_eq!(read_kind(&layer, 1), (3, 3));
    assert_eq!(read_kind(&layer, 2), (100, 103));
    add(&mut layer, 1, 3..5);
    add(&mut layer, 2, 100..200);
    for number in [0, 100, 199] {
        layer.entry(&key(2, number)).remove(None);
    }
    assert_eq!(read_kind(&layer, 1), (5, 104));
    assert_eq!(read_kind(&layer, 2), (197, 202));
}

#[test]
fn a_dropped_family_of_any_size_leaves_the_others() {
    for rows in [FEW - 1, FEW, FEW + 1] {
        let mut layer = Layer::default();
        layer.entry(&key(1, 0)).set(value(), 0, None);
        let before = layer.bytes();
        (0..rows).for_each(|number| layer.entry(&key(2, number)).set(value(), 0, Some(5)));
        assert_eq!(read_kind(&layer, 1), (1, 1));
        layer.drop_family(Family::of(&key(2, 0)).unwrap());
        assert_eq!([1, 2].map(|kind| read_kind(&layer, kind)), [(1, 1), (0, 1)]);
        assert_eq!((layer.rows(), layer.bytes()), (1, before + ROW_OVERHEAD));
    }
}

#[test]
fn tiny_values_take_and_waste_no_memory_besides_their_slots() {
    // A bucket takes nine bytes.
    assert!(size_of::<Option<Slot>>() + 9 <= ROW_OVERHEAD);
    let mut layer = Layer::default();
    for len in (0..=MAX_TINY).cycle().take(TOLERATED_WASTE) {
        layer.entry(b"key").set(&[7; MAX_TINY][..len], 0, None);
        let old = layer.entry(b"key").remove(None).unwrap();
        assert!(matches!(old, Value::InSlot(_)));
        assert_eq!(old.into_bytes(), [7; MAX_TINY][..len]);
    }
    assert_eq!(layer.bytes(), 0);
}

#[test]
fn a_change_in_place_reaches_neither_a_neighbour_nor_an_earlier_reader() {
    let read = |layer: &Layer, key| layer.get(&[key]).flatten().unwrap().to_bytes();
    // The values are first in their slots, and then in a chunk.
    for times in [1, MAX_TINY] {
        let (mut layer, old) = (Layer::default(), "value".repeat(times));
        for key in 0..3 {
            layer.entry(&[key]).set(old.as_bytes(), 0, None);
        }
        let earlier = read(&layer, 1);
        for new in ["other", "a longer one", "few", ""].map(|new| new.repeat(times)) {
            layer.entry(&[1]).set(new.as_bytes(), 0, Some(5));
            assert_eq!([0, 1, 2].map(|key| read(&layer, key)), [&old, &new, &old]);
        }
        assert_eq!(earlier, old);
    }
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
