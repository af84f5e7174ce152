//! What a search takes at a leader: memory, and a place among the long scans.
//!
//! Side by side, many long scans would share the processor evenly, and all run out of time
//! together. So only a few are [admitted](world::admission), and the others wait only while they
//! could finish.

use super::{EarlyExit, LONG_SCANS, RequestContext};
use kv_engine::timeouts::TIMEOUT;
use kv_redis::Reply;
use kv_search::TOO_LARGE_UNIT;
use std::fmt::Display;
use world::account::{Charge, SMALL};
use world::admission::{Permit, Refusal, Request, Work};
use world::clock::{Instant, now, timeout};
use world::sync::lock;

/// The error of a search that has more bytes than one may have.
pub(crate) fn check_size(bytes: usize, limit: usize) -> Result<(), Reply> {
    if bytes <= limit {
        return Ok(());
    }
    Err(Reply::error(format_args!(
        "this search needs more than {} {TOO_LARGE_UNIT}, and one may have {} {TOO_LARGE_UNIT}: \
         narrow it, ask for less, or raise --memory",
        bytes >> 20,
        limit >> 20
    )))
}

fn refused(why: impl Display) -> EarlyExit {
    let error = format!("UNAVAILABLE the command was not carried out: {why}");
    EarlyExit::Refused(error)
}

/// Lets the charge of a search have so many bytes.
pub(super) async fn hold(
    asked: &RequestContext<'_>,
    memory: &mut Charge,
    bytes: usize,
) -> Result<(), EarlyExit> {
    check_size(bytes, asked.service.capacity.read)?;
    // The nodes of a B-tree are about two thirds full.
    let (bytes, deadline) = (bytes + bytes / 2, now() + asked.left() / 2);
    if bytes > SMALL && !memory.grow(bytes, deadline).await {
        memory.account().note_refusal();
        return Err(refused(
            "the server is overloaded: other searches have held the memory it needs",
        ));
    }
    memory.set(bytes);
    Ok(())
}

/// The place of a long scan. It lasts through the requests of its search.
#[derive(Default)]
pub(super) enum Turn {
    #[default]
    None,
    Awaited(std::pin::Pin<Box<dyn Future<Output = Result<Permit, Refusal>> + Send + Sync>>),
    Held(Permit, Instant),
}

impl Turn {
    /// Waits for it, at most until the end of the request's slice.
    pub(super) async fn take(&mut self, asked: &RequestContext<'_>) -> Result<(), EarlyExit> {
        if let Turn::None = self {
            let last = *lock(&asked.service.searcher.last_scan);
            let patience = TIMEOUT.saturating_sub(last * 5 / 4).min(TIMEOUT / 2);
            let request = Request {
                class: (Work::Searches, 0),
                flow: 0,
                commands: 1,
                weight: 1,
                least: LONG_SCANS,
                target: TIMEOUT / 8,
                patience,
                deadline: now() + patience,
            };
            let gate = asked.service.usage.gate().clone();
            *self = Turn::Awaited(Box::pin(async move { gate.enter(request).await }));
        }
        if let Turn::Awaited(permit) = self {
            let slice = asked.until.saturating_duration_since(now());
            let permit = timeout(slice, permit).await;
            let permit = permit.map_err(|_| EarlyExit::Working)?;
            *self = Turn::Held(permit.map_err(|_| refused(Refusal::Overloaded))?, now());
        }
        Ok(())
    }

    /// Takes in that the scan is complete.
    pub(super) fn finish(&mut self, asked: &RequestContext<'_>) {
        if let Turn::Held(permit, since) = std::mem::take(self) {
            *lock(&asked.service.searcher.last_scan) = since.elapsed();
            permit.finish(1);
        }
    }
}
