//! Admission control for searches at a leader: the memory of their matches, and the number of long
//! scans, which are those that need more than one step (one bounded query of the state machine).
//!
//! Many concurrent long scans would share the processor evenly, and all time out together. So only
//! a few are [admitted](world::admission), and the others wait only as long as they could still
//! finish.

use super::{EarlyExit, LONG_SCANS, RequestContext};
use kv_engine::timeouts::TIMEOUT;
use std::fmt::Display;
use world::account::{Charge, SMALL};
use world::admission::{Permit, Refusal, Request, Work};
use world::clock::{Instant, now, timeout};
use world::sync::lock;

fn refused(why: impl Display) -> EarlyExit {
    let error = format!("UNAVAILABLE the command was not carried out: {why}");
    EarlyExit::Refused(error)
}

/// Sets the memory charge of a search for matches of this many bytes. If other searches hold the
/// memory, it waits for up to half of the request's remaining time, and then refuses the search.
pub(super) async fn charge_memory(
    context: &RequestContext<'_>,
    memory: &mut Charge,
    bytes: usize,
) -> Result<(), EarlyExit> {
    // The nodes of a B-tree are about two thirds full.
    let (bytes, deadline) = (bytes + bytes / 2, now() + context.time_left() / 2);
    // A small charge is set without waiting. A refusal is counted on the server's memory account.
    if bytes > SMALL && !memory.grow(bytes, deadline).await {
        memory.account().note_refusal();
        return Err(refused(
            "the server is overloaded: other searches have held the memory it needs",
        ));
    }
    memory.set(bytes);
    Ok(())
}

/// The admission of a long scan. It is kept between the requests of its search, so the scan does
/// not lose its place in the queue when a time slice ends.
#[derive(Default)]
pub(super) enum ScanAdmission {
    /// The scan has not asked for admission, or has finished.
    #[default]
    None,
    /// The scan is queued.
    Awaited(std::pin::Pin<Box<dyn Future<Output = Result<Permit, Refusal>> + Send + Sync>>),
    /// The scan was admitted at this instant.
    Held(Permit, Instant),
}

impl ScanAdmission {
    /// Waits for admission, at most until the end of the request's time slice.
    pub(super) async fn take(&mut self, context: &RequestContext<'_>) -> Result<(), EarlyExit> {
        if let ScanAdmission::None = self {
            let last = *lock(&context.service.searcher.last_scan);
            // The wait has to leave time for the scan itself, which is estimated from the last one.
            let patience = TIMEOUT.saturating_sub(last * 5 / 4).min(TIMEOUT / 2);
            let request = Request {
                // All long scans share the class 0. Coordinators use the others, one per index.
                class: (Work::Searches, 0),
                flow: 0,
                commands: 1,
                weight: 1,
                least: LONG_SCANS,
                target: TIMEOUT / 8,
                patience,
                deadline: now() + patience,
            };
            let gate = context.service.usage.gate().clone();
            *self = ScanAdmission::Awaited(Box::pin(async move { gate.enter(request).await }));
        }
        if let ScanAdmission::Awaited(permit) = self {
            let slice = context.slice_end.saturating_duration_since(now());
            let permit = timeout(slice, permit).await;
            let permit = permit.map_err(|_| EarlyExit::Working)?;
            *self = ScanAdmission::Held(permit.map_err(|_| refused(Refusal::Overloaded))?, now());
        }
        Ok(())
    }

    /// Releases the permit of a scan that is complete, and records how long the scan took.
    pub(super) fn finish(&mut self, context: &RequestContext<'_>) {
        if let ScanAdmission::Held(permit, since) = std::mem::take(self) {
            *lock(&context.service.searcher.last_scan) = since.elapsed();
            // Reports the scan's weight of 1 as a success, which may raise the limit of its class.
            permit.finish(1);
        }
    }
}
