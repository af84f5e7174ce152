//! Checks that transactions over several keys are strictly serializable.
//!
//! Every value is a list, and a transaction appends its own number. So the longest read of a key
//! tells the order of its writers, and every read tells its place among them. The history is
//! right if these orders and real time have no cycle. The method is that of Kingsbury and Alvaro's
//! Elle.

use std::collections::{BTreeMap, BTreeSet};

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    /// It may take effect at any time after its call, or never.
    #[default]
    Unknown,
    /// Its client was told that it has had no effect.
    Refused,
    /// It was answered at this time (µs).
    Done(u64),
}

/// A transaction. Its number is its place in the history.
#[derive(Clone, Debug, Default)]
pub struct Txn {
    /// When it was called (µs).
    pub called: u64,
    /// What its client was told.
    pub end: End,
    /// The lists that it has read, by key, before its own appends.
    pub reads: BTreeMap<u64, Vec<usize>>,
    /// The keys to which it appends.
    pub appends: BTreeSet<u64>,
}

/// Judges a history. The error says what no serial order explains.
pub fn check(history: &[Txn]) -> Result<(), String> {
    let orders = orders(history)?;
    let seen: BTreeSet<usize> = orders
        .values()
        .flat_map(|order| order.iter().copied())
        .collect();
    let took_effect = |n: &usize| seen.contains(n) || matches!(history[*n].end, End::Done(_));
    let mut edges = real_time(history);
    for (key, order) in orders {
        let appends = |n: &usize| history[*n].appends.contains(&key) && !order.contains(n);
        let unseen: Vec<usize> = (0..history.len())
            .filter(took_effect)
            .filter(appends)
            .collect();
        // Those that may be the writer at a place of the list.
        let at = |place: usize| order.get(place..=place).unwrap_or(&unseen);
        for (place, writer) in order.iter().enumerate() {
            edges.extend(at(place + 1).iter().map(|next| (*writer, *next)));
        }
        for (reader, txn) in history.iter().enumerate() {
            if let Some(list) = txn.reads.get(&key) {
                edges.extend(list.last().map(|writer| (*writer, reader)));
                let others = at(list.len()).iter().filter(|next| **next != reader);
                edges.extend(others.map(|next| (reader, *next)));
            }
        }
    }
    let cycle = cycle(2 * history.len(), &edges).into_iter();
    let cycle: Vec<_> = cycle
        .filter_map(|n| Some(describe(n, history.get(n)?)))
        .collect();
    match cycle.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "a cycle, in which each comes after the next: {cycle:#?}"
        )),
    }
}

/// A transaction in one line, with the last element of each list that it has read.
fn describe(n: usize, txn: &Txn) -> String {
    let last: BTreeMap<_, _> = txn
        .reads
        .iter()
        .map(|(key, list)| (key, list.last()))
        .collect();
    let Txn {
        called,
        end,
        appends,
        ..
    } = txn;
    format!("{n}: {called} to {end:?}, saw {last:?}, appends to {appends:?}")
}

/// The writers of each key that was read, in their order.
fn orders(history: &[Txn]) -> Result<BTreeMap<u64, &[usize]>, String> {
    let mut orders: BTreeMap<u64, &[usize]> = BTreeMap::new();
    for (key, list) in history.iter().flat_map(|txn| &txn.reads) {
        let order = orders.entry(*key).or_default();
        if list.starts_with(order) {
            *order = list;
        } else if !order.starts_with(list) {
            return Err(format!("key {key} was read as {order:?} and as {list:?}"));
        }
    }
    for (key, order) in &orders {
        let may_write = |txn: &Txn| txn.end != End::Refused && txn.appends.contains(key);
        if let Some(n) = order
            .iter()
            .find(|n| !history.get(**n).is_some_and(may_write))
        {
            return Err(format!(
                "key {key} has {n}, which was refused or never written"
            ));
        }
    }
    Ok(orders)
}

/// Paths from each transaction to those that were called after its answer. They lead over one more
/// node for each answer, so their number is linear.
fn real_time(history: &[Txn]) -> Vec<(usize, usize)> {
    let answer = |(n, txn): (usize, &Txn)| match txn.end {
        End::Done(at) => Some((at, history.len() + n)),
        End::Unknown | End::Refused => None,
    };
    let mut answers: Vec<(u64, usize)> = history.iter().enumerate().filter_map(answer).collect();
    answers.sort_unstable();
    let mut edges: Vec<_> = answers.windows(2).map(|two| (two[0].1, two[1].1)).collect();
    edges.extend(
        answers
            .iter()
            .map(|(_, node)| (node - history.len(), *node)),
    );
    for (n, txn) in history.iter().enumerate() {
        let earlier = &answers[..answers.partition_point(|(at, _)| *at < txn.called)];
        edges.extend(earlier.last().map(|(_, node)| (*node, n)));
    }
    edges
}

/// The nodes of a cycle, backwards. Empty if there is none.
fn cycle(nodes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let (mut after, mut waits) = (vec![Vec::new(); nodes], vec![0; nodes]);
    for (from, to) in edges {
        after[*from].push(*to);
        waits[*to] += 1;
    }
    let mut free: Vec<usize> = (0..nodes).filter(|node| waits[*node] == 0).collect();
    while let Some(node) = free.pop() {
        for next in &after[node] {
            waits[*next] -= 1;
            free.extend((waits[*next] == 0).then_some(next));
        }
    }
    // Each node that is left has another such node before it.
    let left = edges.iter().filter(|(from, _)| waits[*from] > 0);
    let before: BTreeMap<usize, usize> = left.map(|(from, to)| (*to, *from)).collect();
    let mut way = Vec::from_iter(before.keys().next().copied());
    while let Some(next) = way.last().map(|last| before[last]) {
        if let Some(start) = way.iter().position(|node| *node == next) {
            return way.split_off(start);
        }
        way.push(next);
    }
    way
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One that is called at a time, and answered 5 µs later.
    fn txn(called: u64, reads: &[(u64, &[usize])], appends: &[u64]) -> Txn {
        Txn {
            called,
            end: End::Done(called + 5),
            reads: reads
                .iter()
                .map(|(key, list)| (*key, list.to_vec()))
                .collect(),
            appends: appends.iter().copied().collect(),
        }
    }

    fn both(end: End) -> Txn {
        Txn {
            end,
            ..txn(0, &[], &[0, 1])
        }
    }

    fn read(called: u64, one: &[usize], other: &[usize]) -> Txn {
        txn(called, &[(0, one), (1, other)], &[])
    }

    #[test]
    fn an_unknown_transaction_may_take_effect_late_or_never() {
        let change = txn(20, &[(0, &[0])], &[0]);
        let late = [
            both(End::Unknown),
            read(10, &[], &[]),
            change,
            read(30, &[0, 2], &[0]),
        ];
        assert_eq!(check(&late), Ok(()));
        assert_eq!(check(&late[..2]), Ok(()));
    }

    #[test]
    fn wrong_histories_fail() {
        let done = || both(End::Done(5));
        let after = |read: u64, written: u64| txn(0, &[(read, &[])], &[written]);
        let only = |key: u64| txn(0, &[], &[key]);
        let wrong = [
            ("half", vec![both(End::Unknown), read(0, &[0], &[])]),
            ("stale", vec![done(), read(10, &[], &[])]),
            ("twice", vec![done(), read(10, &[0, 0], &[0, 0])]),
            ("refused", vec![both(End::Refused), read(10, &[0], &[0])]),
            (
                "two orders",
                vec![done(), done(), read(0, &[0, 1], &[1, 0])],
            ),
            (
                "overwritten",
                vec![done(), done(), read(0, &[0], &[0]), read(0, &[1], &[1])],
            ),
            ("lost update", vec![after(0, 0), after(0, 0)]),
            ("write skew", vec![after(0, 1), after(1, 0)]),
            (
                "long fork",
                vec![only(0), only(1), read(0, &[0], &[]), read(0, &[], &[1])],
            ),
            ("future", vec![read(0, &[1], &[]), txn(10, &[], &[0])]),
        ];
        for (name, history) in wrong {
            assert!(check(&history).is_err(), "{name}");
        }
    }
}
