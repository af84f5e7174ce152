//! The indexes for searches, with their sizes and their backfills.

use super::keys::{ask, link};
use super::{Group, Survey};
use bytes::Bytes;
use ctrler::report::{IndexSums, Indexes, Request, Response};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use world::net::Hello;

/// An index in the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    /// Its name.
    pub name: Bytes,
    /// What its keys begin with.
    pub prefixes: Vec<Bytes>,
    /// The keys that are in it.
    pub documents: u64,
    /// Those that it leaves out, because a field does not fit its type.
    pub failures: u64,
    /// Those of its rows, on one member of each group.
    pub bytes: u64,
    /// The percentage that its backfill has reached. `None`: it is complete.
    pub backfill: Option<u64>,
}

impl Survey {
    /// Asks the leaders for the indexes that the caller may see. A group without a leader counts
    /// as one that has not begun them.
    pub async fn indexes(&self, hello: fn() -> Hello) -> Vec<Index> {
        let groups = self.groups.iter().filter(|group| group.id > 0);
        let each = groups.filter_map(Group::leader).map(|leader| async move {
            match ask(&link(leader, hello), Request::Indexes).await {
                Some(Response::Indexes(own)) => own,
                _ => Indexes::default(),
            }
        });
        let shards = self.config.as_ref().map_or(0, |config| config.shards.len());
        together(join_all(Vec::from_iter(each)).await, shards as u64)
    }
}

fn together(groups: Vec<Indexes>, shards: u64) -> Vec<Index> {
    let (mut names, mut sums) = (BTreeMap::new(), BTreeMap::<u64, IndexSums>::new());
    for group in groups {
        names.extend((group.names.into_iter()).map(|(name, id, prefixes)| (name, (id, prefixes))));
        for (id, own) in group.sums {
            let all = sums.entry(id).or_default();
            all.documents += own.documents;
            all.failures += own.failures;
            all.bytes += own.bytes;
            all.complete += own.complete;
            all.percents += own.percents;
        }
    }
    let index = |(name, (id, prefixes))| {
        let all = sums.get(&id).copied().unwrap_or_default();
        Index {
            name,
            prefixes,
            documents: all.documents,
            failures: all.failures,
            bytes: all.bytes,
            backfill: (all.complete < shards).then(|| (all.percents / shards).min(99)),
        }
    };
    names.into_iter().map(index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_complete_only_with_all_shards_of_all_groups() {
        let sums = |complete, percents| IndexSums {
            documents: 10,
            complete,
            percents,
            ..IndexSums::default()
        };
        let named = |name: &'static str, id| (name.into(), id, vec![]);
        let groups = vec![
            Indexes {
                names: vec![named("done", 1), named("half", 2), named("new", 3)],
                sums: vec![(1, sums(2, 200)), (2, sums(2, 200)), (9, sums(2, 200))],
            },
            Indexes {
                names: vec![],
                sums: vec![(1, sums(2, 200)), (2, sums(0, 40))],
            },
        ];
        let all = together(groups, 4).into_iter();
        assert_eq!(
            Vec::from_iter(all.map(|index| (index.documents, index.backfill))),
            [(20, None), (20, Some(60)), (0, Some(0))]
        );
    }
}
