//! The change of one key in a transaction's write set. Logs and rows contain it.

use super::edits::Edits;
use super::{DELETED_PAGE, RemainingTtl};
use crate::limits;
use crate::op::{MAX_STRING, MAX_VALUE};
use bytes::Bytes;
use kv_redis::collection::{Lifetimes, MAX_PAGE};
use kv_redis::{Kind, Patch};
use serde::{Deserialize, Serialize};

/// A transaction's change of one key. Each TTL is the one that the key has afterwards, counted from
/// the moment of its lock. `None` means that it does not expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Deletes the key.
    Delete,
    /// Sets the key to this string.
    Set(Bytes, Option<RemainingTtl>),
    /// Changes the head and some pages of the key's collection.
    Patch(Patch, Option<RemainingTtl>),
    /// Changes parts of the key's string. Level 4. It is always staged, and never in a commit
    /// record.
    Write(Overwrite, Option<RemainingTtl>),
    /// A `Set` or a `Patch`, as its differences from what the key holds. Level 6. Only
    /// [effects](super::effects) have it, since their entry validates what the key holds.
    Delta(Box<Delta>, Option<RemainingTtl>),
}

/// A [`Change::Set`] or a [`Change::Patch`], with edits of the stored bytes in place of new ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    pub(super) kind: Kind,
    /// See [`Patch::fresh`].
    pub(super) fresh: bool,
    /// Whether the change may make the stored data grow.
    pub(super) grows: bool,
    /// Whether it leaves a hash whose fields expire.
    pub(super) is_timed: bool,
    /// The size of the whole change.
    pub(super) whole_bytes: u32,
    pub(super) value: Edits,
    /// `None`: the page is deleted.
    pub(super) pages: Vec<(u64, Option<Edits>)>,
}

/// A change of parts of a string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overwrite {
    /// Whether the string starts empty, and so replaces whatever the key held.
    pub fresh: bool,
    /// The string grows to this length, with zeros.
    pub len: u64,
    /// The *runs*: the changed byte ranges within that length, each as its offset and its new
    /// bytes.
    pub runs: Vec<(u64, Bytes)>,
}

impl Change {
    /// The key's TTL after the change, or `None` if it has none.
    pub fn expires(&self) -> Option<RemainingTtl> {
        match self {
            Change::Delete => None,
            Change::Set(_, at)
            | Change::Patch(_, at)
            | Change::Write(_, at)
            | Change::Delta(_, at) => *at,
        }
    }

    /// The key's TTL after the change, for adjusting it.
    pub fn expires_mut(&mut self) -> Option<&mut RemainingTtl> {
        match self {
            Change::Delete => None,
            Change::Set(_, at)
            | Change::Patch(_, at)
            | Change::Write(_, at)
            | Change::Delta(_, at) => at.as_mut(),
        }
    }

    /// The numbers of the pages of a collection that the change replaces or deletes.
    pub fn pages(&self) -> Vec<u64> {
        match self {
            Change::Patch(patch, _) => patch.pages.keys().copied().collect(),
            Change::Delta(delta, _) => delta.pages.iter().map(|(number, _)| *number).collect(),
            Change::Delete | Change::Set(..) | Change::Write(..) => Vec::new(),
        }
    }

    /// Estimates the size of the change, with 12 bytes of overhead for each page or run.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Change::Delete => 0,
            Change::Set(value, _) => value.len(),
            Change::Patch(patch, _) => {
                let page = |page: &Option<Bytes>| {
                    page.as_ref().map_or(DELETED_PAGE, |page| 12 + page.len())
                };
                patch.head.len() + patch.pages.values().map(page).sum::<usize>()
            }
            Change::Write(write, _) => write.runs.iter().map(|(_, run)| 12 + run.len()).sum(),
            // Limits, weights and quotas are about the work of applying it.
            Change::Delta(delta, _) => delta.whole_bytes as usize,
        }
    }

    /// Whether the change leaves a hash whose fields expire. Their deadlines are always Unix times.
    pub(super) fn is_timed(&self) -> bool {
        match self {
            Change::Patch(patch, _) => Lifetimes::of(patch.kind, &patch.head).is_some(),
            Change::Delta(delta, _) => delta.is_timed,
            Change::Delete | Change::Set(..) | Change::Write(..) => false,
        }
    }

    pub(super) fn is_delta(&self) -> bool {
        matches!(self, Change::Delta(..))
    }

    pub(super) fn is_partial(&self) -> bool {
        matches!(self, Change::Write(..))
    }

    /// Whether the change may make the stored data grow, so that the quota applies to it.
    pub(super) fn stores(&self) -> bool {
        match self {
            Change::Delete => false,
            Change::Set(..) | Change::Write(..) => true,
            Change::Patch(patch, _) => patch.grows,
            Change::Delta(delta, _) => delta.grows,
        }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        match self {
            Change::Delete => Ok(()),
            Change::Delta(..) => Err("only the effects of scripts may have deltas".to_owned()),
            Change::Set(value, _) => limits::value_within(value, MAX_VALUE),
            Change::Write(Overwrite { len, runs, .. }, _) => {
                let fits = |(at, run): &(u64, Bytes)| at.saturating_add(run.len() as u64) <= *len;
                (*len <= MAX_STRING as u64 && runs.iter().all(fits))
                    .then_some(())
                    .ok_or_else(|| "not a change of a string".to_owned())
            }
            Change::Patch(
                Patch {
                    kind, head, pages, ..
                },
                _,
            ) => {
                let fits = pages
                    .values()
                    .flatten()
                    .chain([head])
                    .all(|page| (1..=MAX_PAGE).contains(&page.len()));
                (fits && *kind != Kind::String)
                    .then_some(())
                    .ok_or_else(|| "not a change of a collection".to_owned())
            }
        }
    }
}
