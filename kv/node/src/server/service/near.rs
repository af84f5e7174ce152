//! Serves [near reads](kv_wire::near), for this server's engine and for other servers of its zone.
//!
//! A near read waits for nothing but the read index and the disk. If a key is locked or may have
//! expired, the member *declines* the request, and its sender asks the leader.

use super::KvService;
use crate::server::measuring;
use crate::server::served::Served;
use bytes::Bytes;
use kv_machine::query::{Answer, Asked, Query};
use kv_redis::Deadline;
use kv_wire::api::{Request, Response, check_read};
use kv_wire::near::{LeaderTime, NearRequest, Readiness, needs_no_leader};
use kv_wire::question::MAX_QUESTIONS;
use kv_wire::step::StepReply;
use kv_wire::txn::{Call, check_keys};
use raft::measure::{Outcome, Port, Stopwatch};
use std::pin::pin;
use tokio::task::JoinHandle;
use world::clock::{Duration, now, timeout};
use world::codec::{decode, encode};
use world::sync::spawn;

/// A near read has this time, besides [`PATIENCE_TRIPS`].
const LEAST_PATIENCE: Duration = Duration::from_millis(50);
/// A near read has this many round trips to the leader. In a group of five it needs two.
const PATIENCE_TRIPS: u32 = 3;
/// The longest time for a near read or a probe.
const MOST_PATIENCE: Duration = Duration::from_millis(500);

/// The response to a request that only the leader can answer.
const DECLINED: Response = Response::NotLeader(None);

fn patience(round_trip: Duration) -> Duration {
    (LEAST_PATIENCE + round_trip * PATIENCE_TRIPS).min(MOST_PATIENCE)
}

/// The query that answers a request. `None`: the leader has to answer it, or to refuse it.
fn query_of(request: Request) -> Option<Query> {
    let unlocked = |query: Query| Query::Unlocked(query.into());
    if !needs_no_leader(&request) {
        return None;
    }
    Some(match request {
        Request::Read { shard, reads, .. } if reads == [kv_redis::Read::Sizes] => {
            unlocked(Query::Sizes { shard: Some(shard) })
        }
        Request::Read {
            shard,
            reads,
            limit,
        } if check_read(&reads).is_ok() => Query::Read {
            shard,
            reads,
            limit,
        },
        Request::Scan { shard, from, count } => unlocked(Query::Scan { shard, from, count }),
        Request::ScanFiltered {
            shard,
            from,
            count,
            filter,
        } => unlocked(Query::ScanFiltered(shard, from, count, filter)),
        Request::Txn { shard, call } => match *call {
            Call::Questions(questions) if questions.questions.len() <= MAX_QUESTIONS => {
                let asked = Asked {
                    questions,
                    programs: Vec::new(),
                    now: None,
                };
                Query::Each(asked.into())
            }
            Call::ReadKeys {
                holder,
                claim,
                room,
            } if check_keys(claim.keys.keys()).is_ok() => Query::ReadKeys {
                shard,
                holder,
                claim: claim.into(),
                room,
            },
            Call::Pages(asked) => Query::Pages(shard, asked.into()),
            Call::Blocks(asked) => Query::Blocks(shard, asked.into()),
            _ => return None,
        },
        _ => return None,
    })
}

/// The deadline that comes as soon as either of two does.
fn earlier(one: Deadline, other: Deadline) -> Deadline {
    Deadline {
        log_ms: one.log_ms.min(other.log_ms),
        unix_ms: one.unix_ms.into_iter().chain(other.unix_ms).min(),
    }
}

impl KvService {
    /// The zone that this server was started with, or an empty name.
    pub(in crate::server) fn zone(&self) -> &str {
        &self.replica.setup().0.zone
    }

    /// Answers a [`NearRequest`] of another server.
    pub(super) async fn answer_near(&self, body: Bytes, deadline: Duration) -> Bytes {
        let request = decode(&body);
        drop(body);
        match request {
            Some(NearRequest::Probe(zone)) if zone == self.zone() => {
                encode(&Box::pin(self.readiness()).await)
            }
            Some(NearRequest::Probe(_)) => encode(&Readiness::Elsewhere),
            Some(NearRequest::Read(request)) => {
                let served = self.read_near(request, Some(Port::Native), deadline);
                served.await.into_bytes()
            }
            Some(NearRequest::Time) => encode(&self.own_leader_time()),
            None => encode(&Response::Malformed(
                "a request that this version does not know".to_owned(),
            )),
        }
    }

    /// Tries a linearizable read. A follower that lags takes much longer for it than for a question
    /// about the time, which therefore runs beside it and bounds the round trip.
    pub(in crate::server) async fn readiness(&self) -> Readiness {
        let (began, watch) = (now(), Stopwatch::default());
        let renewal = self.renew_leader_time(MOST_PATIENCE);
        let mut read = pin!(self.read(Query::Archive, MOST_PATIENCE, &watch));
        let early = match renewal {
            Some(renewal) => tokio::select! {
                biased;
                read = &mut read => Some(read.is_ok()),
                _ = renewal => None,
            },
            None => Some((&mut read).await.is_ok()),
        };
        let patience = patience(began.elapsed());
        let has_read = match early {
            Some(has_read) => has_read,
            None => matches!(timeout(patience, read).await, Ok(Ok(_))),
        };
        let patience_ms = patience.as_millis() as u32;
        match has_read {
            true => Readiness::Ready { patience_ms },
            false => Readiness::Unready,
        }
    }

    /// Answers a [`NearRequest::Read`]. `port`: where it has arrived, if over the network.
    pub(in crate::server) async fn read_near(
        &self,
        request: Request,
        port: Option<Port>,
        deadline: Duration,
    ) -> Served {
        let operation = measuring::begin(self.replica.measures(), port, &request);
        let served = match query_of(request) {
            Some(query) => self.query_near(query, deadline, operation.watch()).await,
            None => DECLINED.into(),
        };
        // The sender goes on to the leader, so no client has met an error.
        operation.end(match served.outcome() {
            Outcome::Unavailable => Outcome::Redirected,
            outcome => outcome,
        });
        served
    }

    async fn query_near(&self, query: Query, deadline: Duration, watch: &Stopwatch) -> Served {
        let clock = &self.forwarder.leader_clock;
        // The question travels beside the one for the read index, and costs no further round trip.
        let renewal = match clock.is_fresh(self.replica.leader().1) {
            true => None,
            false => self.renew_leader_time(deadline),
        };
        let Ok((answer, charge)) = self.read(query, deadline, watch).await else {
            return Response::Busy.into();
        };
        let (expires, response) = match answer {
            Answer::Each(answers) => {
                let expires = answers.iter().filter_map(|(until, _)| *until);
                let expires = expires.reduce(earlier);
                let replies = answers.into_iter().map(|(_, reply)| reply).collect();
                (expires, Response::StepReply(StepReply::Answered(replies)))
            }
            Answer::Timed(expires, response) => (expires, response),
            Answer::Response(response) => (None, response),
            _ => {
                world::mark!("near read: a key is locked, and the leader is asked");
                return DECLINED.into();
            }
        };
        if let Some(expires) = expires {
            if let Some(renewal) = renewal {
                let _ = renewal.await;
            }
            let time = self.own_leader_time();
            let time = time.or_else(|| clock.upper_bound(self.replica.leader().1));
            let has_come = |time: LeaderTime| {
                let dates = expires.unix_ms.zip(time.unix_ms);
                expires.log_ms <= time.log_ms || dates.is_some_and(|(date, now)| date <= now)
            };
            if time.is_none_or(has_come) {
                world::mark!("near read: a key may have expired, and the leader is asked");
                return DECLINED.into();
            }
        }
        Served::Read(response, charge)
    }

    /// The time of this member, if it leads.
    fn own_leader_time(&self) -> Option<LeaderTime> {
        Some(LeaderTime {
            log_ms: self.replica.log_time()?,
            unix_ms: self.replica.time_of_day(),
        })
    }

    /// Starts a task that asks the leader for its time. `None`: no other member is known to lead.
    fn renew_leader_time(&self, deadline: Duration) -> Option<JoinHandle<()>> {
        let (leader, term) = self.replica.leader();
        let leader = leader.filter(|_| !self.replica.is_elected())?;
        let link = self.forwarder.link(leader, self.replica.address(leader)?);
        let forwarder = self.forwarder.clone();
        Some(spawn(async move {
            forwarder.leader_clock.renew(&link, term, deadline).await;
        }))
    }
}
