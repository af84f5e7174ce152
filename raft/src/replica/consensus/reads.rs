//! Linearizable reads: the Raft task gets a read index from the core, and the apply task answers.
//!
//! A leader may take the two steps in the other order. It answers a [deferred](Quorum::Deferred)
//! query at its commit index. If a quorum confirms it later in the same term, no other leader had
//! committed anything when the query came, so that index was a read index.

use super::Consensus;
use crate::replica::apply::events::{Apply, Assumed, Confirmation, Query, Quorum};
use crate::replica::error::ReadError;
use bytes::Bytes;
use raft_protocol::{Input, ReadOutcome, ReadRefusal, Role};
use world::{Event, observe};

impl Consensus {
    /// Asks the core for one read index for all reads of this turn. A leader with leases asks for
    /// those apart that may use one.
    pub(super) fn read(&mut self) {
        self.queries.retain(|q| !q.reply.is_closed());
        if self.queries.iter().any(is_deferred) {
            self.assume_leadership();
        }
        if self.queries.is_empty() {
            return;
        }
        // It would answer late or never. Its clients go to the leader.
        if self.care.ailment.is_some() && self.leads_from.is_none() {
            return refuse(std::mem::take(&mut self.queries), ReadError::NoLeader);
        }
        if self.leads_from.is_some_and(|noop| self.handed < noop) {
            world::mark!("read: asked of a leader before its term has committed anything");
        }
        let mut queries = std::mem::take(&mut self.queries);
        if self.leads_from.is_some() && self.shared.raft.uses_leases() {
            let may_lease = |query: &mut Query| query.confirmation == Confirmation::Lease;
            let leased = queries.extract_if(.., may_lease).collect();
            self.ask_read_index(leased, Input::LeasedRead);
        }
        self.ask_read_index(queries, Input::Read);
    }

    /// Asks the core for one read index for these queries, if there are any.
    fn ask_read_index(&mut self, queries: Vec<Query>, input: fn(u64) -> Input) {
        if queries.is_empty() {
            return;
        }
        let id = self.next_read;
        self.next_read += 1;
        self.reads.insert(id, (queries, world::clock::now()));
        observe(self.shared.site, Event::Ask { read: id });
        self.step(input(id));
    }

    /// Sends the deferred queries of this turn to the apply task, if this member leads and has
    /// committed an entry of its term. They wait for the commit index: a follower may have shown
    /// entries that are not applied here yet.
    fn assume_leadership(&mut self) {
        let status = self.core.status();
        let (term, index) = (status.term, status.commit);
        if self.leads_from.is_none_or(|noop| index < noop) {
            return;
        }
        let deferred = self.queries.extract_if(.., |query| is_deferred(query));
        let queries: Vec<Query> = deferred.collect();
        for query in &queries {
            if let Quorum::Deferred(assumed) = &query.quorum {
                let read = self.next_read;
                self.next_read += 1;
                observe(self.shared.site, Event::Ask { read });
                assumed.get_or_init(|| Assumed { read, term, index });
            }
        }
        world::mark!("read: a leader answers before it asks a quorum");
        self.shared.apply.send(Apply::Reads { index, queries });
    }

    /// Replies to a query that has [waited for a quorum](Quorum::After), which has now answered.
    fn confirm(&self, query: Query) {
        let Quorum::After(assumed) = &query.quorum else {
            return;
        };
        let status = self.core.status();
        let leads = status.role == Role::Leader;
        let valid = assumed.get().filter(|it| leads && it.term == status.term);
        let Some(&Assumed { read, index, .. }) = valid else {
            return refuse(vec![query], ReadError::NoLeader);
        };
        observe(self.shared.site, Event::ReadIndex { read, index });
        let _ = query.reply.send(Ok(Bytes::new()));
    }

    /// Sends a batch of reads to the apply task, with the index for which they have to wait.
    pub(super) fn finish_read(&mut self, outcome: ReadOutcome) {
        let Some((mut queries, asked)) = self.reads.remove(&outcome.id) else {
            return;
        };
        match outcome.result {
            Ok(index) => {
                let event = Event::ReadIndex {
                    read: outcome.id,
                    index,
                };
                observe(self.shared.site, event);
                self.time_reads(&queries, asked);
                let is_answered = |query: &mut Query| matches!(query.quorum, Quorum::After(_));
                for query in queries.extract_if(.., is_answered) {
                    self.confirm(query);
                }
                if !queries.is_empty() {
                    self.shared.apply.send(Apply::Reads { index, queries });
                }
            }
            Err(refusal @ (ReadRefusal::NoLeader | ReadRefusal::Deposed)) => {
                if refusal == ReadRefusal::Deposed {
                    world::mark!("read: leadership is lost while it waits");
                }
                refuse(queries, ReadError::NoLeader);
            }
        }
    }
}

fn is_deferred(query: &Query) -> bool {
    matches!(query.quorum, Quorum::Deferred(_))
}

/// Answers all queries with the same error.
pub(super) fn refuse(queries: Vec<Query>, error: ReadError) {
    for query in queries {
        let _ = query.reply.send(Err(error.clone()));
    }
}
