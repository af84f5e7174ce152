//! The Raft task of a group of one member. The test plays the log task and the apply task.

use super::*;
use crate::log::{Log, LogOptions, LogOwner};
use crate::replica::apply::events::{Apply, Asked, Query, Waiter};
use crate::replica::consensus::events::{Event, Internal};
use crate::replica::log_task::LogOp;
use crate::replica::net::peers::Peers;
use crate::replica::net::wire::wrap;
use crate::replica::shared::Shared;
use crate::replica::test_fixtures::{disk, options, shared};
use crate::store::Stamp;
use bytes::Bytes;
use raft_protocol::{Core, HardState, Membership, SnapshotMeta, Start, Write};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use world::clock::timeout;
use world::testing::block_on_test;

/// A Raft task that leads, and what it sends to the other tasks.
struct Leader {
    shared: Arc<Shared>,
    writes: mpsc::UnboundedReceiver<LogOp>,
    applies: mpsc::UnboundedReceiver<Apply>,
}

impl Leader {
    /// The next write to the log, or `None` if there is none within five seconds.
    async fn write(&mut self) -> Option<Write> {
        match timeout(Duration::from_secs(5), self.writes.recv()).await {
            Ok(Some(LogOp::Write(write))) => Some(write),
            _ => None,
        }
    }

    /// Reports the write as synced, and its entries as applied when the Raft task sends them.
    async fn carry_out(&mut self, write: &Write) {
        self.shared.raft.notify(Internal::Persisted(write.number));
        let mut left = write.entries.len();
        while left > 0 {
            if let Some(Apply::Entries(batch)) = self.applies.recv().await {
                left -= batch.len();
                for waiter in batch.iter().filter_map(|c| c.waiter.as_ref()) {
                    (self.shared.measures).wrote(&waiter.watch, world::clock::now());
                }
                let bytes = batch.iter().map(|c| c.entry.size()).sum();
                self.shared.raft.notify(Internal::Applied { bytes });
            }
        }
    }

    async fn propose(&self, bytes: usize) {
        let (reply, _) = oneshot::channel();
        let admission = self.shared.flow.admission();
        let admitted = admission.pass(0, |admitted| async { admitted }).await;
        let waiter = Waiter {
            reply,
            typed: None,
            watch: self.shared.measures.stopwatch(),
            _admitted: admitted.expect("there is space"),
        };
        let command = wrap(&vec![7; bytes]);
        assert!(
            self.shared
                .raft
                .ask(Event::Propose { command, waiter })
                .await
        );
    }
}

/// A leader whose first entry is applied.
async fn leader() -> Leader {
    let disk = disk("a");
    let (shared, ends) = shared(&disk, options(BTreeMap::new()), &Stamp::default());
    let owner = LogOwner {
        group: 1,
        node: 1,
        disk: 1,
    };
    let base = SnapshotMeta {
        membership: Membership {
            voters: BTreeMap::from([(1, 1)]),
            ..Membership::default()
        },
        ..SnapshotMeta::default()
    };
    let log = Log::open(&disk.disk(), owner, LogOptions::default(), &base);
    let core = Core::new(Start {
        id: 1,
        settings: shared.options.settings(),
        seed: 1,
        hard_state: HardState::default(),
        base,
        entries: Vec::new(),
        applied: 0,
        commit: 0,
        bootstrapped: true,
        state_lost: false,
    });
    let (ops, writes) = mpsc::unbounded_channel();
    let reader = log.expect("the log opens").0.reader();
    let peers = Peers::new(shared.clone());
    let (inbox, internal) = (ends.inbox, ends.internal);
    let raft = Consensus::new(shared.clone(), core, peers, ops, reader, inbox, internal, 0);
    tokio::spawn(raft.run());
    let mut leader = Leader {
        shared,
        writes,
        applies: ends.apply,
    };
    // It writes its vote, and then the first entry of its term.
    for _ in 0..3 {
        if let Some(write) = leader.write().await {
            leader.carry_out(&write).await;
            if !write.entries.is_empty() {
                return leader;
            }
        }
    }
    panic!("it does not lead");
}

/// Nothing may be applied until a flush is complete. So no command enters the log, and reads need
/// not wait. The log is written nevertheless, to find out whether the disk hangs.
#[test]
fn reads_do_not_wait_for_commands_that_cannot_be_applied() {
    block_on_test(async {
        let mut leader = leader().await;
        leader.shared.apply.publish_budget(0);
        leader.propose(1 << 20).await;

        let (reply, _answer) = oneshot::channel();
        let query = Asked::Bytes(Bytes::new());
        assert!(
            leader
                .shared
                .raft
                .ask(Event::Read(Query::new(query, reply)))
                .await
        );
        match leader.applies.recv().await {
            Some(Apply::Reads { index, .. }) => assert_eq!(index, 1),
            _ => panic!("the read is sent first"),
        }
        for _ in 0..3 {
            let write = leader.write().await.expect("the disk is checked");
            assert!(write.entries.is_empty(), "no command is written");
            leader.carry_out(&write).await;
        }

        leader.shared.apply.publish_budget(1);
        let write = leader.write().await.expect("the command is proposed");
        assert_eq!(write.entries.len(), 1);
    });
}

/// Many long commands at once are spread over several writes, and only as many are written as may
/// be committed and not applied.
#[test]
fn long_commands_are_written_some_at_a_time() {
    block_on_test(async {
        let mut leader = leader().await;
        for _ in 0..20 {
            leader.propose(1 << 20).await;
        }
        let mut writes = Vec::new();
        while let Some(write) = leader.write().await {
            assert_eq!(write.entries.len(), 1);
            writes.push(write);
        }
        assert_eq!(writes.len() * WRITE_BYTES, AHEAD_BYTES);

        for write in &writes {
            leader.carry_out(write).await;
        }
        assert!(leader.write().await.is_some(), "the others follow");
    });
}

/// A command waits for a flush, and then for the disk. Each wait shows in its own stage.
#[test]
fn a_wait_is_counted_in_the_stage_that_waits() {
    block_on_test(async {
        const WAIT: Duration = Duration::from_millis(50);
        let mut leader = leader().await;
        leader.shared.apply.publish_budget(0);
        leader.propose(1).await;
        world::clock::sleep(WAIT).await;
        leader.shared.apply.publish_budget(1 << 20);
        loop {
            let write = leader.write().await.expect("the command is proposed");
            world::clock::sleep(WAIT).await;
            leader.carry_out(&write).await;
            if !write.entries.is_empty() {
                break;
            }
        }
        let measures = &leader.shared.measures;
        let stages = measures.write_stages().map(|(_, times)| times.read().sum());
        let stages: Vec<Duration> = stages.collect();
        assert!(stages[0] >= WAIT && stages[1] >= WAIT, "{stages:?}");
        assert_eq!(stages[2], Duration::ZERO, "it has no followers");
        assert_eq!(measures.elections.get(), 1);
    });
}
