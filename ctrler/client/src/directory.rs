//! For Holdfast's own programs: where the members of each group are, the controllers included.
//!
//! Every server and client keeps a [`Directory`], and any server tells its own on channel
//! [`CHANNEL`], without a leader. An entry names the index of the group's log at which it was
//! true, so two directories merge in any order. An outdated entry costs time and no safety: each
//! connection checks who answers.
//!
//! Messages are encoded with postcard: the order of variants and fields is the wire format.

use crate::config::{GroupId, MAX_RECORDS, MembershipIndex};
use raft_api::{MemberKind, Members};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use world::codec::with_encoded;
use xxhash_rust::xxh3::xxh3_64;

/// The channel of every server's port that takes [`Request`]s.
pub const CHANNEL: u8 = 10;
/// Most groups of one [`Request::Probe`]. Further ones count as not reached.
pub const MAX_PROBED: usize = 8;

/// The members of a group at one index of its log. The greater value is the newer one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Location {
    /// An index at which they were committed and in force.
    pub at: MembershipIndex,
    /// The addresses of those that vote, by number.
    pub voters: BTreeMap<u64, String>,
    /// The numbers of all, learners too.
    pub members: BTreeSet<u64>,
}

impl Location {
    /// By one server's account. `None`: it knows no members for certain.
    pub fn of(era: u64, known: &Members) -> Option<Location> {
        let all = || known.members.iter();
        let voters = all().filter(|member| !matches!(member.kind, MemberKind::Learner(_)));
        let voters = voters.filter_map(|member| Some((member.node, member.address.clone()?)));
        let index = known.index;
        let location = Location {
            at: MembershipIndex { era, index },
            voters: voters.collect(),
            members: all().map(|member| member.node).collect(),
        };
        (known.committed && !location.voters.is_empty()).then_some(location)
    }

    /// The addresses of the voters. One that a member shares with its successor occurs once.
    pub fn addresses(&self) -> Vec<String> {
        distinct(self.voters.values())
    }

    fn content(&self) -> (&BTreeMap<u64, String>, &BTreeSet<u64>) {
        (&self.voters, &self.members)
    }
}

/// These addresses in their order, each once.
pub fn distinct<'a>(addresses: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let new = addresses.into_iter().filter(|at| seen.insert(*at));
    new.cloned().collect()
}

/// The newest known location of each group of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// The id of the cluster. `None`: it is not known, and there are no locations of groups.
    pub cluster: Option<u128>,
    /// At most one for the controllers and each group that may ever join.
    pub groups: BTreeMap<GroupId, Location>,
}

impl Directory {
    /// One that knows only this group.
    pub fn of(cluster: Option<u128>, group: GroupId, location: Option<Location>) -> Directory {
        let groups = location.map(|location| (group, location));
        Directory {
            cluster,
            groups: groups.into_iter().collect(),
        }
    }

    /// Takes over what is newer in `news`, unless that is of another cluster. Returns whether any
    /// members or addresses have changed.
    pub fn merge(&mut self, news: Directory) -> bool {
        if self.cluster.is_some() && self.cluster != news.cluster {
            return false;
        }
        self.cluster = news.cluster;
        let mut has_changed = false;
        for (group, new) in news.groups {
            let old = self.groups.get(&group);
            if old.map_or(self.groups.len() <= MAX_RECORDS, |old| new > *old) {
                has_changed |= old.is_none_or(|old| old.content() != new.content());
                self.groups.insert(group, new);
            }
        }
        has_changed
    }

    /// Equal for directories with the same members and addresses, at whatever indexes. Those rise
    /// with every write, and are no news.
    pub fn digest(&self) -> u64 {
        let hash = |(group, location): (&GroupId, &Location)| {
            with_encoded(&(group, location.content()), xxh3_64)
        };
        self.groups.iter().map(hash).fold(0, u64::wrapping_add)
    }
}

/// A request on [`CHANNEL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the directory, unless it has this digest.
    Exchange {
        /// That of the caller's.
        digest: u64,
        /// What the caller tells first. It counts only from a server of the same cluster.
        news: Directory,
    },
    /// Asks which of these groups the server could use now. Only servers may ask.
    Probe(Vec<GroupId>),
}

/// The answer to either.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The server knows a leader of its group.
    pub has_leader: bool,
    /// To Exchange, if the digests differ.
    pub directory: Option<Directory>,
    /// To Probe.
    pub reached: BTreeSet<GroupId>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::codec::encode_versioned;

    fn told(cluster: u128, era: u64, index: u64, address: &str) -> Directory {
        let location = Location {
            at: MembershipIndex { era, index },
            voters: [(1, address.to_owned())].into(),
            members: [1].into(),
        };
        Directory::of(Some(cluster), 3, Some(location))
    }

    #[test]
    fn the_newest_location_wins_in_any_order() {
        let all = [
            told(7, 0, 90, "old:1"),
            told(7, 1, 5, "a:1"),
            told(7, 1, 5, "b:1"),
        ];
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0], [2, 0, 1]] {
            let mut own = Directory::default();
            for place in order {
                own.merge(all[place].clone());
            }
            assert_eq!(own, all[2]);
        }
    }

    #[test]
    fn a_higher_index_alone_is_no_news() {
        let mut own = told(7, 0, 1, "a:1");
        let digest = own.digest();
        assert!(!own.merge(told(7, 0, 2, "a:1")));
        assert_eq!(own.digest(), digest);
        assert!(own.merge(told(7, 0, 3, "b:1")));
        assert_ne!(own.digest(), digest);
    }

    #[test]
    fn another_cluster_is_not_heard() {
        let mut own = told(7, 0, 1, "a:1");
        assert!(!own.merge(told(8, 0, 2, "b:1")));
        assert_eq!(own, told(7, 0, 1, "a:1"));
    }

    #[test]
    fn messages_keep_their_bytes() {
        let news = told(7, 1, 5, "a:1");
        let directory = b"\x01\x07\x01\x03\x01\x05\x01\x01\x03a:1\x01\x01";
        let response = Response {
            has_leader: true,
            directory: Some(news.clone()),
            reached: [2].into(),
        };
        let all = [
            encode_versioned(&Request::Exchange { digest: 9, news }),
            encode_versioned(&Request::Probe(vec![2])),
            encode_versioned(&response),
        ];
        let golden = [
            [b"\0\0\x09", &directory[..]].concat(),
            b"\0\x01\x01\x02".to_vec(),
            [b"\0\x01\x01", &directory[..], b"\x01\x02"].concat(),
        ];
        assert_eq!(all, golden);
    }
}
