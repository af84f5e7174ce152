//! Tests the time slice of a transaction batch, on the simulated clock.

use super::*;
use crate::job::{Done, Job};
use crate::priority::TicketClock;
use crate::route::Kind;
use bytes::Bytes;
use kv_wire::txn::{Claim, Claims};

/// A job without keys that computes for this long.
struct Slow(Duration);

impl Job for Slow {
    fn kind(&self) -> Kind {
        Kind::Write
    }

    fn claims(&self, _: u32, _: &Claim) -> Claims {
        Claims::new()
    }

    fn may_store(&self) -> bool {
        false
    }

    fn bytes(&self) -> usize {
        0
    }

    fn is_large(&self) -> bool {
        false
    }

    fn run_on(&self, _: &mut Workspace<'_>, _: &Allowance) -> Done {
        madsim::time::advance(self.0);
        (Vec::new(), Vec::new())
    }

    fn can_ship(&self) -> bool {
        false
    }

    fn ship(&self, _: bool) -> Bytes {
        unreachable!("it cannot be shipped")
    }
}

/// How many of ten jobs, each of this duration, are executed in one batch.
fn jobs_in_a_round(each: Duration) -> usize {
    let client = Arc::new(());
    let bundle = Bundle {
        seq: None,
        slots: vec![Slot {
            plan: Plan::bare(Arc::new(Slow(each))).into(),
            priority: TicketClock::new().at(now()),
            follows: false,
            fate: None,
        }],
        wanted: Arc::downgrade(&client),
    };
    let allowance = Allowance {
        unix_us: 0,
        deadline: now() + Duration::from_secs(5),
        is_light: false,
        room: usize::MAX,
    };
    let workspace = &mut Workspace::new(kv_redis::level::NEWEST);
    let reports = run(&vec![bundle; 10], 0, workspace, allowance);
    reports.iter().filter(|report| report.has_done()).count()
}

#[madsim::test]
async fn no_job_begins_after_the_time_slice() {
    assert_eq!(jobs_in_a_round(TIME_SLICE / 100), 10);
    assert_eq!(jobs_in_a_round(TIME_SLICE * 2 / 5), 3);
    assert_eq!(jobs_in_a_round(TIME_SLICE * 2), 1);
}
