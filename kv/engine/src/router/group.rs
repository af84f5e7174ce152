//! What the router knows of one group's members, and which of them it asks next. `recover.rs`
//! updates that after each failed attempt.

use std::collections::BTreeMap;
use std::time::Duration;
use world::clock::{Instant, now};

/// A server that could not be reached is skipped for this long, if the group has others.
const AVOID: Duration = Duration::from_millis(500);
/// A member forwards writes to an unreachable leader for this long. Then the client tries the
/// leader again.
const FORWARD: Duration = Duration::from_secs(10);

/// What the client knows of a group's servers.
#[derive(Clone, Default)]
pub struct Group {
    /// The addresses with which the group joined the cluster, by the newest configuration.
    pub joined: Vec<String>,
    /// The group's addresses in the *directory*, which servers keep of where all members are, when
    /// that last changed. Empty if it has none.
    pub located: Vec<String>,
    /// The current addresses: those of `joined`, or newer ones from the directory or the
    /// controllers' record.
    servers: Vec<String>,
    /// The presumed leader, which is asked first. Empty when no server is known.
    leader: String,
    /// Servers that could not be reached, and when to ask them again.
    avoided: BTreeMap<String, Instant>,
    /// A member that forwards writes to a leader which this client cannot reach, and until when.
    forwarder: Option<(String, Instant)>,
}

impl Group {
    /// Takes over the current addresses. If the presumed leader's is gone, the next attempt goes to
    /// a server that has never failed, or else to the one that failed longest ago: each silent
    /// server costs seconds.
    pub fn set_servers(&mut self, servers: &[String]) {
        self.servers = servers.to_vec();
        if !self.servers.contains(&self.leader) {
            let next = servers.iter().min_by_key(|s| self.avoided.get(*s));
            self.leader = next.cloned().unwrap_or_default();
        }
        self.avoided.retain(|server, _| servers.contains(server));
    }

    /// The current addresses.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// The server to ask, and whether to ask it to forward writes. `None` when no server is known.
    pub fn target(&self) -> Option<(String, bool)> {
        if let Some((server, until)) = &self.forwarder
            && now() < *until
            && self.servers.contains(server)
        {
            return Some((server.clone(), true));
        }
        (!self.leader.is_empty()).then(|| (self.leader.clone(), false))
    }

    /// Records a leader that a member named.
    pub fn presume(&mut self, leader: &str) {
        if !leader.is_empty() {
            self.leader = leader.into();
        }
    }

    /// Moves on from `server` to the next member, unless another attempt has already done so.
    pub fn pass_over(&mut self, server: &str) {
        if self.leader == server
            && let Some(next) = self.next_after(server)
        {
            self.leader = next.clone();
        }
    }

    /// Asks `server` to forward writes from now on.
    pub fn forward_through(&mut self, server: &str) {
        self.forwarder = Some((server.to_owned(), now() + FORWARD));
    }

    /// Sends writes to the leader directly again.
    pub fn stop_forwarding(&mut self) {
        self.forwarder = None;
    }

    /// Skips a server that could not be reached.
    pub fn avoid(&mut self, server: &str) {
        self.avoided.insert(server.to_owned(), now() + AVOID);
    }

    /// Whether the server could not be reached a moment ago.
    pub fn is_avoided(&self, server: &str) -> bool {
        self.avoided.get(server).is_some_and(|until| now() < *until)
    }

    /// The next member that is not avoided, or simply the next one when all are.
    fn next_after(&self, server: &str) -> Option<&String> {
        let count = self.servers.len();
        let at = self.servers.iter().position(|s| s == server);
        let from = at.map_or(0, |at| at + 1);
        let row = (0..count).map(|n| &self.servers[(from + n) % count]);
        let mut others = row.filter(|s| *s != server);
        let next = others.clone().next();
        others.find(|s| !self.is_avoided(s)).or(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::testing::block_on_test;

    #[test]
    fn new_addresses_do_not_lead_back_to_silent_servers() {
        block_on_test(async {
            let mut group = Group::default();
            group.set_servers(&["a", "b", "old", "d", "e"].map(String::from));
            for silent in ["a", "b"] {
                assert_eq!(group.target(), Some((silent.into(), false)));
                group.avoid(silent);
                group.pass_over(silent);
            }
            assert_eq!(group.target(), Some(("old".into(), false)));
            group.set_servers(&["a", "b", "new", "d", "e"].map(String::from));
            assert_eq!(group.target(), Some(("new".into(), false)));
        });
    }
}
