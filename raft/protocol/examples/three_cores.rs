//! Three consensus cores in one loop, without network, disk or clock. Prints each decision of each
//! core, with its reason: `cargo run -p raft-protocol --example three_cores`.

use raft_protocol::{Core, HardState, Input, Membership, Role, Settings, SnapshotMeta, Start};
use std::collections::VecDeque;

const NODES: std::ops::RangeInclusive<u64> = 1..=3;

/// A core of a new group of three.
fn core(id: u64) -> Core {
    let membership = Membership {
        voters: NODES.map(|node| (node, u128::from(node))).collect(),
        ..Membership::default()
    };
    Core::new(Start {
        id,
        settings: Settings {
            election_ticks: 10,
            heartbeat_ticks: 2,
            lease_time: 200,
            grant_time: 250,
            max_append_bytes: 1 << 20,
            max_inflight: 8,
            max_inflight_bytes: 8 << 20,
            max_uncommitted_bytes: 8 << 20,
            cache_bytes: 1 << 20,
            explain: true,
        },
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
    })
}

/// Steps one core, then handles everything that follows from it.
fn run(cores: &mut [Core], node: u64, input: Input) {
    let mut inputs = VecDeque::from([(node, input)]);
    while let Some((node, input)) = inputs.pop_front() {
        let output = cores[node as usize - 1].step(input);
        for reason in output.reasons {
            println!("{node}: {reason}");
        }
        // Every write is durable at once.
        if let Some(write) = output.write {
            inputs.push_back((node, Input::Persisted(write.number)));
        }
        for envelope in output.messages {
            let receive = Input::Receive {
                from: node,
                message: envelope.message,
            };
            inputs.push_back((envelope.to, receive));
        }
        if let Some(index) = output.apply_through {
            println!("{node}: applies the log through index {index}");
        }
    }
}

fn main() {
    let mut cores: Vec<Core> = NODES.map(core).collect();

    // All clocks run until an election timeout passes and a leader is elected.
    let leader = loop {
        let leads = |core: &Core| core.status().role == Role::Leader;
        if let Some(at) = cores.iter().position(leads) {
            break at as u64 + 1;
        }
        NODES.for_each(|node| run(&mut cores, node, Input::Tick));
    };

    println!("--- node {leader} leads; it gets a command");
    run(&mut cores, leader, Input::Propose(vec!["x = 1".into()]));
    // The followers learn of the commit with the next message.
    run(&mut cores, leader, Input::Tick);
    let committed = |core: &Core| core.status().commit == 2;
    assert!(cores.iter().all(committed), "every core has committed it");
}
