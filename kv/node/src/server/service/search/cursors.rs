//! The open cursors of a server, which has coordinated their searches. Other servers forward their
//! clients' reads to it.

use ctrler_client::config::GroupId;
use kv_redis::Reply;
use kv_search::cursor::{Cursor, CursorAction, CursorBatch};
use kv_search::{CommandResult, IndexId, TOO_LARGE_UNIT};
use raft::protocol::NodeId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::account::{Account, Charge, Use};
use world::clock::{Instant, now};
use world::sync::lock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most open cursors of a server.
const MAX_CURSORS: usize = 1024;
/// The low bits of a cursor's id, which are random. Those above them name its server.
const RANDOM_BITS: u32 = 36;
/// Ids have no more bits than a double can hold, because some clients parse them as that.
const ID_BITS: u32 = 53;

struct Open {
    index: IndexId,
    cursor: Cursor,
    read: Instant,
    /// Whether the rows of the last read were sent to another server, which has not confirmed them.
    is_unconfirmed: bool,
    memory: Charge,
}

#[derive(Default)]
pub(crate) struct Cursors(Mutex<BTreeMap<u64, Open>>);

/// The high bits of the ids of a server's cursors. Other servers may have the same.
fn server_bits(group: GroupId, node: NodeId) -> u64 {
    xxh3_64_with_seed(&node.to_le_bytes(), group) >> (u64::BITS - (ID_BITS - RANDOM_BITS)) | 1
}

impl Cursors {
    /// Whether a cursor with this id may be on this server.
    pub(crate) fn may_be_on(id: u64, group: GroupId, node: NodeId) -> bool {
        id >> RANDOM_BITS == server_bits(group, node)
    }

    /// Keeps a cursor of an index, and returns its id. All cursors share a quarter of the account.
    pub(crate) fn open(
        &self,
        place: (GroupId, NodeId),
        index: IndexId,
        cursor: Cursor,
        account: &Account,
    ) -> CommandResult<u64> {
        self.drop_idle();
        let (mut all, quota) = (lock(&self.0), account.limit() / 4);
        let bytes = cursor.size() + all.values().map(|of| of.memory.bytes()).sum::<usize>();
        if all.len() >= MAX_CURSORS || bytes > quota {
            return Err(Reply::error(format_args!(
                "a server keeps at most {MAX_CURSORS} cursors with {} {TOO_LARGE_UNIT} of rows, and \
                 this would make {} with {} {TOO_LARGE_UNIT}: read or delete open cursors, narrow \
                 the search, or raise --memory",
                quota >> 20,
                all.len() + 1,
                bytes >> 20
            )));
        }
        let mut memory = account.charge(Use::Searches);
        memory.set(cursor.size());
        let first = server_bits(place.0, place.1) << RANDOM_BITS;
        let ids =
            std::iter::repeat_with(|| first + world::random::random_u64() % (1 << RANDOM_BITS));
        let id = { ids }
            .find(|id| !all.contains_key(id))
            .expect("it is endless");
        let read = now();
        let open = Open {
            index,
            cursor,
            read,
            is_unconfirmed: false,
            memory,
        };
        all.insert(id, open);
        Ok(id)
    }

    /// Executes an action on a cursor. `None`: this server has no such cursor of that index.
    ///
    /// A cursor whose last rows may have been lost between two servers ends at its next read. A
    /// client that tries again after an error would otherwise miss them.
    pub(crate) fn act(
        &self,
        index: IndexId,
        id: u64,
        action: CursorAction,
        is_forwarded: bool,
    ) -> Option<CursorBatch> {
        self.drop_idle();
        let mut all = lock(&self.0);
        let open = all.get_mut(&id).filter(|open| open.index == index)?;
        let batch = match action {
            CursorAction::Read(_) if open.is_unconfirmed => {
                all.remove(&id);
                return None;
            }
            CursorAction::Read(count) => open.cursor.read(count),
            CursorAction::Delete => CursorBatch::default(),
            CursorAction::Confirm(left) => {
                open.is_unconfirmed &= left != open.cursor.left();
                return Some(CursorBatch::default());
            }
        };
        (open.read, open.is_unconfirmed) = (now(), is_forwarded);
        open.memory.set(open.cursor.size());
        if batch.left == 0 {
            all.remove(&id);
        }
        Some(batch)
    }

    pub(super) fn drop_idle(&self) {
        lock(&self.0).retain(|_, open| open.read.elapsed() < open.cursor.options.idle);
    }
}
