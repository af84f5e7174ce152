//! The Raft task as the rest of the replica sees it: its queues, and what it publishes.

use super::events::{Event, INBOX, Internal};
use raft_protocol::{Index, NodeId, Role, Status, Term};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use world::clock::{Instant, now};
use world::fair_gate::FairGate;
use world::sync::lock;

/// What the Raft task publishes after each turn.
struct View {
    status: Status,
    /// When leading: the index of the first entry of this term, a no-op.
    leads_from: Option<Index>,
}

/// Sends events to the Raft task, and tells its status.
pub(crate) struct RaftHandle {
    inbox: mpsc::Sender<Event>,
    /// Keeps requests in order while they wait for a place in the inbox.
    turn: FairGate,
    internal: mpsc::UnboundedSender<Internal>,
    view: Mutex<View>,
    /// Of a leader: the log time when it became one, and the time of the clock then.
    lead_time: Mutex<(u64, Instant)>,
    /// When each member was last heard, since this one last became leader.
    heard: Mutex<BTreeMap<NodeId, Instant>>,
    elected: Notify,
    /// See [`Input::Leases`](raft_protocol::Input::Leases).
    leases: AtomicBool,
}

impl RaftHandle {
    /// The handle, and the receiving ends of its queues.
    pub(crate) fn new(
        status: Status,
    ) -> (
        RaftHandle,
        mpsc::Receiver<Event>,
        mpsc::UnboundedReceiver<Internal>,
    ) {
        let (inbox, inbox_rx) = mpsc::channel(INBOX);
        let (internal, internal_rx) = mpsc::unbounded_channel();
        let handle = RaftHandle {
            inbox,
            turn: FairGate::default(),
            internal,
            view: Mutex::new(View {
                status,
                leads_from: None,
            }),
            lead_time: Mutex::new((0, now())),
            heard: Mutex::default(),
            elected: Notify::new(),
            leases: AtomicBool::new(false),
        };
        (handle, inbox_rx, internal_rx)
    }

    /// Sends an event to the Raft task. Does nothing if that has ended, as when the replica stops.
    pub(crate) fn notify(&self, event: Internal) {
        let _ = self.internal.send(event);
    }

    /// Puts a client's request into the inbox, in the order of the calls. Returns false if the
    /// replica has ended. The order matters: a write that overtakes an earlier one of its session
    /// is refused.
    pub(crate) async fn ask(&self, request: Event) -> bool {
        if let Some(place) = self.try_reserve() {
            place.send(request);
            return true;
        }
        // Boxed, because this future is large and few requests need it.
        let waiting = Box::pin(self.turn.pass(self.inbox.send(request)));
        waiting.await.is_ok()
    }

    /// A place for a request to the Raft task, if one is free and no other request waits.
    pub(crate) fn try_reserve(&self) -> Option<mpsc::Permit<'_, Event>> {
        self.turn
            .is_clear()
            .then(|| self.inbox.try_reserve().ok())?
    }

    /// Puts an event into the inbox, or drops it and returns false if that is full.
    pub(crate) fn send_or_drop(&self, event: Event) -> bool {
        !matches!(
            self.inbox.try_send(event),
            Err(mpsc::error::TrySendError::Full(_))
        )
    }

    /// Publishes the status after a turn. Returns whether role, term or leader have changed.
    pub(crate) fn publish(&self, status: Status, leads_from: Option<Index>) -> bool {
        let mut shown = lock(&self.view);
        let changed = (shown.status.role, shown.status.term, shown.status.leader)
            != (status.role, status.term, status.leader);
        if changed && status.role == Role::Leader {
            self.elected.notify_one();
        }
        *shown = View { status, leads_from };
        changed
    }

    /// Resolves when this node is elected, or at once if it was since the last call.
    pub(crate) async fn next_election(&self) {
        self.elected.notified().await;
    }

    pub(crate) fn set_leases(&self, on: bool) {
        self.leases.store(on, Ordering::SeqCst);
    }

    pub(crate) fn uses_leases(&self) -> bool {
        self.leases.load(Ordering::SeqCst)
    }

    /// The status after the last turn.
    pub(crate) fn status(&self) -> Status {
        lock(&self.view).status.clone()
    }

    /// The leader, if this node knows it, and the term.
    pub(crate) fn leader(&self) -> (Option<NodeId>, Term) {
        let view = lock(&self.view);
        (view.status.leader, view.status.term)
    }

    pub(crate) fn term(&self) -> Term {
        lock(&self.view).status.term
    }

    /// When leading: the index of the first entry of this term, a no-op.
    pub(crate) fn leads_from(&self) -> Option<Index> {
        lock(&self.view).leads_from
    }

    /// Whether this node leads, and the first entry of its term is at or before `index`.
    pub(crate) fn leads_at(&self, index: Index) -> bool {
        let view = lock(&self.view);
        view.status.role == Role::Leader && view.leads_from.is_some_and(|noop| index >= noop)
    }

    /// Lets the log time run on from `time_ms`: this node has become leader.
    pub(super) fn start_log_time(&self, time_ms: u64) {
        *lock(&self.lead_time) = (time_ms, now());
        lock(&self.heard).clear();
    }

    /// Messages of a member have arrived.
    pub(super) fn heard(&self, from: NodeId) {
        lock(&self.heard).insert(from, now());
    }

    /// For how long a leader has not heard a member.
    pub(crate) fn silence(&self, node: NodeId) -> Duration {
        let heard = lock(&self.heard).get(&node).copied();
        heard.unwrap_or_else(|| lock(&self.lead_time).1).elapsed()
    }

    /// The log time of a command that this node, as leader, proposes now.
    pub(crate) fn log_time(&self) -> u64 {
        let (start, since) = *lock(&self.lead_time);
        let elapsed = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        start.saturating_add(elapsed)
    }
}
