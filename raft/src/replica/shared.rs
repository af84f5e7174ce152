//! What the tasks of a replica share with each other and with its handle: the events that they
//! exchange, and the values that they publish.

use super::admission::{Admission, Admitted};
use super::error::{ChangeError, Fatal, ProposeError, ReadError, TransferError};
use super::members::Known;
use super::options::Options;
use super::outgrown::Outgrown;
use super::reply_budget::ReplyBudget;
use super::space::{FullDisk, Space};
use super::wire::ShortDisk;
use crate::identity::Identity;
use crate::log::Place;
use crate::store::{Install, Installed, Snapshot, Stamp, StoreError};
use bytes::Bytes;
use raft_protocol::{
    Change, Core, Entry, Index, Membership, Message, NodeId, Payload, Role, SnapshotMeta, Status,
    Term,
};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use world::Site;
use world::clock::{Instant, now};
use world::disk::Disk;
use world::fair_gate::FairGate;
use world::sync::lock;

/// Limit for the events that wait for the Raft task. Beyond it, clients wait and mail is dropped.
pub(super) const INBOX: usize = 8192;
/// Limit for the committed entries that the apply task has received and not applied yet, in bytes.
pub(super) const APPLY_WINDOW_BYTES: usize = 1 << 20;

/// The limit for the server's own commands is that for clients' commands, divided by this.
const OWN_PART: usize = 8;

/// A client that waits for the reply to a command.
pub(super) struct Waiter {
    pub(super) reply: oneshot::Sender<Result<Bytes, ProposeError>>,
    pub(super) _admitted: Admitted,
}

/// A query, and the client that waits for its answer.
pub(super) struct Query {
    pub(super) query: Bytes,
    pub(super) reply: oneshot::Sender<Result<Bytes, ReadError>>,
}

/// Takes the result of [`Event::Transfer`].
pub(super) type TransferDone = oneshot::Sender<Result<NodeId, TransferError>>;

/// Takes the result of [`Event::Change`].
pub(super) type ChangeDone = oneshot::Sender<Result<NodeId, ChangeError>>;

/// Events for the Raft task from clients and other members; at most [`INBOX`] wait.
pub(super) enum Event {
    Mail {
        from: NodeId,
        messages: Vec<Message>,
        /// Its share of [`Options::max_mail_bytes`].
        share: OwnedSemaphorePermit,
    },
    Propose {
        /// In its envelope, without its log time.
        command: Payload,
        waiter: Waiter,
    },
    Read(Query),
    /// Decline leadership from now on, and hand it over. `done` is answered when that has succeeded
    /// or failed.
    StepAside {
        done: oneshot::Sender<()>,
    },
    /// Hand over to this member, or to any. The answer is the new leader.
    Transfer {
        to: Option<NodeId>,
        done: TransferDone,
    },
    /// Change the members. The answer is the member that this concerns.
    Change {
        change: Change,
        done: ChangeDone,
    },
}

/// Events for the Raft task from the other tasks of this replica. There is at most one per write to
/// the log, per batch of applied entries, per flush and per transfer, so the queue needs no limit.
pub(super) enum Internal {
    /// The writes through this number are synced.
    Persisted(u64),
    /// Entries of this many bytes are applied.
    Applied { bytes: usize },
    /// The state on disk covers the log through here.
    Durable(SnapshotMeta),
    /// The answer to [`Apply::TakeSnapshot`].
    SnapshotTaken(Result<Arc<Snapshot>, String>),
    /// Entries read from disk for a follower; see [`Fetch`](raft_protocol::Fetch).
    Fetched {
        to: NodeId,
        entries: Vec<Entry>,
        /// Where the next read of this follower's entries should start.
        place: Option<Place>,
    },
    /// A transfer to a follower has ended.
    SnapshotSent {
        to: NodeId,
        /// The term in which this node led when the transfer began.
        term: Term,
        /// The index that the follower reported, or `None` if it did not take the snapshot.
        installed: Option<Index>,
    },
    /// A leader offers a snapshot. The reply says whether to accept it.
    Offered {
        from: NodeId,
        term: Term,
        meta: SnapshotMeta,
        reply: oneshot::Sender<bool>,
    },
    /// A received snapshot is complete and durable, and can replace the state.
    Ready(SnapshotMeta),
    /// All initial members have met. This node may vote.
    Bootstrapped(Membership),
}

/// A committed entry, and the client that waits for its reply.
pub(super) struct Committed {
    pub(super) entry: Entry,
    pub(super) waiter: Option<Waiter>,
}

/// Events for the apply task. [`APPLY_WINDOW_BYTES`] bounds the entries. Of the others there is at
/// most one per request of a client, and the server bounds those.
pub(super) enum Apply {
    Entries(Vec<Committed>),
    /// Queries to answer once `index` is applied.
    Reads {
        index: Index,
        queries: Vec<Query>,
    },
    /// A query to answer from the present state.
    Inspect(Query),
    /// The initial members have met, and this is the membership.
    Membership(Membership),
    /// Take a snapshot for followers.
    TakeSnapshot,
    /// Prepare a state file for a snapshot that another member sends.
    Install {
        stamp: Stamp,
        /// About as many bytes as its rows have.
        bytes: u64,
        reply: oneshot::Sender<Result<Install, StoreError>>,
    },
    /// A received snapshot is complete.
    Filled(Installed),
    /// Replace the state by the received snapshot `meta`. The reply comes when that is durable.
    Switch {
        meta: SnapshotMeta,
        reply: oneshot::Sender<()>,
    },
    /// The disk has no space for the log's next batch. The reply comes when no copy of the state
    /// takes any that can be given up.
    MakeRoom(oneshot::Sender<()>),
    Stop,
}

/// What the Raft task publishes after each turn.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) status: Status,
    /// When leading: the index of the first entry of this term, a no-op.
    pub(super) leads_from: Option<Index>,
}

/// Shared by the handle and the tasks. The tasks publish the atomic values; everybody may read
/// them.
pub(super) struct Shared {
    pub(super) options: Options,
    pub(super) site: Site,
    /// Where the others reach this member.
    pub(super) own_address: String,
    /// The members of the group.
    pub(super) members: Mutex<Known>,
    pub(super) disk: Disk,
    pub(super) identity: Mutex<Identity>,
    /// The highest feature levels that the other members' builds can read, as they said when they
    /// were last reached.
    pub(super) levels: Mutex<BTreeMap<NodeId, u32>>,
    /// The addresses of members whose hellos say that their own logs name them.
    pub(super) registered: Mutex<BTreeMap<NodeId, String>>,
    /// One permit, held while the identity file is replaced. Closed when the replica ends: a server
    /// that was admitted starts again in the same process, and then the file is no longer this
    /// replica's.
    pub(super) saving: Arc<Semaphore>,
    pub(super) view: Mutex<View>,
    /// Last applied index.
    pub(super) applied: AtomicU64,
    /// Last index that the state on disk covers.
    pub(super) durable: AtomicU64,
    /// Digest of all rows at `applied`.
    pub(super) digest: AtomicU64,
    pub(super) state_bytes: AtomicU64,
    pub(super) log_bytes: AtomicU64,
    /// Free space on the disks of the group.
    pub(super) space: Space,
    /// Whether this disk is too small for the state.
    pub(super) outgrown: Mutex<Outgrown>,
    /// Bytes that may be applied before a flush must be complete.
    pub(super) apply_budget: AtomicUsize,
    /// Whether proposals are slowed down so that a follower can catch up.
    pub(super) slowed: AtomicBool,
    /// Log time at `applied`.
    pub(super) time_ms: AtomicU64,
    /// Of a leader: the log time when it became one, and the time of the clock then.
    pub(super) lead_time: Mutex<(u64, Instant)>,
    /// The other members' times of day.
    pub(super) clocks: Mutex<super::time_of_day::Clocks>,
    /// Why this node may not vote, apart from damage to its log.
    pub(super) not_voting_reason: Mutex<Option<String>>,
    /// When a follower last answered while a snapshot was sent to it.
    pub(super) receiver_heard: Mutex<Option<Instant>>,
    /// Peers that refuse this start of this disk, and why.
    pub(super) refusals: Mutex<BTreeMap<NodeId, String>>,
    pub(super) inbox: mpsc::Sender<Event>,
    /// Keeps requests in order while they wait for a place in the inbox.
    turn: FairGate,
    pub(super) internal: mpsc::UnboundedSender<Internal>,
    pub(super) apply: mpsc::UnboundedSender<Apply>,
    /// Limit for clients' commands.
    pub(super) admission: Admission,
    /// Limit for commands of the server's own tasks, which must not wait for those of clients.
    pub(super) own_admission: Admission,
    /// What is left of [`Options::max_mail_bytes`].
    pub(super) mail_space: Arc<Semaphore>,
    /// Replies that are not sent yet, limited by `Options::max_reply_bytes`.
    pub(super) reply_budget: ReplyBudget,
    /// Grows whenever something was applied, or the role changed.
    version: AtomicU64,
    changed: Notify,
    /// The error that ends the replica, if it was found outside the tasks that can return one.
    broken: Mutex<Option<Fatal>>,
    broke: Notify,
    stopping: AtomicBool,
    stop: Notify,
    /// How the replica ends after a stop, if that is not with success.
    pub(super) end: Mutex<Option<Fatal>>,
}

/// The receiving ends of the queues, for the tasks.
pub(super) struct Receivers {
    pub(super) inbox: mpsc::Receiver<Event>,
    pub(super) internal: mpsc::UnboundedReceiver<Internal>,
    pub(super) apply: mpsc::UnboundedReceiver<Apply>,
}

impl Shared {
    pub(super) fn new(
        options: Options,
        disk: Disk,
        identity: Identity,
        core: &Core,
        stamp: &Stamp,
    ) -> (Arc<Shared>, Receivers) {
        let (inbox, inbox_rx) = mpsc::channel(INBOX);
        let (internal, internal_rx) = mpsc::unbounded_channel();
        let (apply, apply_rx) = mpsc::unbounded_channel();
        let own_address = options.peers.get(&identity.id()).cloned();
        let shared = Shared {
            own_address: own_address.unwrap_or_default(),
            members: Mutex::new(Known::of(core, options.tick)),
            site: Site {
                group: options.group,
                node: options.node,
            },
            admission: Admission::new(options.max_uncommitted_bytes),
            own_admission: Admission::new(options.max_uncommitted_bytes / OWN_PART),
            mail_space: Arc::new(Semaphore::new(options.max_mail_bytes)),
            space: Space::new(options.log.reserve_bytes, options.store.reserve_bytes),
            outgrown: Mutex::default(),
            options,
            disk,
            identity: Mutex::new(identity),
            levels: Mutex::default(),
            registered: Mutex::default(),
            saving: Arc::new(Semaphore::new(1)),
            view: Mutex::new(View {
                status: core.status(),
                leads_from: None,
            }),
            applied: AtomicU64::new(stamp.index),
            durable: AtomicU64::new(stamp.index),
            digest: AtomicU64::new(stamp.digest),
            state_bytes: AtomicU64::new(0),
            log_bytes: AtomicU64::new(0),
            apply_budget: AtomicUsize::new(usize::MAX),
            slowed: AtomicBool::new(false),
            time_ms: AtomicU64::new(stamp.time_ms),
            lead_time: Mutex::new((0, now())),
            clocks: Mutex::default(),
            not_voting_reason: Mutex::new(None),
            receiver_heard: Mutex::new(None),
            refusals: Mutex::default(),
            inbox,
            turn: FairGate::default(),
            internal,
            apply,
            reply_budget: ReplyBudget::default(),
            version: AtomicU64::new(1),
            changed: Notify::new(),
            broken: Mutex::new(None),
            broke: Notify::new(),
            stopping: AtomicBool::new(false),
            stop: Notify::new(),
            end: Mutex::new(None),
        };
        let ends = Receivers {
            inbox: inbox_rx,
            internal: internal_rx,
            apply: apply_rx,
        };
        (Arc::new(shared), ends)
    }

    /// Sends an event to the Raft task. Does nothing if that has ended, as when the replica stops.
    pub(super) fn notify(&self, event: Internal) {
        let _ = self.internal.send(event);
    }

    /// Puts a client's request into the inbox, in the order of the calls. Returns false if the
    /// replica has ended. The order matters: a write that overtakes an earlier one of its session
    /// is refused.
    pub(super) async fn ask(&self, request: Event) -> bool {
        if let Some(place) = self.try_reserve() {
            place.send(request);
            return true;
        }
        // Boxed, because this future is large and few requests need it.
        let waiting = Box::pin(self.turn.pass(self.inbox.send(request)));
        waiting.await.is_ok()
    }

    /// A place for a request to the Raft task, if one is free and no other request waits.
    pub(super) fn try_reserve(&self) -> Option<mpsc::Permit<'_, Event>> {
        self.turn
            .is_clear()
            .then(|| self.inbox.try_reserve().ok())?
    }

    /// Wakes those who wait in [`Shared::changed`]: something was applied, or the role changed.
    pub(super) fn bump(&self) {
        self.version.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Waits until the version differs from `seen`, and returns it.
    pub(super) async fn changed(&self, seen: u64) -> u64 {
        loop {
            let notified = self.changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let version = self.version.load(Ordering::Relaxed);
            if version != seen {
                return version;
            }
            notified.await;
        }
    }

    /// Ends the replica with an error.
    pub(super) fn fail(&self, error: Fatal) {
        lock(&self.broken).get_or_insert(error);
        self.broke.notify_one();
    }

    /// Resolves with the error given to [`Shared::fail`].
    pub(super) async fn failed(&self) -> Fatal {
        loop {
            if let Some(error) = lock(&self.broken).take() {
                return error;
            }
            self.broke.notified().await;
        }
    }

    /// Whether this node leads and has applied the first entry of its term, and so all entries that
    /// were committed before it.
    pub(super) fn is_leader(&self) -> bool {
        let view = lock(&self.view);
        view.status.role == Role::Leader
            && view
                .leads_from
                .is_some_and(|noop| self.applied.load(Ordering::Relaxed) >= noop)
    }

    /// The log time of a command that this node, as leader, proposes now.
    pub(super) fn log_time(&self) -> u64 {
        let (start, since) = *lock(&self.lead_time);
        let elapsed = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        start.saturating_add(elapsed)
    }

    /// Bytes of the commands that were admitted and are not applied yet.
    pub(super) fn in_flight(&self) -> usize {
        self.admission.taken() + self.own_admission.taken()
    }

    /// A disk of the group that will be nearly full after `in_flight` bytes of commands, if there
    /// is one.
    pub(super) fn full_disk(&self, in_flight: usize) -> Option<FullDisk> {
        let own = FullDisk {
            node: self.options.node,
            free: self.space.left(),
        };
        let is_full = self.space.is_full(in_flight);
        let peer = || self.space.full_peer(in_flight, now());
        is_full.then_some(own).or_else(peer)
    }

    /// What to report to the other members about this disk at `now`; nothing unless it was found
    /// short a moment ago.
    pub(super) fn short_disk(&self, now: Instant) -> Option<ShortDisk> {
        let full = self.space.is_full(self.in_flight());
        let free = self.space.left();
        let reports = (full || self.space.is_short()) && self.space.is_recent(now);
        reports.then_some(ShortDisk { free, full })
    }

    /// Asks all tasks to stop.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.stop.notify_waiters();
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Resolves when [`Shared::stop`] was called.
    pub(super) async fn stopped(&self) {
        loop {
            let notified = self.stop.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.is_stopping() {
                return;
            }
            notified.await;
        }
    }
}
