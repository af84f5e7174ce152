//! The cost of the core: a leader and a follower replicate proposals on one thread, without network
//! or disk. `cargo bench -p raft-protocol`.

#![allow(clippy::disallowed_methods)] // measures real time

use raft_protocol::*;
use std::time::Instant;

/// Proposals between two syncs.
const BATCH: u64 = 16;
const PAYLOAD_BYTES: usize = 256;

/// A member of a group of three. The third member is down.
struct Node {
    id: NodeId,
    core: Core,
    /// The number of the newest write.
    written: u64,
}

fn settings() -> Settings {
    Settings {
        election_ticks: 10,
        heartbeat_ticks: 3,
        lease_time: 200,
        grant_time: 250,
        max_append_bytes: 1 << 20,
        max_inflight: 256,
        max_inflight_bytes: 8 << 20,
        max_uncommitted_bytes: 64 << 20,
        cache_bytes: 8 << 20,
        explain: false,
    }
}

impl Node {
    fn new(id: NodeId) -> Node {
        let membership = Membership {
            voters: (1..=3).map(|n| (n, u128::from(n))).collect(),
            ..Membership::default()
        };
        let core = Core::new(Start {
            id,
            settings: settings(),
            seed: id,
            hard_state: HardState::default(),
            base: SnapshotMeta {
                membership,
                ..SnapshotMeta::default()
            },
            entries: Vec::new(),
            applied: 0,
            commit: 0,
            bootstrapped: true,
            state_lost: false,
        });
        let written = 0;
        Node { id, core, written }
    }

    fn step(&mut self, input: Input) -> Vec<Envelope> {
        let output = self.core.step(input);
        if let Some(write) = output.write {
            self.written = write.number;
        }
        output.messages
    }

    /// Reports everything written as durable.
    fn persist(&mut self) -> Vec<Envelope> {
        self.step(Input::Persisted(self.written))
    }

    /// Receives the messages that are for this node.
    fn receive(&mut self, from: NodeId, messages: Vec<Envelope>) -> Vec<Envelope> {
        let mut sent = Vec::new();
        for Envelope { to, message } in messages {
            if to == self.id {
                sent.extend(self.step(Input::Receive { from, message }));
            }
        }
        sent
    }

    /// Forgets the entries that are applied, as after a flush of the state.
    fn compact(&mut self) {
        let status = self.core.status();
        self.step(Input::Compact(status.commit.min(status.synced_index)));
    }
}

/// Delivers messages to the follower, syncs it, and returns what the leader sends upon its answers.
fn exchange(leader: &mut Node, follower: &mut Node, messages: Vec<Envelope>) -> Vec<Envelope> {
    let mut answers = follower.receive(leader.id, messages);
    answers.extend(follower.persist());
    leader.receive(follower.id, answers)
}

fn main() {
    // `cargo test --benches` runs this without the argument: then it only has to work.
    let measure = std::env::args().any(|arg| arg == "--bench");
    let rounds = if measure { 20_000 } else { 100 };
    let (mut leader, mut follower) = (Node::new(1), Node::new(2));

    let mut messages = Vec::new();
    while leader.core.status().role != Role::Leader {
        messages.extend(leader.step(Input::Tick));
        messages = exchange(&mut leader, &mut follower, messages);
        messages.extend(leader.persist());
    }

    let payload = Payload::from(vec![7; PAYLOAD_BYTES]);
    let began = Instant::now();
    for round in 0..rounds {
        for _ in 0..BATCH {
            messages.extend(leader.step(Input::Propose(vec![payload.clone()])));
        }
        messages.extend(leader.persist());
        messages = exchange(&mut leader, &mut follower, messages);
        if round % 64 == 63 {
            leader.compact();
            follower.compact();
        }
    }
    let elapsed = began.elapsed().as_secs_f64();

    let proposals = rounds * BATCH;
    let status = leader.core.status();
    assert!(status.commit > proposals - 2 * BATCH, "{status:?}");
    if measure {
        let rate = proposals as f64 / elapsed;
        println!(
            "{rate:.0} proposals/s of {PAYLOAD_BYTES} bytes, leader and follower on one thread"
        );
    }
}
