//! Tests the time slice of a transaction batch, on the simulated clock.

use super::*;
use crate::job::{Job, JobResult};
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

    fn run_on(&self, _: &mut Workspace<'_>, _: &Allowance) -> JobResult {
        madsim::time::advance(self.0);
        (Vec::new(), Vec::new())
    }

    fn can_forward(&self) -> bool {
        false
    }

    fn encode(&self, _: bool) -> Bytes {
        unreachable!("it cannot be shipped")
    }
}

/// How many of ten jobs, each of this duration, are executed in one batch.
fn jobs_in_a_batch(each: Duration) -> usize {
    let client = Arc::new(());
    let bundle = Bundle {
        seq: None,
        slots: vec![Slot {
            plan: Plan::bare(Arc::new(Slow(each))).into(),
            priority: TicketClock::new().at(now()),
            follows: false,
            outcome: None,
        }],
        wanted: Arc::downgrade(&client),
    };
    let allowance = Allowance {
        unix_us: 0,
        deadline: now() + Duration::from_secs(5),
        is_light: false,
        max_reply_bytes: usize::MAX,
    };
    let workspace = &mut Workspace::new(kv_redis::level::NEWEST);
    let reports = run(&vec![bundle; 10], 0, workspace, allowance);
    reports.iter().filter(|report| report.has_done()).count()
}

#[madsim::test]
async fn no_job_begins_after_the_time_slice() {
    assert_eq!(jobs_in_a_batch(TIME_SLICE / 100), 10);
    assert_eq!(jobs_in_a_batch(TIME_SLICE * 2 / 5), 3);
    assert_eq!(jobs_in_a_batch(TIME_SLICE * 2), 1);
}
