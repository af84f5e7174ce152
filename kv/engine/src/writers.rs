//! Hands each write to the task of its session, and waits for the result until the write's
//! deadline. [`Cluster`](crate::Cluster) sends all writes, steps and forwarded jobs this way.
//!
//! The task (`session_task.rs`) owns the session's sequence numbers, so a caller that stops waiting
//! cannot leave a hole in them.

use crate::failure::Failure;
use crate::router::Router;
use crate::session_task::{self, Message, SharedErrors};
use crate::write_handle::{self, OnWithdrawal, WriteResult, WriteTime};
use crate::write_session::Payload;
use kv_wire::step::SessionKey;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use world::clock::now;
use world::sync::lock;

/// The session tasks of a client and its clones, for one type of payload.
pub struct Writers<P: Payload> {
    router: Arc<Router>,
    tasks: Mutex<BTreeMap<SessionKey, Arc<Writer<P>>>>,
}

/// The handle to the task of one session.
struct Writer<P: Payload> {
    inbox: mpsc::Sender<Message<P>>,
    errors: SharedErrors,
}

impl<P: Payload> Writers<P> {
    pub fn new(router: Arc<Router>) -> Writers<P> {
        Writers {
            router,
            tasks: Mutex::default(),
        }
    }

    /// Executes a write in a session, at most once. An unknown outcome names that session, so that
    /// the caller can wait for it to be settled.
    pub async fn write(
        &self,
        session_key: SessionKey,
        ops: Arc<P>,
        time: WriteTime,
        on_withdrawal: Option<OnWithdrawal<P::Done>>,
    ) -> WriteResult<P::Done> {
        let writer = self.writer(session_key);
        let (pending, mut waiter) = write_handle::pair(time, on_withdrawal);
        let mut left = time.deadline.saturating_duration_since(now());
        // A fault that only the simulation injects.
        if world::perhaps!("write: its time runs out") {
            left /= 500 + world::random::random_u64() as u32 % 4000;
        }
        let answer = world::clock::timeout(left, async {
            match writer.inbox.send(Message::Write(ops, pending)).await {
                Ok(()) => waiter.result().await,
                Err(_) => None,
            }
        })
        .await;
        // If the wait has ended with neither a result nor a timeout, the task is gone. After
        // `latest_start`, though, the session may only have dropped the write as too late.
        let closed = answer.is_ok() && now() <= time.latest_start;
        let timeout = time.deadline - time.began;
        let result = answer.ok().flatten().unwrap_or_else(|| {
            let unanswered = |sent| Err(writer.unanswered(sent, closed, timeout));
            waiter.give_up().unwrap_or_else(unanswered)
        });
        result.map_err(|failure| match failure {
            Failure::Unknown(why, _) => Failure::Unknown(why, Some(session_key)),
            other => other,
        })
    }

    /// The task of a session, started by its first write.
    fn writer(&self, session_key: SessionKey) -> Arc<Writer<P>> {
        let spawn = || {
            let (sender, inbox) = mpsc::channel(session_task::INBOX);
            let errors = SharedErrors::default();
            let router = self.router.clone();
            world::sync::spawn(session_task::run(
                session_key.shard(),
                router,
                inbox,
                errors.clone(),
            ));
            Arc::new(Writer {
                inbox: sender,
                errors,
            })
        };
        let mut tasks = lock(&self.tasks);
        tasks.entry(session_key).or_insert_with(spawn).clone()
    }

    /// Closes all sessions without a write in flight.
    pub async fn close(&self) {
        let writers: Vec<_> = lock(&self.tasks).values().cloned().collect();
        let mut closing = Vec::new();
        for writer in writers {
            let (done, closed) = oneshot::channel();
            if writer.inbox.send(Message::Close(done)).await.is_ok() {
                closing.push(closed);
            }
        }
        for closed in closing {
            let _ = closed.await;
        }
    }
}

impl<P: Payload> Writer<P> {
    /// The failure of a write that its caller has given up. `sent`: an attempt may have had an
    /// effect. `closed`: the task has ended, with its runtime.
    fn unanswered(&self, sent: bool, closed: bool, timeout: Duration) -> Failure {
        let errors = || lock(&self.errors).clone();
        let ms = timeout.as_millis();
        match (sent, closed) {
            (true, true) => Failure::unknown("the client is shutting down"),
            (false, true) => Failure::Unavailable("the client is shutting down".into()),
            (true, false) => Failure::unknown(errors().unknown(format!(
                "sent, and not answered in the {ms} ms that were left"
            ))),
            (false, false) => Failure::Unavailable(
                errors()
                    .unavailable()
                    .unwrap_or_else(|| format!("earlier writes took all of the {ms} ms")),
            ),
        }
    }
}
