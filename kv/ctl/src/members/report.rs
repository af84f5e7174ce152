//! What a change of the members has done. A group confirms what holds already, and takes a new
//! address for a member that it knows, so its answer alone does not say.

use crate::Io;
use ctrler_client::config::GroupId;
use raft_api::{Member, MemberChange, MemberKind};
use serde_json::json;

/// A change that a group has confirmed.
pub(super) struct Report {
    pub(super) group: GroupId,
    /// The member that it concerns.
    pub(super) node: u64,
    pub(super) change: MemberChange,
    /// The members before it, if they are known.
    pub(super) before: Option<Vec<Member>>,
    /// Whether the command has waited for its end.
    pub(super) waited: bool,
}

impl Report {
    pub(super) fn print(&self, as_json: bool, io: &mut Io<'_>) {
        let Report { group, node, .. } = self;
        if let Some(other) = self.displaced() {
            io.note(format_args!(
                "warning: run `kvctl member remove {group} {other}`: node {other} was at this address, and is \
                 still a member"
            ));
        }
        if as_json {
            let mut result = json!({ "group": group, "node": node, "waited": self.waited });
            result["changed"] = json!(!self.held_already());
            if let Some((from, to)) = self.moved() {
                result["previous_address"] = json!(from);
                result["address"] = json!(to);
            }
            return io.done(result);
        }
        let is = match (&self.change, self.waited || self.held_already()) {
            (MemberChange::Remove(_), true) => "was removed from",
            (MemberChange::Remove(_), false) => "leaves",
            (_, false) if self.was().is_none() => "was admitted to",
            _ => "is a member of",
        };
        let more = match self.moved() {
            Some((from, to)) => format!(" already; its address was changed from {from} to {to}"),
            None if self.held_already() => " already; nothing was changed".to_owned(),
            None => String::new(),
        };
        io.done(format_args!("node {node} {is} group {group}{more}"));
    }

    /// The member as it was before.
    fn was(&self) -> Option<&Member> {
        self.before.iter().flatten().find(|m| m.node == self.node)
    }

    /// Its address before and after, if it was a member and has another one now.
    fn moved(&self) -> Option<(&str, &str)> {
        let MemberChange::Add { address, .. } = &self.change else {
            return None;
        };
        let (from, to) = (self.was()?.address.as_deref()?, address.as_deref()?);
        (from != to).then_some((from, to))
    }

    /// Whether there was nothing to do.
    fn held_already(&self) -> bool {
        let kind = self.was().map(|member| member.kind);
        match &self.change {
            MemberChange::Remove(_) => self.before.is_some() && kind.is_none(),
            _ if self.moved().is_some() => false,
            MemberChange::Add { goal: None, .. } if kind == Some(MemberKind::Learner(None)) => true,
            _ => kind == Some(MemberKind::Voter),
        }
    }

    /// Another member at the address of the one that was added. It is gone, and still counts.
    fn displaced(&self) -> Option<u64> {
        let MemberChange::Add {
            address: Some(address),
            goal: None | Some(raft_api::Goal::Vote),
        } = &self.change
        else {
            return None;
        };
        let mut others = self.before.iter().flatten().filter(|m| m.node != self.node);
        Some(others.find(|m| m.address.as_ref() == Some(address))?.node)
    }
}
