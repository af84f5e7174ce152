//! Text for the trace: outputs, messages and statuses, one line each. The transcripts contain it.

use raft_protocol::*;
use std::collections::BTreeMap;

pub fn output(id: NodeId, out: &Output) -> Vec<String> {
    let mut lines: Vec<String> = out.reasons.iter().map(|r| format!("{id}: {r}")).collect();
    if let Some(w) = &out.write {
        let HardState {
            term,
            vote,
            abstain,
        } = w.hard_state;
        let mut line = format!("{id} writes #{}: t{term}", w.number);
        if let Some(vote) = vote {
            line += &format!(" vote {vote}");
        }
        if let Some(a) = abstain {
            line += &format!(" abstain(t{}, {})", a.term, a.index);
        }
        if let Some(meta) = &w.reset {
            line += &format!(" reset({}, t{})", meta.index, meta.term);
        }
        if !w.entries.is_empty() {
            line += &format!(" {}", entries(&w.entries));
        }
        lines.push(line);
    }
    for e in &out.messages {
        lines.push(format!("{id} -> {}: {}", e.to, message(&e.message)));
    }
    match &out.proposed {
        Some(Proposed::Accepted { term, first }) => {
            lines.push(format!("{id} proposed: ({first}, t{term})"))
        }
        Some(other) => lines.push(format!("{id} proposed: {other:?}")),
        None => {}
    }
    match &out.changed {
        Some(Ok(Changed { node, term, index })) => {
            lines.push(format!("{id} changes member {node}: ({index}, t{term})"))
        }
        Some(Err(refusal)) => lines.push(format!("{id} refuses the change: {refusal:?}")),
        None => {}
    }
    if let Some(through) = out.apply_through {
        lines.push(format!("{id} applies through {through}"));
    }
    for r in &out.reads {
        match r.result {
            Ok(index) => lines.push(format!("{id} read {} at {index}", r.id)),
            Err(refusal) => lines.push(format!("{id} read {} refused: {refusal:?}", r.id)),
        }
    }
    for to in &out.snapshots {
        lines.push(format!("{id} wants a snapshot sent to {to}"));
    }
    for f in &out.fetches {
        let terms: Vec<String> = f
            .terms
            .iter()
            .map(|(i, t)| format!("..={i} t{t}"))
            .collect();
        let terms = terms.join(", ");
        lines.push(format!(
            "{id} reads for {} behind {}: {terms}",
            f.to, f.after
        ));
    }
    if let Some(wanted) = out.snapshot_accepted {
        lines.push(format!("{id} snapshot accepted: {wanted}"));
    }
    if let Some(r) = &out.role {
        let leader = r.leader.map_or("nobody".to_owned(), |l| l.to_string());
        lines.push(format!(
            "{id} is {:?} in t{}, leader {leader}",
            r.role, r.term
        ));
    }
    lines
}

pub fn entries(entries: &[Entry]) -> String {
    let Some(first) = entries.first() else {
        return "nothing".to_owned();
    };
    let term = |e: &Entry| match e.body.membership() {
        None => format!("t{}", e.term),
        Some(membership) => format!("t{} {}", e.term, members(membership)),
    };
    let terms: Vec<String> = entries.iter().map(term).collect();
    let last = first.index + entries.len() as u64 - 1;
    format!("{}..={last} [{}]", first.index, terms.join(" "))
}

/// Voters; old voters while joint; learners with what becomes of them.
fn members(m: &Membership) -> String {
    let numbers = |of: &BTreeMap<NodeId, DiskId>| of.keys().copied().collect::<Vec<_>>();
    let mut text = format!("voters {:?}", numbers(&m.voters));
    if m.is_joint() {
        text += &format!(" and {:?}", numbers(&m.outgoing));
    }
    for learner in m.learners.keys() {
        text += &match m.goals.get(learner) {
            None => format!(" learner {learner}"),
            Some(Goal::Vote) => format!(" learner {learner} to vote"),
            Some(Goal::Replace(old)) => format!(" learner {learner} for {old}"),
            Some(Goal::Complete(size)) => format!(" learner {learner} to complete {size}"),
        };
    }
    text
}

pub fn message(m: &Message) -> String {
    match m {
        Message::PreVote {
            term,
            last_index,
            last_term,
        } => format!("PreVote t{term} last ({last_index}, t{last_term})"),
        Message::PreVoteReply { term, granted } => {
            format!("PreVoteReply t{term} {}", yes(*granted))
        }
        Message::Vote {
            term,
            last_index,
            last_term,
            transfer,
        } => {
            let transfer = if *transfer { " transfer" } else { "" };
            format!("Vote t{term} last ({last_index}, t{last_term}){transfer}")
        }
        Message::VoteReply { term, granted } => format!("VoteReply t{term} {}", yes(*granted)),
        Message::Append {
            term,
            prev_index,
            prev_term,
            commit,
            entries: e,
        } => {
            format!(
                "Append t{term} after ({prev_index}, t{prev_term}) commit {commit}: {}",
                entries(e)
            )
        }
        Message::AppendReply { term, verdict } => format!("AppendReply t{term} {verdict:?}"),
        Message::Heartbeat {
            term,
            round,
            prev_index,
            prev_term,
            commit,
        } => {
            format!(
                "Heartbeat t{term} round {round} at ({prev_index}, t{prev_term}) commit {commit}"
            )
        }
        Message::HeartbeatReply {
            term,
            round,
            verdict,
        } => format!("HeartbeatReply t{term} round {round} {verdict:?}"),
        Message::ReadIndex { term, id, .. } => format!("ReadIndex t{term} #{id}"),
        Message::ReadIndexReply {
            term, id, index, ..
        } => format!("ReadIndexReply t{term} #{id} {index:?}"),
        Message::TimeoutNow { term } => format!("TimeoutNow t{term}"),
        Message::TimeoutRefused { term } => format!("TimeoutRefused t{term}"),
        Message::LeaseRequest { term, sent } => format!("LeaseRequest t{term} from time {sent}"),
        Message::LeaseGrant { term, sent } => format!("LeaseGrant t{term} from time {sent}"),
    }
}

fn yes(granted: bool) -> &'static str {
    if granted { "granted" } else { "refused" }
}

pub fn status(id: NodeId, s: &Status) -> String {
    let mut line = format!(
        "{id} {:?} t{} vote {:?} leader {:?} log ({}, {}] synced {} commit {}",
        s.role, s.term, s.vote, s.leader, s.base_index, s.last_index, s.synced_index, s.commit
    );
    if !s.matched.is_empty() {
        line += &format!(" matched {:?}", s.matched);
    }
    if let Some(a) = s.abstain {
        line += &format!(" abstain(t{}, {})", a.term, a.index);
    }
    line
}
