//! Compares the start that a peer shows with those that were met before.

use super::{Identity, name_of};
use crate::advice;

/// Result of comparing a peer's hello with what is known of that peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerCheck {
    /// This start of the peer is already recorded.
    Known,
    /// The identity has changed. It must be saved before the peer is trusted.
    Updated,
    /// The peer is refused, for this reason. Nothing has changed.
    Refused(String),
}

impl Identity {
    /// Checks the start that a peer shows in its hello, and records it if it is new.
    ///
    /// Refuses a node with another disk than before, and a disk that belongs to another node. Also
    /// refuses an older image of a known disk, even if that image was started several times since.
    /// `before` holds the peer's earlier nonces, as [`Identity::before`] does.
    pub fn check_peer(
        &mut self,
        node: u64,
        disk: u128,
        boot: u64,
        nonce: u64,
        before: &[u64],
    ) -> PeerCheck {
        let who = name_of(self.group, node);
        if node == self.node || disk == self.disk {
            if (node, disk, boot, nonce) == (self.node, self.disk, self.boot, self.nonce) {
                return PeerCheck::Known;
            }
            return PeerCheck::Refused(format!(
                "{who} with disk {disk:032x}, boot {boot}, is a copy of this node: {}, disk {:032x}, boot {}",
                name_of(self.group, self.node),
                self.disk,
                self.boot
            ));
        }
        if self.met.get(&node).is_some_and(|known| *known != disk) {
            world::mark!("identity: an emptied directory is refused");
            return PeerCheck::Refused(advice::emptied(self.group, node));
        }
        let other = self.met.iter().find(|(n, d)| **n != node && **d == disk);
        let other = other.map(|(other, _)| *other);
        // An emptied member shows its old number until it is admitted under a new one.
        let is_later = !self.initial.is_empty() && !self.initial.contains_key(&node);
        let admitted = other.is_some_and(|other| other < node && is_later);
        if let Some(other) = other.filter(|_| !admitted) {
            return PeerCheck::Refused(format!(
                "{who} shows up with disk {disk:032x}, which is that of {}: a copied directory",
                name_of(self.group, other)
            ));
        }
        if let Some(reason) = self.older_image(disk, boot, nonce, before) {
            let reason = format!("{who} {reason}");
            return PeerCheck::Refused(advice::outdated(self.group, node, &reason));
        }
        let known = self.boots.get(&disk) == Some(&(boot, nonce));
        if known && self.met.contains_key(&node) {
            return PeerCheck::Known;
        }
        self.met.retain(|_, known| *known != disk);
        self.met.insert(node, disk);
        self.boots.insert(disk, (boot, nonce));
        PeerCheck::Updated
    }

    /// Why this start must come from an older image of the disk than the start that was met, if it
    /// does.
    fn older_image(&self, disk: u128, boot: u64, nonce: u64, before: &[u64]) -> Option<String> {
        match self.boots.get(&disk) {
            Some((seen, _)) if boot < *seen => {
                world::mark!("identity: a lower boot number is refused");
                Some(format!(
                    "shows up in boot {boot} of its disk and was met in boot {seen}: \
                     an older image of the disk"
                ))
            }
            Some((seen, known)) if boot == *seen && nonce != *known => {
                world::mark!("identity: the same boot number with another nonce is refused");
                Some(format!(
                    "shows up in boot {boot} of its disk with nonce {nonce:016x} and was met in \
                     the same boot with nonce {known:016x}: an older image of the disk"
                ))
            }
            Some((seen, known)) if past(boot, *seen, before).is_some_and(|n| n != *known) => {
                world::mark!("identity: a start that was met is not in the disk's past");
                Some(format!(
                    "shows up in boot {boot} of its disk and was met in boot {seen} with a nonce \
                     that is not in its past: an older image of the disk, started several times"
                ))
            }
            _ => None,
        }
    }
}

/// The nonce that a disk in start `boot` reports for its earlier start `seen`; `None` when `before`
/// does not reach back that far.
fn past(boot: u64, seen: u64, before: &[u64]) -> Option<u64> {
    let back = boot.checked_sub(seen)?.checked_sub(1)?;
    before.get(usize::try_from(back).ok()?).copied()
}
