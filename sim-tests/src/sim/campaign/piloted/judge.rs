//! Holds the log of the autopilot against what has really happened (I50).
//!
//! It knows when a machine was down, and when one may not have been heard, but not what each survey
//! saw. So it objects only to what no survey can have justified.

mod leaders;

use super::witness::{Place, Span, Witness};
use crate::campaign::fault::Fault;
use crate::campaign::plan::{Options, SPARES};
use ctrler::autopilot::{Entry, Overview};
use std::collections::{BTreeMap, BTreeSet};
use world::sync::lock;

/// Surveys are so far apart, and take up to as long.
const SURVEY: i64 = 2000;
/// A machine that is down for so long is missed by a survey.
const MISSED: i64 = 4 * SURVEY - 1000;
/// A server is trusted after a minute, of which a survey may have counted the first part early.
const STEADY: i64 = 60_000 - 3 * SURVEY;

type Verdict = Result<(), String>;

fn demand(holds: bool, otherwise: &str) -> Verdict {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

/// The machine at an address.
pub(super) fn place(address: &str) -> Option<Place> {
    let (group, node) = address.strip_prefix("10.0.")?.split_once('.')?;
    Some((group.parse().ok()?, node.split(':').next()?.parse().ok()?))
}

/// The time at which a duration such as "25s" or "1.5s" ends.
fn after(at: i64, text: &str) -> Option<i64> {
    let seconds: f64 = text.split_once('s')?.0.parse().ok()?;
    Some(at + (seconds * 1e3) as i64)
}

/// What the log says so far. No run lasts for the hour after which a rest ends.
#[derive(Default)]
struct Story {
    mode: String,
    replace_after: i64,
    /// By machine: the end of its drain.
    drains: BTreeMap<String, Option<i64>>,
    voters: BTreeMap<u64, Vec<Place>>,
    /// By group: the voter that goes, and the server that comes.
    copies: BTreeMap<u64, (Option<Place>, Place)>,
    /// By group: when each of its copies was decided.
    begun: BTreeMap<u64, Vec<i64>>,
    /// Copies that were abandoned in a row.
    failures: BTreeMap<u64, u32>,
    /// Groups that have abandoned a copy, which may have got its vote all the same.
    unsure: BTreeSet<u64>,
    assigned: BTreeSet<Place>,
    /// Those of them that were abandoned. One that had not heard of its group begins anew.
    abandoned: BTreeSet<Place>,
    readmitted: BTreeSet<Place>,
    new_controllers: u32,
    wanted_groups: u32,
    transferred: Option<i64>,
    preferred_zone: Option<String>,
    moved: BTreeSet<u32>,
}

pub(super) struct Judge<'a> {
    witness: &'a Witness,
    options: &'a Options,
    story: Story,
}

impl<'a> Judge<'a> {
    /// # Panics
    /// When the log shows a wrong decision, or lacks one.
    pub(super) fn new(witness: &'a Witness, overview: &Overview) -> Judge<'a> {
        let (cluster, options) = (&witness.machines.cluster, &witness.plan.options);
        let places = |id| Vec::from_iter(cluster.members(id).into_iter().map(|node| (id, node)));
        let story = Story {
            mode: "off".into(),
            voters: (0..=options.groups).map(|id| (id, places(id))).collect(),
            ..Story::default()
        };
        let mut judge = Judge {
            witness,
            options,
            story,
        };
        let at = |entry: &Entry| entry.unix_ms - witness.began_unix_ms;
        let line = |entry: &Entry| format!("{} ms: {}", at(entry), entry.text);
        let fail = |what: String| {
            let log = Vec::from_iter(overview.log.iter().map(line));
            panic!("I50: {what}\n{log:#?}")
        };
        for entry in &overview.log {
            if let Err(why) = judge.take_in(at(entry), entry) {
                fail(format!("{why}: {}", line(entry)));
            }
        }
        judge.has_all(overview).unwrap_or_else(fail);
        judge
    }

    /// The orders are in force, and every learner has its decision.
    fn has_all(&self, overview: &Overview) -> Verdict {
        demand(
            overview.settings.mode.name() == self.story.mode
                && overview.wanted_groups == self.story.wanted_groups,
            "an order is lost",
        )?;
        let read_at = overview.log.last().map_or(0, |last| last.unix_ms);
        for (group, learners) in &lock(&self.witness.seen).learners {
            let mut decided = self.story.begun.get(group).cloned().unwrap_or_default();
            // A decision stands when an operator removes its learner, which then comes again.
            for (fault, _, (from, _)) in self.witness.faults() {
                let is_own = matches!(fault, Fault::RemoveLearner { group: of, .. } if of == group);
                decided.extend(
                    decided
                        .first()
                        .filter(|_| is_own)
                        .map(|first| from.max(*first)),
                );
            }
            decided.sort_unstable();
            let mut decided = decided.iter();
            // Later ones may have come since the log was read.
            let is_older = |since: &&i64| **since + self.witness.began_unix_ms < read_at;
            for since in learners.values().filter(is_older) {
                if decided.next().is_none_or(|at| at > since) {
                    return Err(format!(
                        "group {group} gets a learner at {since} ms, undecided"
                    ));
                }
            }
        }
        Ok(())
    }

    fn take_in(&mut self, at: i64, entry: &Entry) -> Verdict {
        let Some(group) = entry.group else {
            self.obey(at, &entry.text);
            return Ok(());
        };
        let mode = if entry.is_dry { "dry" } else { "on" };
        demand(self.story.mode == mode, "the mode forbids it")?;
        let named = Vec::from_iter(entry.text.split(' ').filter_map(place));
        match (&entry.action[..], &named[..]) {
            _ if entry.is_dry => Ok(()),
            ("replace", &[old, new]) => self.replace(at, group, old, new, &entry.reason),
            ("add", &[new]) => {
                let is_apart = self.is_apart(&self.story.voters[&group], new);
                let is_sure = !self.story.unsure.contains(&group);
                demand(is_apart || !is_sure, "two voters share a machine")?;
                self.assign(at, new).and(self.begin(at, group, None, new))
            }
            ("finish", _) => self.finish(group),
            ("abandon", &[new]) => self.abandon(at, group, new, &entry.reason),
            ("found", &[first]) => {
                let left = self.story.wanted_groups.checked_sub(1);
                self.story.wanted_groups = left.ok_or("no group was asked for")?;
                let earlier = self.story.voters.insert(group, vec![first]);
                demand(earlier.is_none(), "the number is used").and(self.assign(at, first))
            }
            ("join", _) => {
                let is_sure = !self.story.unsure.contains(&group);
                demand(
                    !is_sure || self.story.voters[&group].len() == 3,
                    "it is not complete",
                )
            }
            ("transfer", &[to]) => self.transfer(at, to, &entry.reason),
            ("place", _) => self.place(at, group, &entry.text),
            _ => Err("no run has a reason for that".into()),
        }
    }

    fn obey(&mut self, at: i64, text: &str) {
        let story = &mut self.story;
        match Vec::from_iter(text.split([' ', '"', ':']).filter(|word| !word.is_empty()))[..] {
            ["set", "to", mode, flag, time, ..] => {
                if story.mode == "off" {
                    story.failures.clear();
                }
                story.mode = mode.into();
                if flag == "--replace-after" {
                    story.replace_after = after(0, time).expect("a duration");
                }
            }
            ["drain", machine, next, time, ..] => {
                let end = after(at, time).filter(|_| next == "for");
                story.drains.insert(machine.into(), end);
            }
            ["prefer", "the", "zone", zone, ..] => story.preferred_zone = Some(zone.into()),
            ["prefer", "no", "zone", ..] => story.preferred_zone = None,
            ["add", "a", "group", ..] => story.wanted_groups += 1,
            _ => {}
        }
    }

    fn replace(&mut self, at: i64, group: u64, old: Place, new: Place, why: &str) -> Verdict {
        let drain = self.story.drains.get(&self.location(old).1);
        let is_suspended = drain.is_some_and(|end| end.is_some_and(|end| at < end - SURVEY));
        demand(!is_suspended, "its machine is drained for a while")?;
        match why {
            "emptied" => {
                let mut faults = self.witness.faults().into_iter();
                let is_old = faults.any(|(fault, band, (_, to))| {
                    let is_own = matches!(fault, Fault::EmptyDisk(_)) && band.servers == [old];
                    is_own && to + 30_000 - 2 * SURVEY <= at
                });
                demand(is_old && old == new, "no empty disk has stayed there")?;
                demand(
                    self.story.readmitted.insert(old),
                    "it was admitted within the hour",
                )?;
                return self.begin(at, group, Some(old), new);
            }
            "drained" => demand(self.is_drained_for_good(old), "it is not drained")?,
            _ => demand(
                self.may_be_gone(at, old),
                "it was not seen gone for long enough",
            )?,
        }
        demand(
            self.may_replace(group),
            "it must rest, or wait for an operator",
        )?;
        self.story.new_controllers += u32::from(group == 0);
        let misfit = self.misfit(&self.story.voters[&group], old, new);
        if let Some(why) = misfit.filter(|_| !self.story.unsure.contains(&group)) {
            return Err(why.into());
        }
        self.assign(at, new)?;
        self.begin(at, group, Some(old), new)
    }

    fn assign(&mut self, at: i64, spare: Place) -> Verdict {
        demand(
            self.story.assigned.insert(spare) || self.story.abandoned.remove(&spare),
            "the spare is assigned twice",
        )?;
        let drain = self.story.drains.get(&self.location(spare).1);
        let is_drained = drain.is_some_and(|end| end.is_none_or(|end| at < end - SURVEY));
        demand(!is_drained, "the spare's machine is drained")?;
        demand(self.may_be_steady(at, spare), "the spare is not steady")
    }

    fn begin(&mut self, at: i64, group: u64, old: Option<Place>, new: Place) -> Verdict {
        self.story.begun.entry(group).or_default().push(at);
        let other = self.story.copies.insert(group, (old, new));
        demand(other.is_none(), "the group has another copy")?;
        demand(self.story.copies.len() <= 3, "three copies are under way")
    }

    fn finish(&mut self, group: u64) -> Verdict {
        let (old, new) = self
            .story
            .copies
            .remove(&group)
            .ok_or("nothing was begun")?;
        let voters = self.story.voters.entry(group).or_default();
        voters.retain(|voter| Some(*voter) != old);
        voters.push(new);
        self.story.failures.remove(&group);
        Ok(())
    }

    fn abandon(&mut self, at: i64, group: u64, new: Place, why: &str) -> Verdict {
        self.story
            .copies
            .remove(&group)
            .ok_or("nothing was begun")?;
        *self.story.failures.entry(group).or_default() += 1;
        self.story.abandoned.insert(new);
        let was_unsure = !self.story.unsure.insert(group);
        match why {
            "gone" => demand(self.may_be_gone(at, new), "the learner is not gone"),
            _ => demand(
                was_unsure || self.has_lost_learner(at, group) || self.may_be_gone(at, new),
                "nobody has come between",
            ),
        }
    }

    /// Whether an operator has removed the learner of a group's last copy, so long ago that it is
    /// missed by now.
    fn has_lost_learner(&self, at: i64, group: u64) -> bool {
        let begun = self.story.begun[&group].last().copied();
        let learners = lock(&self.witness.seen).learners.get(&group).cloned();
        let mut faults = self.witness.faults().into_iter();
        faults.any(|(fault, band, (from, to))| {
            let since = match fault {
                Fault::RemoveLearner { group: of, node } if *of == group => {
                    learners.as_ref().and_then(|all| all.get(node))
                }
                _ => None,
            };
            since.is_some_and(|since| begun <= Some(*since) && *since <= to)
                && band.effective
                && from + self.story.replace_after / 2 <= at
        })
    }

    /// The text ends like "the shards [1, 2] from group 3, to even out size and load".
    fn place(&mut self, at: i64, group: u64, text: &str) -> Verdict {
        let numbers = text.split(|letter: char| !letter.is_ascii_digit());
        let numbers = Vec::from_iter(numbers.filter_map(|word| word.parse::<u32>().ok()));
        let [_, shards @ .., from] = &numbers[..] else {
            return Err("it names no shards".into());
        };
        for id in [group, u64::from(*from)] {
            let mut voters = self.story.voters[&id].iter();
            let is_whole = voters.all(|voter| self.may_be_steady(at, *voter));
            demand(
                is_whole || self.story.unsure.contains(&id),
                "a group is not whole",
            )?;
            demand(
                !self.story.copies.contains_key(&id),
                "a group gets a member",
            )?;
        }
        for (fault, band, (_, to)) in self.witness.faults() {
            let is_own = matches!(fault, Fault::Move { shard, .. } if shards.contains(shard));
            demand(!(is_own && band.effective && to < at), "a shard is pinned")?;
        }
        let is_rested = shards.iter().all(|shard| self.story.moved.insert(*shard));
        demand(is_rested, "a shard has moved within the hour")
    }

    /// The zone and the machine of the server at a place.
    fn location(&self, place: Place) -> (String, String) {
        self.options.location(place.0, place.1)
    }

    /// Whether the controllers may have made no survey at some moment of this time.
    fn is_blind(&self, from: i64, to: i64) -> bool {
        let spares = (1..)
            .zip(&self.options.spares)
            .filter(|(_, one)| one.is_controller);
        let spares = spares.map(|(number, _)| (SPARES, number));
        let mut all = (1..=self.options.ctrlers)
            .map(|node| (0, node))
            .chain(spares);
        all.any(|one| (self.witness.troubles(one).iter()).any(|own| own.0 <= to && from <= own.1))
    }

    fn down(&self, place: Place) -> Vec<Span> {
        lock(&self.witness.seen)
            .down
            .get(&place)
            .cloned()
            .unwrap_or_default()
    }

    /// False if a survey of the last minute has missed the server, or there were none so long ago.
    fn may_be_steady(&self, at: i64, server: Place) -> bool {
        let is_missed = |(from, to): Span| {
            let (from, to) = (from.max(at - STEADY), to.min(at));
            to - from >= MISSED && !self.is_blind(from, to)
        };
        at >= STEADY && !self.down(server).into_iter().any(is_missed)
    }

    /// Whether a server may have been missed for long enough by the present leader, since the last
    /// outage.
    fn may_be_gone(&self, at: i64, server: Place) -> bool {
        let elected = lock(&self.witness.seen)
            .elections
            .iter()
            .copied()
            .rfind(|it| *it <= at);
        let since = elected.max(self.last_outage(at)).unwrap_or(0);
        let (mut stills, troubles) = (Vec::new(), self.witness.troubles(server));
        for (fault, band, (from, to)) in self.witness.faults() {
            if matches!(fault, Fault::Pause(_)) && band.servers == [(0, 1)] {
                stills.extend((self.options.ctrlers == 1).then_some((from + 2 * SURVEY, to)));
            }
        }
        let has = |all: &[Span], time| all.iter().any(|(from, to)| (*from..*to).contains(&time));
        let is_missed = |time| has(&troubles, time) && !has(&stills, time);
        let missed = (since..at).step_by(100).filter(|time| is_missed(*time));
        // An absence begins between two surveys, and all that time counts.
        let counted = missed.map(|time| if is_missed(time - 100) { 100 } else { SURVEY });
        counted.sum::<i64>() + SURVEY >= self.story.replace_after
    }

    /// The latest time at which a survey has surely missed over a third of all voters.
    fn last_outage(&self, at: i64) -> Option<i64> {
        let groups = &self.story.voters;
        let sure = groups
            .iter()
            .filter(|(id, _)| !self.story.unsure.contains(id));
        let voters = sure.flat_map(|(id, voters)| voters.iter().filter(|one| one.0 == *id));
        let spans = Vec::from_iter(voters.flat_map(|voter| self.down(*voter)));
        let all: usize = groups
            .keys()
            .map(|id| {
                if *id == 0 {
                    self.options.ctrlers as usize
                } else {
                    3
                }
            })
            .sum();
        let is_outage = |time: &i64| {
            let down = spans
                .iter()
                .filter(|(from, to)| from + MISSED <= *time && time <= to);
            3 * down.count() > all && !self.is_blind(time - MISSED, *time)
        };
        let times = (0..at / 500).rev().map(|step| 500 * step);
        times
            .into_iter()
            .find(is_outage)
            .map(|time| time - 2 * SURVEY)
    }

    /// Why a spare must not take the place of one of these voters.
    pub(super) fn misfit(&self, voters: &[Place], old: Place, new: Place) -> Option<&'static str> {
        let crowding = |servers: &[Place]| {
            let zones = Vec::from_iter(servers.iter().map(|one| self.location(*one).0));
            let beside = |zone: &String| zones.iter().filter(|other| *other == zone).count();
            zones.iter().map(beside).max()
        };
        let swap = |one: &Place| if *one == old { new } else { *one };
        let (before, after) = (
            crowding(voters),
            crowding(&Vec::from_iter(voters.iter().map(swap))),
        );
        if self
            .options
            .spare(new.0, new.1)
            .is_some_and(|spare| spare.is_small)
        {
            return Some("the spare's disk is smaller");
        }
        let others = Vec::from_iter(voters.iter().copied().filter(|one| *one != old));
        let crowds = after > before || !self.is_apart(&others, new);
        crowds.then_some("the spare crowds a zone or a machine")
    }

    /// Whether a server is on another machine than each of these.
    fn is_apart(&self, others: &[Place], server: Place) -> bool {
        let machine = self.location(server).1;
        others.iter().all(|one| self.location(*one).1 != machine)
    }

    /// The number of machines from which a new group could get a member. `forming`: the group, if
    /// it has begun.
    pub(super) fn free_machines(&self, forming: Option<u64>) -> usize {
        let voters = forming.and_then(|group| self.story.voters.get(&group));
        let mut taken = voters.cloned().unwrap_or_default();
        if forming.is_some_and(|group| self.story.unsure.contains(&group)) {
            taken.extend(&self.story.abandoned);
        }
        let free = self.free_spares(false);
        let free = free.filter(|spare| self.is_apart(&taken, *spare));
        BTreeSet::from_iter(free.map(|spare| self.location(spare).1)).len()
    }

    /// The spares of a kind that nothing keeps from a group, once all have been up for a minute.
    pub(super) fn free_spares(&self, is_controller: bool) -> impl Iterator<Item = Place> {
        let all = (1..).zip(&self.options.spares);
        all.filter(move |(_, spare)| spare.is_controller == is_controller)
            .map(|(number, _)| (SPARES, number))
            .filter(|one| !self.story.assigned.contains(one) && !self.is_drained_for_good(*one))
    }

    pub(super) fn is_drained_for_good(&self, server: Place) -> bool {
        self.story.drains.get(&self.location(server).1) == Some(&None)
    }

    pub(super) fn is_resting(&self, group: u64) -> bool {
        self.story.failures.get(&group) >= Some(&2)
    }

    /// No operator of a run confirms the addresses of new controllers.
    pub(super) fn may_replace(&self, group: u64) -> bool {
        let is_minority = 2 * u64::from(self.story.new_controllers + 1) < self.options.ctrlers;
        !self.is_resting(group) && (group > 0 || is_minority)
    }
}
