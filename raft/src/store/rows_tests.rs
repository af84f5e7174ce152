use super::*;
use std::collections::BTreeMap;

type Model = BTreeMap<Bytes, Bytes>;

/// Compares all rows and their totals with the model.
fn agrees(rows: &Rows, model: &Model) -> bool {
    let mut totals = Sums::default();
    model.iter().for_each(|(key, value)| totals.add(key, value));
    let all = rows.range(b"", b"", usize::MAX, usize::MAX).unwrap();
    (rows.sums.all, rows.sums.families()) == (totals.all, totals.families())
        && all.into_iter().eq(model.clone())
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Put,
    /// With this length. Uses [`Rows::create_hot`] where it may, if the flag is set.
    PutHot(usize, bool),
    Known,
    Take,
    TakeHot,
    WriteBack,
}

impl Step {
    const ALL: [Step; 9] = [
        Step::Put,
        Step::PutHot(1, false),
        Step::PutHot(hot::MAX_VALUE, true),
        Step::PutHot(hot::MAX_VALUE + 1, false),
        Step::PutHot(hot::MAX_VALUE + 1, true),
        Step::Known,
        Step::Take,
        Step::TakeHot,
        Step::WriteBack,
    ];

    fn run(self, rows: &mut Rows, model: &mut Model, key: &Bytes, byte: u8) {
        let value = Bytes::from(match self {
            Step::PutHot(len, _) => vec![byte; len],
            _ => vec![byte],
        });
        let old = match self {
            Step::WriteBack => None,
            Step::Take | Step::TakeHot => model.remove(key),
            _ => model.insert(key.clone(), value.clone()),
        };
        match self {
            Step::Put => rows.put(key, &value).unwrap(),
            Step::PutHot(_, true) if old.is_none() => rows.create_hot(key, &value),
            Step::PutHot(..) => rows.put_hot(key, &value).unwrap(),
            Step::Known => rows.known(key, old).set(value),
            Step::Take => assert_eq!(rows.take(key).unwrap(), old),
            Step::TakeHot => assert_eq!(rows.take_hot(key).unwrap().as_deref(), old.as_deref()),
            Step::WriteBack => rows.write_back_all(),
        }
    }
}

/// Every sequence of five steps on one key, with and without a row below the overlay.
#[test]
fn nothing_shows_whether_a_row_is_hot() {
    let (key, kinds) = (Bytes::from("key"), Step::ALL.len());
    for (sequence, below) in (0..kinds.pow(5)).flat_map(|n| [(n, false), (n, true)]) {
        let steps = [0, 1, 2, 3, 4].map(|n| Step::ALL[sequence / kinds.pow(n) % kinds]);
        let (mut rows, mut model) = (Rows::in_memory(), Model::new());
        if below {
            Step::Put.run(&mut rows, &mut model, &key, 0);
            rows.freeze();
        }
        for (byte, step) in (1..).zip(steps) {
            step.run(&mut rows, &mut model, &key, byte);
            let found = rows.get(&key).unwrap();
            assert_eq!(found.as_ref(), model.get(&key), "{steps:?} {below}");
            let peeked = rows.peek(&[Some(key[..].into())])[0];
            assert!(
                peeked.is_none() || peeked == found.as_deref(),
                "{steps:?} {below}"
            );
            assert!(agrees(&rows, &model), "{steps:?} {below}");
        }
        rows.freeze();
        let flushed = frozen::changes(rows.frozen.layers()).next();
        let stored = flushed.and_then(|((_, value), _)| value.map(Value::to_bytes));
        assert_eq!(stored.as_ref(), model.get(&key), "{steps:?} {below}");
    }
}

#[test]
fn hot_rows_are_bounded_and_count_like_others() {
    let (mut hot, mut plain) = (Rows::in_memory(), Rows::in_memory());
    let sizes = |rows: &Rows| (rows.overlay_rows(), rows.overlay_bytes());
    for key in (0..2 * hot::MAX_ROWS).map(usize::to_be_bytes) {
        for value in [&key[..], &key[5..]] {
            hot.put_hot(&key, value).unwrap();
            plain.put(&key, value).unwrap();
        }
        if key[7] % 4 == 0 {
            hot.take_hot(&key).unwrap();
            plain.take(&key).unwrap();
        }
        assert!(hot.hot.len() <= hot::MAX_ROWS);
        assert_eq!((sizes(&hot), hot.work()), (sizes(&plain), plain.work()));
    }
    let all = plain.range(b"", b"", usize::MAX, usize::MAX).unwrap();
    assert!(agrees(&hot, &all.into_iter().collect()));
}

#[test]
fn a_range_of_hot_rows_is_the_same_before_and_after_they_are_sorted() {
    let (mut rows, mut model) = (Rows::in_memory(), Model::new());
    let (put, take) = (Step::PutHot(1, false), Step::TakeHot);
    let steps = [
        (put, 3),
        (put, 1),
        (put, 4),
        (put, 1),
        (take, 3),
        (put, 2),
        (put, 0),
    ];
    for (byte, (step, key)) in (0..).zip(steps) {
        step.run(&mut rows, &mut model, &vec![key].into(), byte);
        let mut expected = Vec::from_iter(model.clone());
        expected.retain(|(key, _)| (1..4).contains(&key[0]));
        for _ in 0..=hot::SCANS {
            assert_eq!(rows.range(&[1], &[4], 9, 99).unwrap(), expected);
        }
        assert!(agrees(&rows, &model));
    }
}
