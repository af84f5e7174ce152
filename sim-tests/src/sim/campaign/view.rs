//! What the nemesis sees of the cluster: who leads each group, and the moments that faults wait
//! for. Both come from the events that servers report.

use crate::campaign::fault::{Member, Moment, Target};
use crate::sim::trace::{self, field, leads};
use std::cell::RefCell;
use std::collections::BTreeMap;
use tokio::sync::mpsc;
use world::observe::Event;

/// A fault that waits for a moment in a group.
struct Waiting {
    group: u64,
    moment: Moment,
    notify: mpsc::UnboundedSender<u64>,
}

#[derive(Default)]
struct View {
    /// Group -> (term, node) of the newest leader seen.
    leaders: BTreeMap<u64, (u64, u64)>,
    waiting: Vec<Waiting>,
    /// (group, number) -> the place of the machine, for members that were admitted later.
    places: BTreeMap<(u64, u64), u64>,
}

thread_local! {
    static VIEW: RefCell<View> = RefCell::default();
}

/// Follows the trace of this run, and forgets the previous one.
pub fn install() {
    VIEW.with(|v| *v.borrow_mut() = View::default());
    trace::check(|_, event| VIEW.with(|v| v.borrow_mut().event(event)));
}

fn moment(event: &Event) -> Option<Moment> {
    Some(match event.kind {
        "role" if leads(event) => Moment::Leads,
        "stand" => Moment::Stands,
        "vote-request" if field(event, "granted") > field(event, "pre_vote") => Moment::Chooses,
        "vote" => Moment::Votes,
        "write" => Moment::Writes,
        "sync" => Moment::Synced,
        "ack" => Moment::Acknowledges,
        "commit" => Moment::Commits,
        "ownership" => Moment::Shard,
        "install" => Moment::Installs,
        "reset" => Moment::Resets,
        "compact" => Moment::Compacts,
        "start" => Moment::Starts,
        "membership" if field(event, "number") > 0 => Moment::ChangesMembers,
        _ => return None,
    })
}

impl View {
    fn event(&mut self, event: &Event) {
        let Some(moment) = moment(event) else { return };
        let (group, number) = (event.site.group, event.site.node);
        if moment == Moment::Starts {
            self.places.insert((group, number), field(event, "id"));
        }
        let node = self.places.get(&(group, number)).copied();
        let node = node.unwrap_or(number);
        if moment == Moment::Leads {
            let leader = (field(event, "term"), node);
            let newest = self.leaders.entry(group).or_insert(leader);
            *newest = leader.max(*newest);
        }
        self.waiting.retain(|waiting| {
            let hit = waiting.group == group && waiting.moment == moment;
            // A closed channel means that the fault no longer waits.
            !waiting.notify.is_closed() && (!hit || waiting.notify.send(node).is_ok())
        });
    }
}

/// The place of the machine on which a member runs.
pub fn place(group: u64, number: u64) -> u64 {
    VIEW.with(|v| v.borrow().places.get(&(group, number)).copied())
        .unwrap_or(number)
}

/// Resolves a target to a node id, in a group of `members`, as the roles are now.
pub fn node(who: Target, members: u64) -> u64 {
    let leader = VIEW.with(|v| v.borrow().leaders.get(&who.group).map_or(1, |(_, n)| *n));
    match who.member {
        Member::Node(node) => node,
        Member::Leader => leader,
        Member::Follower(n) => 1 + (leader + n % (members - 1)) % members,
    }
}

/// A channel that receives the node id whenever a member of the group reports this moment from now
/// on.
pub fn moments(group: u64, moment: Moment) -> mpsc::UnboundedReceiver<u64> {
    let (notify, reached) = mpsc::unbounded_channel();
    VIEW.with(|v| {
        v.borrow_mut().waiting.push(Waiting {
            group,
            moment,
            notify,
        });
    });
    reached
}
