//! Logs changes of users, members and groups with who made them, under the target `audit`.

use super::Caller;
use bytes::Bytes;
use ctrler_client::leader::Reply;
use ctrler_client::users::Users;
use raft::measure::{Kind, Measures, Operation, Outcome, Port};
use raft::protocol::Goal;
use raft_api::MemberChange;
use std::net::IpAddr;
use tracing::info;
use world::net::{BoxFuture, Hello};

/// The sender of a hello in words: its user or server, its certificate and its address.
pub fn who(peer: &Hello) -> String {
    let mut who = match (Caller::of(peer), peer.group) {
        (_, Some(group)) => format!("node {} of group {group}", peer.node),
        (Caller::Server, None) => "a server".to_owned(),
        (Caller::User(name, Some(_)), _) => format!("the user {name}"),
        _ => "a client without a login".to_owned(),
    };
    if let Some(certificate) = &peer.origin.certificate {
        who += &format!(
            " with the certificate '{}'",
            certificate.name().escape_debug()
        );
    }
    if let Some(address) = peer.origin.address {
        who += &format!(" at {}", address.ip().to_canonical());
    }
    who
}

/// The same for a client of a port without hellos.
pub fn who_at(user: Option<&str>, address: IpAddr) -> String {
    let address = address.to_canonical();
    match user {
        Some(name) => format!("the user {name} at {address}"),
        None => format!("a client without a login at {address}"),
    }
}

/// A change that has been asked for. It is logged when this is dropped, unless it is known that it
/// was not made. So a caller cannot avoid the log by hanging up.
pub(crate) struct Entry {
    by: String,
    changes: Vec<String>,
    /// `None`: it is not known.
    pub(crate) is_done: Option<bool>,
}

impl Entry {
    pub(crate) fn new(by: String, changes: Vec<String>) -> Entry {
        let is_done = None;
        Entry {
            by,
            changes,
            is_done,
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let outcome = match self.is_done {
            Some(false) => return,
            Some(true) => "done",
            None => "unknown",
        };
        for change in &self.changes {
            info!(target: "audit", by = self.by, outcome, "{change}");
        }
    }
}

/// The answer to a call that asks for `change`, which is logged. `is_done` reads in the answer
/// whether the change was made; `None`: that is not known.
pub fn logged(
    peer: &Hello,
    change: String,
    answer: BoxFuture<Bytes>,
    is_done: impl FnOnce(&[u8]) -> Option<bool> + Send + 'static,
) -> BoxFuture<Bytes> {
    let mut entry = Entry::new(who(peer), vec![change]);
    Box::pin(async move {
        let answer = answer.await;
        entry.is_done = is_done(&answer);
        drop(entry);
        answer
    })
}

/// For [`logged`], on a channel whose answers are [`Reply`]s.
pub fn is_done(answer: &[u8]) -> Option<bool> {
    match world::codec::decode_versioned(answer)? {
        Reply::Unknown => None,
        reply => Some(reply == Reply::Done(())),
    }
}

/// A change of the members of a group, in words.
pub fn members(group: u64, change: &MemberChange) -> String {
    let what = match change {
        MemberChange::Promote(node) => format!("promote node {node}"),
        MemberChange::Remove(node) | MemberChange::RemoveLearner(node) => {
            format!("remove node {node}")
        }
        MemberChange::Add { address, goal } => {
            let at = address.as_deref().unwrap_or("the same address");
            match goal {
                Some(Goal::Replace(node)) => format!("replace node {node}, at {at:?}"),
                Some(Goal::Vote) => format!("add a voter at {at:?}"),
                Some(Goal::Complete(size)) => format!("add one of {size} voters at {at:?}"),
                None => format!("add a learner at {at:?}"),
            }
        }
    };
    format!("members of group {group}: {what}")
}

/// A transfer of the leadership of a group, in words.
pub fn transfer(group: u64, to: Option<u64>) -> String {
    let to = to.map_or("any member".to_owned(), |node| format!("node {node}"));
    format!("leader of group {group}: transfer to {to}")
}

/// Counts a call on a server's own port that was refused for lack of a right.
pub fn count_denial(measures: &Measures) {
    Operation::begin(measures, Some(Port::Native), Kind::Other, None).end(Outcome::Denied);
}

/// What differs between two tables, a line for each user and aspect.
pub(crate) fn changes(before: &Users, after: &Users) -> Vec<String> {
    let gone = |name: &&String| !after.by_name.contains_key(*name);
    let gone = before.by_name.keys().filter(gone);
    let mut lines: Vec<String> = gone.map(|name| format!("user {name}: removed")).collect();
    for (name, user) in &after.by_name {
        let Some(old) = before.by_name.get(name) else {
            lines.push(format!("user {name}: added with [{}]", user.rights()));
            continue;
        };
        if !super::password::all_of(old).eq(super::password::all_of(user)) {
            lines.push(format!("user {name}: another password"));
        }
        if old.rights() != user.rights() {
            let (old, new) = (old.rights(), user.rights());
            lines.push(format!(
                "user {name}: rights changed from [{old}] to [{new}]"
            ));
        }
    }
    lines
}
