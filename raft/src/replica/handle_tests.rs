//! The handle of a replica without running tasks: what it accepts, what it refuses, and in which
//! order requests reach the inbox.

use super::*;
use crate::identity::{self, Identity};
use crate::replica::consensus::events::INBOX;
use crate::replica::flow::admission::COMMAND_BYTES;
use crate::replica::net::wire::{Answer, Call, decode, encode, encode_messages, unwrap};
use crate::replica::shared::Receivers;
use crate::replica::test_fixtures::{NoopMachine, disk, options, shared};
use crate::store::Stamp;
use raft_protocol::{Body, Entry, Message, Payload};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use world::net::{Hello, PROTOCOL};
use world::testing::block_on_test;

fn peer() -> Hello {
    Hello {
        protocol: PROTOCOL,
        cluster: None,
        group: Some(1),
        node: 2,
        disk: 2,
        boot: 1,
        nonce: 1,
        to: None,
        before: Vec::new(),
        level: 1,
        address: String::new(),
        era: 0,
        next: 0,
        registered: false,
        first_release: false,
        ..Hello::server()
    }
}

/// A replica without tasks: events stay in the inbox.
fn replica() -> (Replica<NoopMachine>, Receivers) {
    let peers = BTreeMap::from([(1, "a:1".to_owned()), (2, "b:1".to_owned())]);
    let (shared, ends) = shared(&disk("handle"), options(peers), &Stamp::default());
    (Replica::new(shared), ends)
}

fn append(entries: impl IntoIterator<Item = Body>) -> Bytes {
    let entries = (1..).zip(entries).map(|(index, body)| Entry {
        term: 1,
        index,
        body,
    });
    let append = Message::Append {
        term: 1,
        prev_index: 0,
        prev_term: 0,
        commit: 0,
        entries: entries.collect(),
    };
    encode_messages(&[append], Default::default())
}

/// Sends a batch of messages again and again. Returns how many were accepted.
fn fill(replica: &Replica<NoopMachine>, ends: &Receivers, body: &Bytes) -> usize {
    loop {
        let before = ends.inbox.len();
        replica.mail(&peer(), body.clone());
        if ends.inbox.len() == before {
            return before;
        }
    }
}

/// A leader sends large appends while the Raft task is stuck. Their bytes limit them long before
/// their number does, and space is free again as soon as one is taken.
#[test]
fn messages_that_wait_are_bounded_in_bytes() {
    let (replica, mut ends) = replica();
    let body = append([Body::Command(vec![7; 1 << 20].into())]);
    let taken = fill(&replica, &ends, &body);
    assert!(taken * body.len() <= max_mail_bytes(), "{taken} of them");
    assert!(
        (taken + 2) * body.len() > max_mail_bytes(),
        "{taken} of them"
    );

    drop(ends.inbox.try_recv().expect("they are there"));
    replica.mail(&peer(), body.clone());
    assert_eq!(ends.inbox.len(), taken);

    // A small message still fits when a large one does not.
    replica.mail(&peer(), append([]));
    assert_eq!(ends.inbox.len(), taken + 1);
}

/// MessageBatch that is small on the wire and large in memory counts with its size in memory.
#[test]
fn messages_count_with_their_size_in_memory() {
    let (replica, ends) = replica();
    let body = append((0..100_000).map(|_| Body::Noop));
    let taken = fill(&replica, &ends, &body);
    assert!(taken * 100_000 * 32 <= max_mail_bytes(), "{taken} of them");
    assert!(taken > 10);
}

/// The number of waiting batches is limited as well.
#[test]
fn messages_that_wait_are_bounded_in_number() {
    let (replica, ends) = replica();
    assert_eq!(fill(&replica, &ends, &append([])), INBOX);
}

/// A member announces its start until the peer has recorded it. It is not enough that the peer
/// knows the disk from an earlier start: if the peer then lost power, nobody would know of the new
/// one.
#[test]
fn only_a_recorded_start_is_answered_with_met() {
    block_on_test(async {
        let (replica, _ends) = replica();
        let handshake = |hello: Hello| {
            let body = encode(&Call::Meet { disk: hello.disk });
            let answer = replica.call(&hello, Duration::from_secs(1), body);
            async move { decode::<Answer>(&answer.await).expect("an answer") }
        };
        assert!(matches!(handshake(peer()).await, Answer::Met { disk: 1 }));

        // The peer starts again. The record becomes durable only after its first call.
        let (boot, nonce) = (2, 9);
        let later = Hello {
            boot,
            nonce,
            ..peer()
        };
        assert!(matches!(handshake(later.clone()).await, Answer::Refused(_)));
        let record = |own: &mut Identity| {
            own.boots.insert(2, (boot, nonce));
        };
        replica.shared.identity.update(record).await.unwrap();
        assert!(matches!(handshake(later).await, Answer::Met { disk: 1 }));

        // Its earlier start is refused from then on.
        assert!(matches!(handshake(peer()).await, Answer::Refused(_)));
    });
}

/// Requests that a client sends at once reach the inbox in that order, whatever the order in which
/// they are polled later. This holds when the connection's task has used up its cooperative budget,
/// and when the inbox is full.
#[test]
fn requests_enter_in_the_order_they_came() {
    for waiting in [0, INBOX - 3] {
        block_on_test(async move {
            let (replica, mut ends) = replica();
            for _ in 0..waiting {
                replica.mail(&peer(), append([]));
            }
            let ask = |n: u64| {
                let (replica, body) = (replica.clone(), Bytes::from(n.to_string()));
                async move {
                    let time = Duration::from_secs(60);
                    match n % 2 {
                        0 => drop(replica.propose(body, time).await),
                        _ => drop(replica.read(body, time).await),
                    }
                }
            };
            let mut asked: Vec<_> = (0..512).map(|n| Box::pin(ask(n))).collect();
            let mut poll = async |backwards: bool| {
                poll_fn(|cx| {
                    if backwards {
                        for request in asked.iter_mut().rev() {
                            assert!(request.as_mut().poll(cx).is_pending(), "nobody answers");
                        }
                    } else {
                        for request in &mut asked {
                            assert!(request.as_mut().poll(cx).is_pending(), "nobody answers");
                        }
                    }
                    Poll::Ready(())
                })
                .await;
                tokio::task::yield_now().await;
            };

            poll(false).await;
            let full = INBOX.min(waiting + 512);
            assert_eq!(ends.inbox.len(), full, "tokio's budget does not stop them");

            // Take them a few at a time, and poll the others in the opposite order.
            let (mut came, mut waiters) = (Vec::new(), Vec::new());
            while came.len() < 512 {
                for _ in 0..4 {
                    match ends.inbox.try_recv() {
                        Ok(Event::Propose { command, waiter }) => {
                            came.push(Bytes::copy_from_slice(inside(&command)));
                            waiters.push(waiter.reply);
                        }
                        Ok(Event::Read(query)) => {
                            if let Asked::Bytes(bytes) = query.query {
                                came.push(bytes);
                            }
                            std::mem::forget(query.reply);
                        }
                        _ => {}
                    }
                }
                poll(true).await;
            }
            let order: Vec<_> = (0..512).map(|n: u64| Bytes::from(n.to_string())).collect();
            assert_eq!(came, order);
        });
    }
}

type Proposal = Pin<Box<dyn Future<Output = Result<Bytes, ProposeError>>>>;

/// A proposal, polled once.
async fn proposed(replica: &Replica<NoopMachine>, command: Vec<u8>, own: bool) -> Proposal {
    let (replica, time) = (replica.clone(), Duration::from_secs(60));
    let mut proposal: Proposal = Box::pin(async move {
        match own {
            true => replica.propose_own(command.into(), time).await,
            false => replica.propose(command.into(), time).await,
        }
    });
    poll_fn(|cx| Poll::Ready(proposal.as_mut().poll(cx).is_pending())).await;
    proposal
}

/// Polls all proposals in order, and drops those that are complete.
async fn poll_all(proposals: &mut Vec<Proposal>) {
    poll_fn(|cx| {
        proposals.retain_mut(|proposal| proposal.as_mut().poll(cx).is_pending());
        Poll::Ready(())
    })
    .await;
}

/// The command in an envelope.
fn inside(command: &Payload) -> &[u8] {
    unwrap(&command.0).expect("it is wrapped").1
}

/// Takes the commands from the inbox and returns their lengths. Their clients keep waiting.
fn came(ends: &mut Receivers, waiters: &mut Vec<Waiter>) -> Vec<usize> {
    let mut lengths = Vec::new();
    while let Ok(event) = ends.inbox.try_recv() {
        if let Event::Propose { command, waiter } = event {
            lengths.push(inside(&command).len());
            waiters.push(waiter);
        }
    }
    lengths
}

/// Short commands cost work as well, so only a few thousand of them wait to be applied.
#[test]
fn short_commands_that_wait_are_bounded_in_number() {
    block_on_test(async {
        let (replica, mut ends) = replica();
        let most = replica.shared.options.max_uncommitted_bytes / (COMMAND_BYTES + 1);
        assert!(most < INBOX, "the inbox is not the limit here");
        let mut waiting = Vec::new();
        for _ in 0..most + 100 {
            waiting.push(proposed(&replica, vec![7], false).await);
        }
        assert_eq!(ends.inbox.len(), most);

        // When one has its reply, the next one enters.
        let mut waiters = Vec::new();
        came(&mut ends, &mut waiters);
        waiters.truncate(most - 1);
        poll_all(&mut waiting).await;
        assert_eq!(ends.inbox.len(), 1);
    });
}

/// Commands are admitted in the order in which they arrived. Short ones do not overtake a long one
/// that waits for space.
#[test]
fn a_long_command_is_not_overtaken_forever() {
    block_on_test(async {
        let (replica, mut ends) = replica();
        let (short, long) = (1 << 20, 8 << 20);
        let mut proposals = Vec::new();
        for _ in 0..31 {
            proposals.push(proposed(&replica, vec![7; short], false).await);
        }
        let mut waiters = Vec::new();
        assert_eq!(came(&mut ends, &mut waiters), [short; 31]);

        // There is space for the short one, but the long one is first.
        proposals.push(proposed(&replica, vec![7; long], false).await);
        proposals.push(proposed(&replica, vec![7; 100], false).await);
        for _ in 0..8 {
            assert_eq!(came(&mut ends, &mut waiters), [0usize; 0]);
            waiters.remove(0);
            poll_all(&mut proposals).await;
        }
        assert_eq!(came(&mut ends, &mut waiters), [long, 100]);
    });
}

/// Commands of the server itself do not wait for those of clients.
#[test]
fn own_commands_have_a_limit_of_their_own() {
    block_on_test(async {
        let (replica, mut ends) = replica();
        let mut waiters = Vec::new();
        let _flood: Vec<Proposal> = {
            let mut flood = Vec::new();
            for _ in 0..40 {
                flood.push(proposed(&replica, vec![7; 1 << 20], false).await);
            }
            flood
        };
        let full = came(&mut ends, &mut waiters);
        assert!(full.len() < 40, "the rest waits");

        let _own = proposed(&replica, vec![7; 240 << 10], true).await;
        assert_eq!(came(&mut ends, &mut waiters), [240 << 10]);
    });
}

/// A command that was not admitted before its deadline has certainly not been appended.
#[test]
fn a_command_that_is_not_admitted_is_busy_at_its_deadline() {
    block_on_test(async {
        let (replica, mut ends) = replica();
        let mut waiters = Vec::new();
        let mut flood = Vec::new();
        for _ in 0..32 {
            flood.push(proposed(&replica, vec![7; 1 << 20], false).await);
        }
        came(&mut ends, &mut waiters);

        // 32 commands of 1 MiB do not quite fit, so one of them already waits.
        let wait = Duration::from_millis(20);
        let refused = replica.propose(Bytes::from_static(b"x"), wait).await;
        assert!(matches!(refused, Err(ProposeError::Busy)), "{refused:?}");
        assert_eq!(came(&mut ends, &mut waiters), [0usize; 0]);

        // An admitted command without a reply may take effect.
        drop((flood, waiters));
        let unknown = replica.propose(Bytes::from_static(b"x"), wait).await;
        assert!(
            matches!(unknown, Err(ProposeError::Unknown(_))),
            "{unknown:?}"
        );
    });
}

/// A server that was admitted starts again in the same process. Changes of the identity that the
/// ended replica still wanted to make must not undo what the next start has written: with an old
/// boot number, the others would take the directory for a copy.
#[test]
fn an_ended_replica_does_not_write_its_identity() {
    block_on_test(async {
        let disk = disk("again");
        let alone = options(BTreeMap::from([(1, "a:1".to_owned())]));
        let started = Replica::start(alone, disk.disk(), NoopMachine).await;
        let (replica, running) = started.unwrap_or_else(|error| panic!("{error}"));
        let change = |n: u64| {
            let replica = replica.clone();
            tokio::spawn(async move { replica.set_controllers(vec![n.to_string()]).await })
        };
        let waiting: Vec<_> = (0..50).map(change).collect();
        tokio::task::yield_now().await;
        replica.stop();
        running.await.expect("it was asked to stop");

        let start = || {
            identity::open(&disk.disk(), 1, 1)
                .expect("nobody uses it")
                .0
        };
        assert_eq!(start().boot, 2);
        for change in waiting.into_iter().chain([change(50)]) {
            change.await.expect("it ends");
        }
        assert_eq!(start().boot, 3);
    });
}

/// Members can move without a change of the membership, by their flags. The next leader's addresses
/// must then count as newer, also if it has compacted less of its log than the one before.
#[test]
fn the_addresses_of_a_later_leader_are_newer() {
    let at = |base, leads_from, commit| {
        let (replica, _ends) = replica();
        let shared = &replica.shared;
        shared.raft.publish(shared.raft.status(), Some(leads_from));
        let mut known = shared.members.known().clone();
        (known.index, known.committed, known.commit) = (base, true, commit);
        shared.members.publish(known);
        replica.committed_addresses().map(|(at, _)| at)
    };
    let before = at(600, 640, 650);
    assert!(before.is_some());
    assert!(at(500, 651, 651) > before);
    assert_eq!(at(500, 651, 650), None, "it may not know the newest yet");
}

/// The controllers refuse a group that names a server twice.
#[test]
fn a_member_and_its_successor_at_one_address_are_one_server() {
    let (replica, _ends) = replica();
    let addresses = |all: &[(u64, &str)]| all.iter().map(|(n, a)| (*n, a.to_string())).collect();
    let mut known = replica.shared.members.known().clone();
    let membership = &mut known.membership;
    membership.outgoing = [(1, 11), (2, 12), (3, 13)].into();
    membership.voters = [(1, 11), (4, 14)].into();
    membership.addresses = addresses(&[(1, "a:1"), (2, "b:1"), (3, "c:1"), (4, "c:1")]);
    replica.shared.members.publish(known);
    let expected = addresses(&[(1, "a:1"), (2, "b:1"), (4, "c:1")]);
    assert_eq!(replica.addresses(), expected);
}

/// A command has waited, for admission or for the inbox, and may now go ahead. A new one finds
/// space too, before the first is polled again.
#[test]
fn a_new_command_does_not_overtake_one_that_has_waited() {
    for inbox_is_full in [false, true] {
        block_on_test(async move {
            let (replica, mut ends) = replica();
            if inbox_is_full {
                fill(&replica, &ends, &append([]));
            }
            let admission = replica.shared.flow.admission();
            let all = (!inbox_is_full).then(|| admission.try_pass(1 << 30));
            let mut proposals = vec![proposed(&replica, vec![7], false).await];
            let mut waiters = Vec::new();
            assert_eq!(came(&mut ends, &mut waiters), [0; 0]);
            drop(all);

            proposals.push(proposed(&replica, vec![7; 2], false).await);
            poll_all(&mut proposals).await;
            assert_eq!(came(&mut ends, &mut waiters), [1, 2]);
        });
    }
}

fn max_mail_bytes() -> usize {
    crate::replica::Options::new(1, 1, Default::default()).max_mail_bytes
}
