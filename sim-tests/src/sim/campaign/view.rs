//! What the nemesis sees of the cluster: who leads each group, and the moments that faults wait
//! for. Both come from the events and marks that servers report.

use crate::campaign::fault::{Member, Moment, Target};
use crate::sim::conditions;
use crate::sim::nodes::{Key, Nodes};
use crate::sim::trace::{self, leads};
use std::cell::RefCell;
use std::collections::BTreeMap;
use tokio::sync::mpsc;
use world::{Event, Site};

/// The mark of a member that drops events for lack of room.
const OVERFLOW: &str = "feed: the longest queue loses its oldest events";

/// A fault that waits for a moment in a group.
struct Waiting {
    group: u64,
    moment: Moment,
    notify: mpsc::UnboundedSender<Key>,
}

#[derive(Default)]
struct View {
    /// Group -> (term, node) of the newest leader seen.
    leaders: BTreeMap<u64, (u64, u64)>,
    waiting: Vec<Waiting>,
    /// (group, number) -> the place of the machine, for members that were admitted later.
    places: BTreeMap<(u64, u64), u64>,
}

/// Whether a fault waits for a mark.
type Wanted = Box<dyn Fn(&str) -> bool>;
/// A mark, and the machine that has reached it.
pub type Hit = (&'static str, Key);

thread_local! {
    static VIEW: RefCell<View> = RefCell::default();
    /// The faults that wait for a coverage mark.
    static AIMED: RefCell<Vec<(Wanted, mpsc::UnboundedSender<Hit>)>> = RefCell::default();
}

/// Follows the trace and the marks of this run, and forgets the previous one.
pub fn install(nodes: Nodes) {
    VIEW.with(|v| *v.borrow_mut() = View::default());
    let own = nodes.clone();
    trace::check(move |site, event| VIEW.with(|v| v.borrow_mut().event(&own, site, event)));
    AIMED.take();
    world::observe::sink::at_marks(Some(Box::new(move |mark| {
        tracing::trace!(target: "marks", "{mark}");
        if mark == OVERFLOW
            && let Some(machine) = nodes.current()
        {
            conditions::overflows(machine);
        }
        AIMED.with_borrow(|aimed| {
            for (_, notify) in aimed.iter().filter(|(wanted, _)| wanted(mark)) {
                // A closed channel means that the fault no longer waits.
                let _ = nodes.current().map(|key| notify.send((mark, key)));
            }
        });
    })));
}

fn moment(event: &Event) -> Option<Moment> {
    Some(match *event {
        Event::Role { .. } if leads(event).is_some() => Moment::Leads,
        Event::Stand { .. } => Moment::Stands,
        Event::VoteRequest(request) if request.granted && !request.pre_vote => Moment::Chooses,
        Event::Vote { .. } => Moment::Votes,
        Event::Write { .. } => Moment::Writes,
        Event::Synced { .. } => Moment::Synced,
        Event::Ack { .. } => Moment::Acknowledges,
        Event::Commit { .. } => Moment::Commits,
        Event::Ownership(_) => Moment::Shard,
        Event::Install { .. } => Moment::Installs,
        Event::Reset { .. } => Moment::Resets,
        Event::Compact { .. } => Moment::Compacts,
        Event::Start(_) => Moment::Starts,
        Event::Membership { number, .. } if number > 0 => Moment::ChangesMembers,
        _ => return None,
    })
}

impl View {
    fn event(&mut self, nodes: &Nodes, site: Site, event: &Event) {
        let Some(moment) = moment(event) else { return };
        let (group, number) = (site.group, site.node);
        if let Event::Start(start) = event {
            self.places.insert((group, number), start.id);
        }
        let node = self.places.get(&(group, number)).copied();
        let node = node.unwrap_or(number);
        if let Some(term) = leads(event) {
            let leader = (term, node);
            let newest = self.leaders.entry(group).or_insert(leader);
            *newest = leader.max(*newest);
        }
        self.waiting.retain(|waiting| {
            let hit = waiting.group == group && waiting.moment == moment;
            // A closed channel means that the fault no longer waits.
            !waiting.notify.is_closed()
                && (!hit
                    || nodes
                        .current()
                        .is_none_or(|key| waiting.notify.send(key).is_ok()))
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
        Member::Follower(n) => 1 + (leader + n % (members - 1).max(1)) % members,
    }
}

/// A channel that receives the machine whenever a member of the group reports this moment from now
/// on.
pub fn moments(group: u64, moment: Moment) -> mpsc::UnboundedReceiver<Key> {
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

/// A channel that is told whenever a server reaches a wanted mark from now on.
pub fn marks(wanted: impl Fn(&str) -> bool + 'static) -> mpsc::UnboundedReceiver<Hit> {
    let (notify, reached) = mpsc::unbounded_channel();
    AIMED.with_borrow_mut(|aimed| {
        aimed.retain(|(_, notify)| !notify.is_closed());
        aimed.push((Box::new(wanted), notify));
    });
    reached
}
