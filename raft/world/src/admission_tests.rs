use super::*;
use crate::clock::{sleep, sleep_until};
use crate::sync::spawn;
use crate::testing::block_on_test;

const TIMEOUT: Duration = Duration::from_secs(4);

fn request(groups: u64, flow: u64) -> Request {
    Request {
        class: (Work::Transactions, groups),
        flow,
        commands: 1,
        weight: 1,
        least: 8,
        target: TIMEOUT / 8,
        patience: TIMEOUT / 2,
        deadline: now() + TIMEOUT,
    }
}

/// What clients have seen: the time from the admission of each success, and the refusals.
#[derive(Default)]
struct Seen {
    took: Vec<Duration>,
    waited: Vec<Duration>,
    refused: u64,
}

/// Clients that each await their reply, for ten seconds. The server takes `cost` for each command,
/// one after the other, and its replies take 20 ms more.
async fn offer(gate: &Gate, flows: &[u64], cost: Duration) -> BTreeMap<u64, Seen> {
    let (end, free) = (now() + Duration::from_secs(10), Arc::new(Mutex::new(now())));
    let seen = Arc::new(Mutex::new(BTreeMap::<u64, Seen>::new()));
    let client = |flow: &u64| {
        let (gate, flow, free, seen) = (gate.clone(), *flow, free.clone(), seen.clone());
        spawn(async move {
            while now() < end {
                let asked = now();
                let Ok(permit) = gate.enter(request(1, flow)).await else {
                    lock(&seen).entry(flow).or_default().refused += 1;
                    continue;
                };
                let (began, done) = (now(), now().max(*lock(&free)) + cost);
                *lock(&free) = done;
                sleep_until(done + Duration::from_millis(20)).await;
                permit.finish(1);
                let mut seen = lock(&seen);
                let own = seen.entry(flow).or_default();
                own.took.push(began.elapsed());
                own.waited.push(began - asked);
            }
        })
    };
    for task in Vec::from_iter(flows.iter().map(client)) {
        task.await.expect("no panic");
    }
    std::mem::take(&mut *lock(&seen))
}

#[test]
fn admitted_work_takes_about_the_target_and_the_server_stays_busy() {
    block_on_test(async {
        for (clients, is_overloaded) in [(100, false), (300, false), (3000, true)] {
            let gate = Gate::default();
            let (flows, observer) = (vec![1; clients], gate.clone());
            let is_refusing = spawn(async move {
                sleep(TIMEOUT * 5 / 4).await;
                observer.is_refusing()
            });
            let seen = offer(&gate, &flows, Duration::from_millis(5)).await;
            let (Seen { took, refused, .. }, counts) = (&seen[&1], gate.counts(Work::Transactions));
            assert!(took.len() > 1950, "{} of {clients}", took.len());
            assert!(took.iter().all(|time| *time < TIMEOUT / 6), "{clients}");
            assert_eq!(*refused > 0, is_overloaded);
            assert_eq!(is_refusing.await.expect("no panic"), is_overloaded);
            sleep(TIMEOUT).await;
            assert!(!gate.is_refusing());
            let (admitted, refused) = (took.len() as u64, *refused);
            let waiting = 0;
            assert_eq!(
                counts,
                Counts {
                    admitted,
                    waiting,
                    refused,
                    stalled: 0
                }
            );
        }
    });
}

#[test]
fn under_overload_most_admitted_work_has_most_of_its_time_left() {
    block_on_test(async {
        let seen = offer(&Gate::default(), &[1; 3000], Duration::from_millis(5)).await;
        let waited = &seen[&1].waited;
        let fresh = waited.iter().filter(|time| **time < TIMEOUT / 4).count();
        assert!(fresh > waited.len() / 2, "{fresh} of {}", waited.len());
    });
}

#[test]
fn the_flood_of_one_client_gets_no_command_of_another_refused() {
    block_on_test(async {
        let flows = [vec![1; 3000], vec![2]].concat();
        let seen = offer(&Gate::default(), &flows, Duration::from_millis(5)).await;
        assert!(seen[&1].refused > 0 && seen[&2].refused == 0 && seen[&2].took.len() > 15);
    });
}

#[test]
fn work_waits_through_a_failover_and_keeps_no_other_group_waiting() {
    block_on_test(async {
        let (gate, mut stuck) = (Gate::default(), Vec::new());
        for _ in 0..8 {
            stuck.push(gate.enter(request(1, 0)).await.expect("there is room"));
        }
        assert_eq!(
            gate.enter(request(1, 0)).await.err(),
            Some(Refusal::Stalled)
        );
        let counts = gate.counts(Work::Transactions);
        assert_eq!((counts.stalled, counts.refused), (1, 0));
        assert!(gate.enter(request(2, 0)).await.is_ok());
        spawn(async move {
            sleep(TIMEOUT * 3 / 4).await;
            drop(stuck);
        });
        assert!(gate.enter(request(1, 0)).await.is_ok());
    });
}

#[test]
fn plain_writes_keep_a_shorter_queue_while_transactions_wait() {
    block_on_test(async {
        let gate = Gate::default();
        let write = |weight| Request {
            class: (Work::Writes, 1),
            weight,
            ..request(1, 0)
        };
        let admitted_at_once = || {
            let all = Vec::from_iter((0..1000).map(|_| gate.line_up(&write(1))));
            all.iter().filter(|permit| permit.place.is_none()).count()
        };
        gate.line_up(&write(400)).finish(400);
        assert_eq!(admitted_at_once(), 404);
        let transactions = Vec::from_iter((0..9).map(|_| gate.line_up(&request(1, 0))));
        assert_eq!(admitted_at_once(), 104);
        drop(transactions);
        assert_eq!(admitted_at_once(), 404);
    });
}
