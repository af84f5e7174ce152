//! Every state of receipts and of tickets within small bounds.

use explore::search::Limits;
use explore::transactions::tickets::Kind::{Attempt, InOrder, Released, Round};
use explore::transactions::{receipts, tickets};
use std::time::Duration;

const LIMITS: Limits = Limits {
    time: Duration::from_secs(600),
    states: 2_000_000,
};

fn exhaust_receipts(rounds: usize, moves: bool) {
    let bound = receipts::Bound { rounds, moves };
    let (report, values) = receipts::explore(bound, LIMITS);
    println!("{bound:?}: {report}");
    assert!(report.exhausted, "{bound:?}: {report}");
    assert_eq!(Vec::from_iter(values), ["", "a", "ab", "b", "ba"]);
}

#[test]
fn two_leaders_run_the_same_jobs_while_their_home_moves() {
    exhaust_receipts(2, true);
}

#[test]
#[ignore = "long tier"]
fn four_rounds_run_the_same_jobs_while_their_home_moves() {
    exhaust_receipts(4, true);
}

fn exhaust_tickets(all: [(tickets::Kind, &'static [u32]); 3], losses: u8, copies: u8) {
    let bound = tickets::Bound {
        all,
        losses,
        copies,
    };
    let (report, orders) = tickets::explore(bound, LIMITS);
    println!("{bound:?}: {report}");
    assert!(report.exhausted, "{bound:?}: {report}");
    assert_eq!(orders.len(), 6);
}

#[test]
fn rounds_and_an_attempt_wait_in_two_lines_of_which_one_is_lost() {
    exhaust_tickets([(Round, &[0, 1]), (Attempt, &[0, 1]), (Round, &[1])], 1, 0);
}

#[test]
fn a_released_client_holds_a_key_while_it_waits_behind_rounds() {
    exhaust_tickets(
        [(Round, &[0, 1]), (Round, &[0, 1]), (Released, &[0, 1])],
        0,
        0,
    );
}

#[test]
fn a_copy_of_a_poll_comes_late_beside_a_write_that_locks_in_order() {
    exhaust_tickets([(Round, &[0, 1]), (Round, &[1]), (InOrder, &[0, 1])], 0, 1);
}
