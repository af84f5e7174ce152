//! Bundles, and the execution of a transaction batch's jobs on its workspace.
//!
//! A *bundle* is the jobs that get one *report* of their outcomes: those of a forwarded request, or
//! consecutive jobs of one connection of this server. Once a batch holds its locks, its coordinator
//! calls [`run`], which executes the jobs of all bundles one after the other, until the batch's
//! time or memory is used up.
//!
//! A forwarded request also gets a *receipt*: its report, stored with the commit. A *light*
//! execution has small limits, because unrelated jobs wait for it. A job that exceeds them is
//! *heavy*, and is retried in a batch of heavy jobs. *Pages* are the pieces of collections and long
//! strings, which the coordinator fetches when an execution misses them.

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

/// Most bytes of the replies in one receipt. The other half is for the rest of the report.
const RECEIPT_REPLY_BYTES: usize = MAX_REPORT / 2;

/// The jobs of a batch may together read as much as this many heavy jobs.
const HEAVY_EXECUTIONS: usize = 16;

/// A batch asks at once for as many pages as this many heavy jobs need, and makes as many bytes of
/// replies. Both take memory, and the batch may never use the pages of its last jobs.
const HEAVY_BUFFERS: usize = 6;

/// No further job of a batch begins after this long. So the batch commits long before the deadlines
/// of its jobs, and the next batch leaves out those whose clients have gone meanwhile.
pub(super) const TIME_SLICE: Duration = Duration::from_millis(100);

/// Jobs that get one report: those of a forwarded request, or consecutive ones of a connection.
#[derive(Clone)]
pub(super) struct Bundle {
    /// The session and sequence number of a forwarded request. `None` for jobs of this server,
    /// which need no receipt.
    pub(super) seq: Option<Seq>,
    pub(super) slots: Vec<Slot>,
    /// Somebody waits for the jobs as long as this token lives.
    pub(super) wanted: Weak<()>,
}

/// One job of a bundle. It has nothing to do with hash slots.
#[derive(Clone)]
pub(super) struct Slot {
    pub(super) plan: Arc<Plan>,
    pub(super) priority: Priority,
    /// The job is executed only if the job before it is.
    pub(super) follows: bool,
    /// The outcome of a job that is left out of its batch. `None` while it takes part.
    pub(super) outcome: Option<JobOutcome>,
}

impl Bundle {
    /// The jobs that are not left out.
    pub(super) fn open(&self) -> impl Iterator<Item = &Arc<Plan>> {
        let open = self.slots.iter().filter(|slot| slot.outcome.is_none());
        open.map(|slot| &slot.plan)
    }

    /// The priority of the oldest job that is not left out. `None`: all are.
    pub(super) fn priority(&self) -> Option<Priority> {
        let open = self.slots.iter().filter(|slot| slot.outcome.is_none());
        open.map(|slot| slot.priority).min()
    }

    /// Leaves out the jobs for which `outcome_of` has an outcome, and the jobs that follow them.
    /// Returns whether it has left out any.
    pub(super) fn leave_out(&mut self, outcome_of: impl Fn(&Plan) -> Option<JobOutcome>) -> bool {
        let (mut is_cut, before) = (false, self.open().count());
        for slot in &mut self.slots {
            if slot.outcome.is_none() {
                slot.outcome = (is_cut && slot.follows)
                    .then_some(JobOutcome::Again)
                    .or_else(|| outcome_of(&slot.plan));
            }
            is_cut = slot.outcome.is_some();
        }
        self.open().count() < before
    }

    /// Builds the bundle's report. `open` supplies the outcome of each job that is not left out.
    /// The second argument of `open` says whether that job follows one that is not done.
    pub(super) fn report(&self, mut open: impl FnMut(&Slot, bool) -> JobOutcome) -> JobsReport {
        let mut outcomes: Vec<JobOutcome> = Vec::with_capacity(self.slots.len());
        for slot in &self.slots {
            let is_cut =
                slot.follows && !matches!(outcomes.last(), None | Some(JobOutcome::Done(_)));
            outcomes.push(slot.outcome.clone().unwrap_or_else(|| open(slot, is_cut)));
        }
        JobsReport {
            outcomes,
            ..JobsReport::default()
        }
    }

    /// The receipt that is committed with a report. `None` for jobs of this server, and if no job
    /// is done: an empty step can then use up the sequence number.
    pub(super) fn receipt(&self, report: &JobsReport) -> Option<Receipt> {
        let seq = self.seq.filter(|_| report.has_done())?;
        let report = report.clone();
        Some(Receipt { seq, report })
    }
}

/// Executes the first bundles on a workspace, at least one, and returns their reports. It adds
/// their receipts to the workspace. `leader_shard` has the sessions of the forwarded ones.
pub(super) fn run(
    bundles: &[Bundle],
    leader_shard: u32,
    workspace: &mut Workspace<'static>,
    mut allowance: Allowance,
) -> Vec<JobsReport> {
    let (mut reports, mut is_first) = (Vec::with_capacity(bundles.len()), true);
    let (most, mut spent) = (Threshold::HeavyBytes.get(), 0);
    let end = now() + TIME_SLICE;
    let is_full = |workspace: &Workspace<'_>, spent| {
        let holds_much = workspace.missing_bytes().max(workspace.replies) > HEAVY_BUFFERS * most;
        spent > HEAVY_EXECUTIONS * most || workspace.growth() > most || holds_much || now() > end
    };
    let mut heavy_patterns = Vec::new();
    for bundle in bundles {
        if !is_first && is_full(workspace, spent) {
            break;
        }
        let (short, mut left) = (Threshold::LongReply.get(), RECEIPT_REPLY_BYTES);
        reports.push(bundle.report(|slot, is_cut| {
            // An execution that lacks pages is discarded and repeated. So it goes on even after a
            // job that is not done, to find more of the missing pages.
            let is_left_out =
                is_cut && !workspace.has_missing_pages() || !is_first && is_full(workspace, spent);
            if is_left_out || bundle.wanted.strong_count() == 0 {
                return JobOutcome::Again;
            }
            // A light execution that fails has used its whole allowance, under the locks of all
            // jobs. So further jobs with the same access pattern are not tried.
            if (heavy_patterns.iter()).any(|heavy| Some(*heavy) == slot.plan.job.pattern_id()) {
                world::mark!("jobs: a script counts as heavy because an earlier call was");
                return JobOutcome::Heavy;
            }
            // A receipt holds only short replies, and a connection has memory for one long reply.
            let is_short = bundle.seq.is_some() || slot.follows;
            allowance.max_reply_bytes = if is_short {
                short.min(left)
            } else {
                usize::MAX
            };
            let is_alone = std::mem::take(&mut is_first) && !allowance.is_light;
            // What the other jobs have read does not count against this job's memory.
            if !is_alone {
                workspace.spent = 0;
            }
            let outcomes = run_one(&slot.plan, workspace, &allowance);
            spent += workspace.spent;
            let is_too_large = outcomes
                .iter()
                .any(|outcome| matches!(outcome, Outcome::TooLarge(_)));
            // Each job sees a later time than the one before it.
            allowance.unix_us += 1;
            match outcomes.is_empty() && is_short {
                // The reply did not fit. It may fit when the job is first in its bundle, or in a
                // receipt with more space. Otherwise it is too long for any receipt.
                true if slot.follows || left < short => JobOutcome::Again,
                true => JobOutcome::Long,
                // The jobs share the limits. Only the first job of a heavy batch has had them to
                // itself, so only for that one is the error final.
                false if is_too_large && !is_alone => {
                    heavy_patterns
                        .extend(slot.plan.job.pattern_id().filter(|_| allowance.is_light));
                    JobOutcome::Heavy
                }
                false => {
                    let bytes = reply_bytes(&outcomes);
                    (left, workspace.replies) =
                        (left.saturating_sub(bytes), workspace.replies + bytes);
                    JobOutcome::Done(outcomes)
                }
            }
        }));
    }
    // The leader hints depend on whether the batch has changed a job's keys.
    let changed = workspace.changed();
    for plan in bundles.iter().flat_map(Bundle::open) {
        let has_changed = plan.known_keys().iter().any(|key| changed.contains(key));
        lock(&plan.last).has_changed = has_changed;
    }
    for (report, bundle) in reports.iter_mut().zip(bundles) {
        if bundle.seq.is_some() && report.has_done() {
            // The sender will wait until the batch's Pub/Sub messages have reached these channels.
            report.channels = channels(workspace.parts(), Some(leader_shard));
            workspace.receipts.extend(bundle.receipt(report));
        }
    }
    reports
}

/// Executes one job, and records in its plan which keys it has used, and whether it has read the
/// clock.
fn run_one(plan: &Plan, workspace: &mut Workspace<'static>, allowance: &Allowance) -> Vec<Outcome> {
    let showed_time = std::mem::take(&mut workspace.shows_time);
    let (outcomes, used) = plan.job.run_on(workspace, allowance);
    let last = &mut *lock(&plan.last);
    (last.used, last.shows_time) = (used, workspace.shows_time);
    workspace.shows_time |= showed_time;
    outcomes
}

#[cfg(all(test, madsim))]
mod tests;
