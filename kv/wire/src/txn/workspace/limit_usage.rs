//! Lets a job repeat its execution on the same workspace, without paying for the first one.

use super::Workspace;

/// How much of its limits a [`Workspace`] had used at some moment.
#[derive(Clone, Copy)]
pub struct LimitUsage {
    work: u64,
    spent: usize,
    grown: i64,
    replaced: usize,
}

impl Workspace<'_> {
    /// How much of its limits the workspace has used so far, for [`Workspace::refund`].
    pub fn limit_usage(&self) -> LimitUsage {
        LimitUsage {
            work: self.work,
            spent: self.spent,
            grown: self.grown,
            replaced: self.replaced,
        }
    }

    /// Resets the usage of the limits to an earlier one, for an execution that is repeated.
    pub fn refund(&mut self, to: LimitUsage) {
        (self.work, self.spent, self.replaced) = (to.work, to.spent, to.replaced);
        self.grown = to.grown;
    }
}
