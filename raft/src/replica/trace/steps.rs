//! Reports the steps of the core: what goes in, and what it changes.

use super::{matches, members, write};
use crate::replica::options::{LEASE_GRANT, Options};
use raft_protocol::{
    Abstain, Core, Envelope, Index, Input, Membership, Message, NodeId, Output, Role, Term,
};
use world::observe::{LISTENING, VoteRequest};
use world::{Event, Site, observe};

/// A request for a vote or a pre-vote.
struct Request {
    from: NodeId,
    term: Term,
    /// Term and index of the candidate's last entry.
    last: (Term, Index),
    pre_vote: bool,
    transfer: bool,
}

/// Remembers what was reported, so that only changes are.
pub(crate) struct StepTrace {
    site: Site,
    /// The input of the present step, if it is such a request.
    request: Option<Request>,
    /// Who has asked, if the input of the present step is a read.
    reader: Option<NodeId>,
    /// Whether an input was reported since the start.
    has_begun: bool,
    members: Membership,
    commit: Index,
    transfer: Option<NodeId>,
    abstain: Option<Abstain>,
}

impl StepTrace {
    pub(crate) fn new(site: Site, core: &Core) -> StepTrace {
        StepTrace {
            site,
            request: None,
            reader: None,
            has_begun: false,
            members: Membership::default(),
            commit: 0,
            transfer: None,
            abstain: core.status().abstain,
        }
    }

    /// Call this before a step that takes a tick or a message.
    pub(crate) fn input(&mut self, core: &Core, options: &Options, input: &Input) {
        if LISTENING {
            self.withholds(core, options, input);
        }
        match input {
            Input::Read(_) | Input::LeasedRead(_) if LISTENING => {
                self.reader = Some(self.site.node)
            }
            Input::Tick if LISTENING => self.tick(core, options),
            Input::Receive { from, message } if LISTENING => self.receives(core, *from, message),
            Input::Closed(leader) if LISTENING && core.facts().leader == Some(*leader) => {
                world::mark!("election: the connection of the leader has ended");
                observe(self.site, Event::Closed { leader: *leader });
            }
            _ => {}
        }
    }

    /// Call this after every step, before its output is carried out.
    pub(crate) fn output(&mut self, core: &Core, output: &Output) {
        if !LISTENING {
            return;
        }
        let (site, facts) = (self.site, core.facts());
        if let Some(request) = self.request.take() {
            request.report(site, core, output);
        }
        if let Some(reader) = self.reader.take() {
            mark_read(core, reader, output);
        }
        if std::mem::replace(&mut self.transfer, facts.transfer) != facts.transfer {
            let to = facts.transfer.unwrap_or(0);
            observe(site, Event::Transfer { to });
        }
        if let Some(written) = &output.write {
            write(site, written);
        }
        if let Some(abstain) = self.abstain.take_if(|_| !facts.abstains) {
            world::mark!("abstention: it ends");
            let event = Event::Abstained {
                term: abstain.term,
                index: abstain.index,
            };
            observe(site, event);
        }
        // Before the members: those that this step has put in force did not count yet.
        let before = std::mem::replace(&mut self.commit, facts.commit);
        if facts.role == Role::Leader && facts.commit > before {
            let commit = facts.commit;
            observe(site, Event::Counted { commit });
        }
        self.members(core);
        for envelope in &output.messages {
            self.sends(core, envelope);
        }
    }

    /// The members in force by this node's log, if they have changed.
    pub(crate) fn members(&mut self, core: &Core) {
        if LISTENING && self.members != *core.membership() {
            self.members.clone_from(core.membership());
            let members = members(&self.members);
            observe(self.site, Event::Members { members });
        }
    }

    /// Reports that the member may withhold its vote: after a restart, and when asked for a lease.
    fn withholds(&mut self, core: &Core, options: &Options, input: &Input) {
        let has_restarted = !std::mem::replace(&mut self.has_begun, true) && core.withholds_vote();
        let is_asked = matches!(
            input,
            Input::Receive {
                message: Message::LeaseRequest { .. },
                ..
            }
        );
        if has_restarted || is_asked {
            // The first tick may come at once.
            let ticks = LEASE_GRANT.as_micros().div_ceil(options.tick.as_micros()) as u64 + 1;
            observe(self.site, Event::Withhold { ticks });
        }
    }

    fn tick(&self, core: &Core, options: &Options) {
        let facts = core.facts();
        if facts.commit < facts.last {
            matches(self.site, &core.status());
        }
        let event = Event::Tick {
            election: options.election_ticks.into(),
            heartbeat: options.heartbeat_ticks.into(),
        };
        observe(self.site, event);
    }

    fn receives(&mut self, core: &Core, from: NodeId, message: &Message) {
        if matches!(message, Message::Append { prev_index, .. } if *prev_index < core.base().index)
        {
            world::mark!("append: begins below what is compacted");
        }
        match *message {
            Message::Heartbeat { term, .. } => observe(self.site, Event::Heartbeat { term }),
            Message::AppendReply { .. } | Message::HeartbeatReply { .. } => {
                observe(self.site, Event::Reply { from });
            }
            Message::ReadIndex { .. } => self.reader = Some(from),
            Message::PreVote {
                term,
                last_index,
                last_term,
            }
            | Message::Vote {
                term,
                last_index,
                last_term,
                ..
            } => {
                self.request = Some(Request {
                    from,
                    term,
                    last: (last_term, last_index),
                    pre_vote: matches!(message, Message::PreVote { .. }),
                    transfer: matches!(message, Message::Vote { transfer: true, .. }),
                });
            }
            _ => {}
        }
    }

    fn sends(&self, core: &Core, Envelope { to, message }: &Envelope) {
        match message {
            Message::PreVote { .. } => observe(self.site, Event::PreVote { to: *to }),
            Message::Append { entries, .. } if !core.membership().is_voter(*to) => {
                if let Some(last) = entries.last() {
                    let event = Event::ToNonVoter {
                        to: *to,
                        index: last.index,
                    };
                    observe(self.site, event);
                }
            }
            _ => {}
        }
    }
}

/// Marks a read of `reader` that this node has answered in the step in which it arrived.
fn mark_read(core: &Core, reader: NodeId, output: &Output) {
    let answers =
        |e: &Envelope| matches!(e.message, Message::ReadIndexReply { index: Some(_), .. });
    let is_forwarded = output.messages.iter().any(answers);
    if !is_forwarded && !output.reads.iter().any(|read| read.result.is_ok()) {
        return;
    }
    let both = core.facts().leader.into_iter().chain([reader]).collect();
    if !core.membership().is_quorum(&both) {
        world::mark!("lease: a read needs no round");
    } else if is_forwarded {
        world::mark!("read: the asking follower completes the quorum");
    }
}

impl Request {
    /// The request, and what the core has decided. The reply may still wait for a sync.
    fn report(&self, site: Site, core: &Core, output: &Output) {
        let facts = core.facts();
        let reply = output.messages.iter().find(|e| e.to == self.from);
        let granted = match reply.map(|e| &e.message) {
            Some(Message::PreVoteReply { granted, .. }) => *granted,
            _ => !self.pre_vote && (facts.term, facts.vote) == (self.term, Some(self.from)),
        };
        if !granted && core.withholds_vote() {
            world::mark!("lease: a vote is withheld");
        }
        let event = VoteRequest {
            from: self.from,
            term: self.term,
            last_term: self.last.0,
            last: self.last.1,
            pre_vote: self.pre_vote,
            transfer: self.transfer,
            abstains: facts.abstains || !facts.bootstrapped,
            granted,
            replied: reply.is_some(),
        };
        observe(site, Event::VoteRequest(event));
    }
}
