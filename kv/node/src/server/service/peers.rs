//! Answers what [other kv servers tell and ask](crate::server::peers).

use super::KvService;
use crate::server::peers::{Request, SentinelState};
use bytes::Bytes;
use world::codec::{decode_versioned, encode_versioned};

/// A leader vouches for a member that has answered within so many milliseconds.
const HEARD_MS: u64 = 500;

impl KvService {
    pub(super) fn answer_peer(&self, body: &[u8]) -> Bytes {
        match decode_versioned(body) {
            Some(Request::Used(hashes)) => self.shared.limits().other_reads.add(hashes),
            Some(Request::SentinelState) => {
                let group = self.replica.members();
                let is_heard = |member: &&raft_api::Member| {
                    member.silent_ms.is_some_and(|ms| ms < HEARD_MS)
                        || group.leader == Some(member.node)
                };
                let hears = group
                    .members
                    .iter()
                    .filter(is_heard)
                    .map(|member| member.node);
                let hears = hears.filter(|node| *node != group.node).collect();
                let state = world::sync::lock(&self.sentinel_state).clone();
                return encode_versioned(&SentinelState { hears, ..state });
            }
            Some(Request::Cursor(index, id, action)) => {
                return encode_versioned(&self.searcher.cursors.act(index, id, action, true));
            }
            None => {}
        }
        Bytes::new()
    }
}
