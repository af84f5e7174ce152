//! Tells whether clients have written to a source during an import.

use super::super::queue::Stop;
use super::node::Node;
use kv_admin::follow::text;

/// How many changes a Redis has counted since its last save. The expiry of a key is none.
#[derive(Clone, Copy)]
pub(super) struct Changes {
    count: u64,
    saved_at: u64,
}

impl Changes {
    /// `None`: the server does not tell.
    pub(super) fn of(node: &mut Node<'_>) -> Result<Option<Changes>, Stop> {
        let info = node.ask_if_allowed("INFO persistence", [])?;
        let info = info.as_ref().map(text).unwrap_or_default();
        let number = |name| {
            info.lines()
                .find_map(|line| line.strip_prefix(name)?.parse().ok())
        };
        let both = number("rdb_changes_since_last_save:").zip(number("rdb_last_save_time:"));
        Ok(both.map(|(count, saved_at)| Changes { count, saved_at }))
    }

    /// Whether there were writes since an `earlier` count. A save begins the count anew.
    pub(super) fn has_grown_since(self, earlier: Changes) -> bool {
        match self.saved_at == earlier.saved_at {
            true => self.count > earlier.count,
            false => self.count > 0,
        }
    }
}
