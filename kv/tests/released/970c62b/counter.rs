//! A replicated counter: a state machine of your own, and three members that talk over the loopback
//! interface.
//!
//! Run it with `cargo run -p raft --example counter`.

use bytes::Bytes;
use raft::replica::Options;
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Machine, Replica};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use world::disk::Disk;
use world::net::Server;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A command is the number to add, as eight bytes, big-endian. The reply is the new sum, in the
/// same format.
struct Counter;

fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_be_bytes)
}

impl Machine for Counter {
    fn load(&mut self, _rows: &Rows) -> Result<(), StoreError> {
        Ok(()) // There is no cache to rebuild.
    }

    fn apply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError> {
        let sum = number(&self.read(rows, at.time_ms, b"")?).wrapping_add(number(command));
        rows.put(b"sum", &sum.to_be_bytes())?;
        Ok(Bytes::copy_from_slice(&sum.to_be_bytes()))
    }

    fn read(&self, rows: &Rows, _: u64, _query: &[u8]) -> Result<Bytes, StoreError> {
        Ok(rows.get(b"sum")?.unwrap_or_default())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::temp_dir().join(format!("counter-{}", std::process::id()));

    // Bind all ports first, so that each member knows the addresses of the others.
    let mut servers = BTreeMap::new();
    for node in 1..=3 {
        servers.insert(node, Server::bind("127.0.0.1:0", Default::default()).await?);
    }
    let peers: BTreeMap<u64, String> = servers
        .iter()
        .map(|(node, server)| (*node, server.local_addr().to_string()))
        .collect();

    // `end` resolves when the replica has stopped or failed. Dropping it would abort the replica.
    let mut members = Vec::new();
    for (node, server) in servers {
        let disk = Disk::real(directory.join(node.to_string()))?;
        let options = Options::new(1, node, peers.clone());
        let (replica, end) = Replica::start(options, disk, Counter).await?;
        tokio::spawn(server.serve(Arc::new(replica.clone())));
        members.push((replica, end));
    }

    let leader = loop {
        let leads = members.iter().find(|(replica, _)| replica.is_leader());
        if let Some((replica, _)) = leads {
            break replica;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };

    // Only the leader accepts commands.
    for n in [1u64, 2, 3] {
        let sum = leader
            .propose(Bytes::copy_from_slice(&n.to_be_bytes()), TIMEOUT)
            .await?;
        println!("+ {n} = {}", number(&sum));
    }

    // All members answer linearizable reads.
    for (replica, _) in &members {
        let sum = replica.read(Bytes::new(), TIMEOUT).await?;
        println!("node {} reads {}", replica.identity().node, number(&sum));
    }
    std::fs::remove_dir_all(directory)?;
    Ok(())
}
