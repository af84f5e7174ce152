//! The jobs of one request, and how a round runs those of many on one copy.

use super::plan::Plan;
use crate::cluster::channels;
use crate::job::Allowance;
use crate::priority::Priority;
use kv_thresholds::Threshold;
use kv_wire::api::Outcome;
use kv_wire::execute::reply_bytes;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn_batch::{JobOutcome, JobsReport, MAX_REPORT, Receipt};
use raft_api::Seq;
use std::sync::{Arc, Weak};
use world::clock::{Duration, now};
use world::sync::lock;

/// Bytes of the replies in one receipt. The rest is for all else.
const RECEIPT_ROOM: usize = MAX_REPORT / 2;

/// The jobs of a round may read as much as so many heavy ones.
const HEAVY_RUNS: usize = 16;

/// A round asks at once for as many pages as so many heavy jobs need, and makes as many bytes of
/// replies. Both take memory, and it may never use the pages of its last jobs.
const HEAVY_BUFFERS: usize = 6;

/// No further job of a round begins after this long. So the round commits long before the deadlines
/// of its jobs, and the next one leaves out those whose clients have gone meanwhile.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// Jobs that are settled together: those of a request, or consecutive ones of a connection.
#[derive(Clone)]
pub(super) struct Bundle {
    /// That of the request.
    pub(super) seq: Option<Seq>,
    pub(super) slots: Vec<Slot>,
    /// Somebody waits for them as long as this lives.
    pub(super) wanted: Weak<()>,
}

#[derive(Clone)]
pub(super) struct Slot {
    pub(super) plan: Arc<Plan>,
    pub(super) priority: Priority,
    /// It is carried out only if the one before it is.
    pub(super) follows: bool,
    /// It has one before its round if it is left out.
    pub(super) fate: Option<JobOutcome>,
}

impl Bundle {
    /// The jobs that are not left out.
    pub(super) fn open(&self) -> impl Iterator<Item = &Arc<Plan>> {
        let open = self.slots.iter().filter(|slot| slot.fate.is_none());
        open.map(|slot| &slot.plan)
    }

    /// The priority of its oldest job that is not left out.
    pub(super) fn priority(&self) -> Option<Priority> {
        let open = self.slots.iter().filter(|slot| slot.fate.is_none());
        open.map(|slot| slot.priority).min()
    }

    /// Leaves out the jobs that get a fate, and those that follow them. Returns whether any did.
    pub(super) fn leave_out(&mut self, fate: impl Fn(&Plan) -> Option<JobOutcome>) -> bool {
        let (mut is_cut, before) = (false, self.open().count());
        for slot in &mut self.slots {
            if slot.fate.is_none() {
                slot.fate = (is_cut && slot.follows)
                    .then_some(JobOutcome::Again)
                    .or_else(|| fate(&slot.plan));
            }
            is_cut = slot.fate.is_some();
        }
        self.open().count() < before
    }

    /// The report in which each job that is not left out has the fate that `open` gives it. That is
    /// told whether the job follows one that is not done.
    pub(super) fn report(&self, mut open: impl FnMut(&Slot, bool) -> JobOutcome) -> JobsReport {
        let mut fates: Vec<JobOutcome> = Vec::with_capacity(self.slots.len());
        for slot in &self.slots {
            let is_cut = slot.follows && !matches!(fates.last(), None | Some(JobOutcome::Done(_)));
            fates.push(slot.fate.clone().unwrap_or_else(|| open(slot, is_cut)));
        }
        JobsReport {
            fates,
            ..JobsReport::default()
        }
    }

    /// Without any job that is done, an empty step will do.
    pub(super) fn receipt(&self, report: &JobsReport) -> Option<Receipt> {
        let seq = self.seq.filter(|_| report.has_done())?;
        let report = report.clone();
        Some(Receipt { seq, report })
    }
}

/// Runs the first bundles, at least one, and returns their reports. `home` has their sessions.
pub(super) fn run(
    bundles: &[Bundle],
    home: u32,
    keys: &mut Workspace<'static>,
    mut allowed: Allowance,
) -> Vec<JobsReport> {
    let (mut reports, mut is_first) = (Vec::with_capacity(bundles.len()), true);
    let (most, mut spent) = (Threshold::HeavyBytes.get(), 0);
    let end = now() + TIME_SLICE;
    let is_full = |keys: &Workspace<'_>, spent| {
        let holds_much = keys.lacking_bytes().max(keys.replies) > HEAVY_BUFFERS * most;
        spent > HEAVY_RUNS * most || keys.growth() > most || holds_much || now() > end
    };
    let mut heavy_habits = Vec::new();
    for bundle in bundles {
        if !is_first && is_full(keys, spent) {
            break;
        }
        let (short, mut left) = (Threshold::LongReply.get(), RECEIPT_ROOM);
        reports.push(bundle.report(|slot, is_cut| {
            // A run that lacks pages counts for nothing. It goes on to find more of them.
            let is_left_out = is_cut && !keys.lacks_pages() || !is_first && is_full(keys, spent);
            if is_left_out || bundle.wanted.strong_count() == 0 {
                return JobOutcome::Again;
            }
            // Each light run that fails has taken its whole allowance, under the locks of all.
            if (heavy_habits.iter()).any(|heavy| Some(*heavy) == slot.plan.job.habit()) {
                world::mark!("jobs: a script counts as heavy because an earlier call was");
                return JobOutcome::Heavy;
            }
            // A connection has memory for one long reply.
            let is_short = bundle.seq.is_some() || slot.follows;
            allowed.room = if is_short {
                short.min(left)
            } else {
                usize::MAX
            };
            let is_alone = std::mem::take(&mut is_first) && !allowed.is_light;
            // What the others have read does not count against its memory.
            if !is_alone {
                keys.spent = 0;
            }
            let outcomes = run_one(&slot.plan, keys, &allowed);
            spent += keys.spent;
            let is_too_large = outcomes
                .iter()
                .any(|one| matches!(one, Outcome::TooLarge(_)));
            allowed.unix_us += 1;
            match outcomes.is_empty() && is_short {
                true if slot.follows || left < short => JobOutcome::Again,
                true => JobOutcome::Long,
                // They share the limits, so only the first can have met one by itself.
                false if is_too_large && !is_alone => {
                    heavy_habits.extend(slot.plan.job.habit().filter(|_| allowed.is_light));
                    JobOutcome::Heavy
                }
                false => {
                    let bytes = reply_bytes(&outcomes);
                    (left, keys.replies) = (left.saturating_sub(bytes), keys.replies + bytes);
                    JobOutcome::Done(outcomes)
                }
            }
        }));
    }
    let changed = keys.changed();
    for plan in bundles.iter().flat_map(Bundle::open) {
        let has_changed = plan.known_keys().iter().any(|key| changed.contains(key));
        lock(&plan.last).has_changed = has_changed;
    }
    for (report, bundle) in reports.iter_mut().zip(bundles) {
        if bundle.seq.is_some() && report.has_done() {
            report.channels = channels(keys.parts(), home);
            keys.receipts.extend(bundle.receipt(report));
        }
    }
    reports
}

fn run_one(plan: &Plan, keys: &mut Workspace<'static>, allowed: &Allowance) -> Vec<Outcome> {
    let showed_time = std::mem::take(&mut keys.shows_time);
    let (outcomes, used) = plan.job.run_on(keys, allowed);
    let last = &mut *lock(&plan.last);
    (last.used, last.shows_time) = (used, keys.shows_time);
    keys.shows_time |= showed_time;
    outcomes
}

#[cfg(all(test, madsim))]
mod tests;
