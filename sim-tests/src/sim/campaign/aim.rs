//! Which machines a fault hits, and which links a partition cuts.

use super::nemesis::Nemesis;
use super::network::Cut;
use crate::campaign::fault::{Aim, Fault};
use crate::sim::nodes::Key;

impl Nemesis {
    /// The machines that a fault hits, as the roles are now.
    pub(super) fn hit(&self, fault: &Fault) -> Vec<Key> {
        match fault.aim() {
            Aim::Server(who) => self.key(who).into_iter().collect(),
            Aim::Group(group) => self.members(group),
            Aim::Everybody => self.machines.all(),
            Aim::Nobody => Vec::new(),
        }
    }

    /// The links that a partition cuts.
    pub(super) fn cuts(&self, fault: &Fault, hit: &[Key]) -> Vec<Cut> {
        let both = |a: Key, b: Key| [Cut::Link(a, b), Cut::Link(b, a)];
        let sides = |side: u64| {
            let (one, other): (Vec<(usize, &Key)>, Vec<_>) = hit
                .iter()
                .enumerate()
                .partition(|(i, _)| side >> i & 1 == 0);
            let pairs = one.into_iter().flat_map(move |(_, a)| {
                let other = other.clone();
                other.into_iter().map(move |(_, b)| (*a, *b))
            });
            pairs.flat_map(move |(a, b)| both(a, b)).collect()
        };
        match fault {
            Fault::Isolate(_) => hit
                .iter()
                .flat_map(|key| [Cut::Hearing(*key), Cut::Speech(*key)])
                .collect(),
            Fault::OneWay { hears: true, .. } => hit.iter().map(|k| Cut::Speech(*k)).collect(),
            Fault::OneWay { hears: false, .. } => hit.iter().map(|k| Cut::Hearing(*k)).collect(),
            Fault::CutFromPeers(who) => {
                let mut peers = self.members(who.group);
                peers.retain(|peer| !hit.contains(peer));
                let pairs = hit.iter().flat_map(|a| peers.iter().map(|b| (*a, *b)));
                pairs.flat_map(|(a, b)| both(a, b)).collect()
            }
            Fault::Split { side, .. } | Fault::SplitAll { side } => sides(*side),
            Fault::Bridge { a, b, .. } => {
                let key = |n: u64| hit.get(n.wrapping_sub(1) as usize).copied();
                match (key(*a), key(*b)) {
                    (Some(a), Some(b)) if a != b => both(a, b).into(),
                    _ => Vec::new(),
                }
            }
            // Each member hears the next and the previous one. In a group of three that is
            // everybody, so there one direction of the ring is cut.
            Fault::Ring { .. } => {
                let count = hit.len();
                let apart = |i: usize, j: usize| match (j + count - i) % count {
                    0 | 1 => false,
                    d if count > 3 => d != count - 1,
                    _ => true,
                };
                let pairs = (0..count).flat_map(|i| (0..count).map(move |j| (i, j)));
                let cut = pairs.filter(|(i, j)| apart(*i, *j));
                cut.map(|(i, j)| Cut::Link(hit[i], hit[j])).collect()
            }
            _ => Vec::new(),
        }
    }
}
