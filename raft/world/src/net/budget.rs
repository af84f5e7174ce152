//! Bounds the memory that all connections of a server's native port take together.
//!
//! The budget ([`Limits::memory`]) has four parts:
//!
//! ```text
//! ┌───────────────┬────────────────────┬──────────────┬────────────────┐
//! │ 1/4           │ 5/16               │ 3/16         │ 1/4            │
//! │ seats for     │ pool of the        │ pool of the  │ values read    │
//! │ connections   │ clients            │ group's      │ from the state │
//! │ that are busy │                    │ members      │ and not sent   │
//! └───────────────┴────────────────────┴──────────────┴────────────────┘
//! ```
//!
//! - **Floor.** Every connection may hold [`FLOOR`] bytes, which count like its task and not in the
//!   budget. So an idle connection has no share, and a tiny request is served whatever others do.
//! - **Seats.** A connection that needs more takes a [`SEAT`] for that time. So small requests do
//!   not wait behind long ones. Nobody waits for a seat: without one a client uses the pool. Peers
//!   with a reserved place always get one.
//! - **Pools.** A connection that needs more (for a long frame, for requests in service, for
//!   replies) takes it from the pool of its kind *before* it reads, and for a long frame all at
//!   once. Pools serve first come, first served. One connection gets at most a quarter of a pool,
//!   or as much as one frame takes. A grant always suffices to finish a frame, so there is no
//!   deadlock. Members have their own pool because clients' requests wait for consensus, which
//!   needs the members' frames.
//! - **Values read.** The replica enforces the last quarter ([`Limits::reply_budget`]).
//!
//! Requests in service are also the queue in which a new request waits. So that queue is kept
//! short: once they take an eighth of a pool, a connection with [`FAIR_BYTES`] of them reads no
//! more until one is answered. Busy connections then take turns, and their backlog stays in TCP.
//!
//! A connection that takes memory and does not use it is closed. Either its frame is incomplete
//! after [`Limits::frame_timeout`] (a tenth of that while others wait for memory), or its peer took
//! less than [`LEAST_TAKEN`](super::drain::LEAST_TAKEN) bytes of its replies within twenty idle
//! limits (a quarter of that while others wait, or while the connection holds more than it was
//! granted).

use super::Limits;
use super::pressure::{Limited, Pressure};
use super::slots::PeerKind;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes counted for every request in service besides its body: its task and its table entries.
pub(super) const CALL_BYTES: usize = 1 << 10;

/// Bytes counted for every waiting reply besides its body.
pub(super) const REPLY_BYTES: usize = 128;

/// Bytes that every connection may hold without a share of the budget.
pub const FLOOR: usize = 3 << 10;

/// Bytes that a connection with a seat may hold without a grant of a pool.
pub(super) const SEAT: usize = 32 << 10;

/// Grants of a pool are multiples of this many bytes.
const BLOCK: usize = 64 << 10;

/// Bytes of requests that a connection may have in service however many others have. The last
/// request may exceed it.
const FAIR_BYTES: usize = 256 << 10;

/// The parts of a budget in bytes. The last quarter is [`Limits::reply_budget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Division {
    /// All seats.
    pub(super) seats: usize,
    /// The clients' pool.
    pub(super) clients: usize,
    /// The members' pool.
    pub(super) members: usize,
}

impl Division {
    pub(super) fn of(limits: &Limits) -> Division {
        Division {
            seats: limits.memory / 4,
            clients: limits.memory / 16 * 5,
            members: limits.memory / 16 * 3,
        }
    }
}

/// The pools of a server. Cheap to clone.
#[derive(Clone)]
pub(super) struct Budget {
    seats: Seats,
    /// Bytes that the longest frame may take, buffers included.
    frame: usize,
    clients: Pool,
    members: Pool,
    pressure: Pressure,
}

#[derive(Clone)]
struct Seats {
    number: usize,
    taken: Arc<AtomicUsize>,
}

impl Seats {
    fn are_all_taken(&self) -> bool {
        self.taken.load(Ordering::Relaxed) >= self.number
    }
}

#[derive(Clone)]
struct Pool {
    bytes: usize,
    free: Arc<Semaphore>,
    /// Number of connections that wait for a grant.
    waiting: Arc<AtomicUsize>,
    /// Bytes of the requests in service, of all its connections.
    in_service: Arc<AtomicUsize>,
}

impl Pool {
    fn new(bytes: usize) -> Pool {
        Pool {
            bytes,
            free: Arc::new(Semaphore::new(bytes)),
            waiting: Arc::default(),
            in_service: Arc::default(),
        }
    }
}

impl Budget {
    pub(super) fn new(limits: &Limits, pressure: Pressure) -> Budget {
        let Division {
            seats,
            clients,
            members,
        } = Division::of(limits);
        let frame = limits.max_frame + 8 * BLOCK;
        // The longest frame must fit into each pool, also below `LEAST_MEMORY`.
        let pool = |bytes: usize| Pool::new(bytes.max(frame).min(u32::MAX as usize));
        Budget {
            seats: Seats {
                number: seats / SEAT,
                taken: Arc::default(),
            },
            pressure,
            frame,
            clients: pool(clients),
            members: pool(members),
        }
    }

    /// The share of a new connection.
    pub(super) fn share(&self, peer_kind: PeerKind) -> Share {
        let pool = match peer_kind {
            PeerKind::Member => &self.members,
            _ => &self.clients,
        };
        Share {
            own: FLOOR,
            seat: None,
            seats: self.seats.clone(),
            reserved: peer_kind != PeerKind::Client,
            pressure: self.pressure.clone(),
            most: SEAT + self.frame.max(pool.bytes / 4),
            pool: pool.clone(),
            taken: None,
            wait: None,
            in_service: 0,
        }
    }
}

/// The memory that one connection may take.
pub(super) struct Share {
    /// What it may hold without a grant: [`FLOOR`], or [`SEAT`] while it has one.
    own: usize,
    seat: Option<Count>,
    seats: Seats,
    /// It gets a seat even when all are taken.
    reserved: bool,
    pressure: Pressure,
    /// The most that it may ever take: a seat and the largest grant.
    most: usize,
    pool: Pool,
    /// Its grant from the pool.
    taken: Option<OwnedSemaphorePermit>,
    wait: Option<Wait>,
    /// Bytes of its requests in service.
    in_service: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.request_ends(self.in_service);
    }
}

/// A place in the pool's queue.
struct Wait {
    grant: Pin<Box<dyn Future<Output = OwnedSemaphorePermit> + Send>>,
    _count: Count,
}

/// Counts a connection, such as one that waits, for as long as it exists.
pub(super) struct Count(Arc<AtomicUsize>);

impl Count {
    pub(super) fn new(waiting: &Arc<AtomicUsize>) -> Count {
        waiting.fetch_add(1, Ordering::Relaxed);
        Count(waiting.clone())
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Share {
    /// How often the limits of the server were met.
    pub(super) fn pressure(&self) -> &Pressure {
        &self.pressure
    }

    fn taken(&self) -> usize {
        self.taken
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Counts a request of this length as in service.
    pub(super) fn request_begins(&mut self, bytes: usize) {
        self.in_service += bytes;
        self.pool.in_service.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Undoes [`Share::request_begins`].
    pub(super) fn request_ends(&mut self, bytes: usize) {
        self.in_service -= bytes;
        self.pool.in_service.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Bytes of this connection's requests in service.
    pub(super) fn in_service(&self) -> usize {
        self.in_service
    }

    /// Whether other connections come first, until a request of this one ends. A connection that is
    /// alone makes nobody wait.
    pub(super) fn has_had_its_turn(&self) -> bool {
        let all = self.pool.in_service.load(Ordering::Relaxed);
        self.in_service >= FAIR_BYTES && all > self.in_service && all >= self.pool.bytes / 8
    }

    /// Bytes that the connection may hold now.
    pub(super) fn granted(&self) -> usize {
        self.own + self.taken()
    }

    /// Whether the connection may hold `bytes` now.
    pub(super) fn has(&self, bytes: usize) -> bool {
        bytes <= self.granted()
    }

    /// Whether it has memory of the pool.
    pub(super) fn has_grant(&self) -> bool {
        self.taken() > 0
    }

    /// Whether the connection may hold `bytes`, with what it can have at once. It overtakes nobody,
    /// and keeps its own place in the pool's queue.
    pub(super) fn try_grant(&mut self, bytes: usize) -> bool {
        if !self.has(bytes) && self.seat.is_none() && (self.reserved || !self.seats.are_all_taken())
        {
            (self.own, self.seat) = (SEAT, Some(Count::new(&self.seats.taken)));
        }
        if !self.has(bytes) && bytes <= self.most {
            let missing = (bytes - self.granted()).next_multiple_of(BLOCK) as u32;
            if let Ok(grant) = self.pool.free.clone().try_acquire_many_owned(missing) {
                self.add(grant);
            }
        }
        self.has(bytes)
    }

    fn add(&mut self, grant: OwnedSemaphorePermit) {
        match &mut self.taken {
            Some(taken) => taken.merge(grant),
            None => self.taken = Some(grant),
        }
    }

    /// Whether a connection that holds `held` bytes may take `more`.
    ///
    /// If not, it keeps its place in the pool's queue, and the task is woken when the grant is
    /// there. The exception is a request beyond the connection's maximum: it does not wait, because
    /// it must release something first.
    ///
    /// The queue always advances. A grant covers all that is wanted at once, and a waiting
    /// connection keeps no more than it holds ([`Share::trim`]). What it holds for requests and
    /// replies is released without needing more memory.
    pub(super) fn poll_grant(&mut self, held: usize, more: usize, cx: &mut Context<'_>) -> bool {
        let bytes = held + more;
        if more == 0 || self.try_grant(bytes) {
            self.wait = None;
            return true;
        }
        if bytes > self.most {
            self.wait = None;
            return false;
        }
        if self.wait.is_none() {
            // Replies may have grown beyond the grant. The new grant covers them too.
            let owed = held.saturating_sub(self.granted());
            let bytes = (more + owed).next_multiple_of(BLOCK) + BLOCK;
            let bytes = bytes.min(self.pool.bytes) as u32;
            let free = self.pool.free.clone();
            let grant = async move {
                match free.acquire_many_owned(bytes).await {
                    Ok(grant) => grant,
                    // Unreachable: nobody closes a pool.
                    Err(_) => std::future::pending().await,
                }
            };
            self.pressure.note(Limited::Memory);
            self.wait = Some(Wait {
                grant: Box::pin(grant),
                _count: Count::new(&self.pool.waiting),
            });
        }
        let Some(wait) = &mut self.wait else {
            return false;
        };
        match wait.grant.as_mut().poll(cx) {
            Poll::Pending => false,
            Poll::Ready(grant) => {
                self.wait = None;
                self.add(grant);
                true
            }
        }
    }

    /// Gives back what exceeds `held` bytes. A connection that still needs the pool keeps a little
    /// more, unless others wait.
    pub(super) fn trim(&mut self, held: usize) {
        if held <= FLOOR {
            (self.own, self.seat) = (FLOOR, None);
        }
        let spare = self.granted().saturating_sub(held.max(self.own)) / BLOCK * BLOCK;
        let least = match self.pool.waiting.load(Ordering::Relaxed) {
            0 if held > self.own => 4 * BLOCK,
            _ => BLOCK,
        };
        if spare >= least
            && let Some(taken) = &mut self.taken
        {
            drop(taken.split(spare.min(taken.num_permits())));
        }
    }

    /// Whether this connection waits for a grant.
    pub(super) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether others wait for memory while this connection has a grant, or a seat that they lack.
    pub(super) fn is_contended(&self) -> bool {
        (self.has_grant() || (self.seat.is_some() && self.seats.are_all_taken()))
            && self.pool.waiting.load(Ordering::Relaxed) > usize::from(self.is_waiting())
    }
}

#[cfg(test)]
#[path = "budget_tests.rs"]
mod tests;
