//! The session table: it decides about each write, stores replies, and drops old sessions.

use super::row::{REPLY, ReplyRow, SESSION, Session, SessionRow, TABLE, TableRow, decode, signed};
use super::{
    EXPIRY_MS, MAX_REPLY, MAX_SESSIONS, MAX_TABLE_BYTES, MIN_IDLE_MS, Refusal, Seq, Verdict,
    WINDOW_BYTES, WINDOW_REPLIES,
};
use crate::machine::LogPosition;
use crate::store::{Key, Rows, StoreError};
use bytes::Bytes;
use std::collections::BTreeMap;
use world::codec::{encode, with_encoded};

/// Session rows read at a time while the cache is filled.
const LOAD_ROWS: usize = 512;

/// A session table. All its state is in rows whose keys start with `prefix`. This value holds only
/// a cache of the session rows, which is filled on first use.
pub struct Table {
    /// Prefix of all its keys.
    pub prefix: Vec<u8>,
    cache: Option<Cache>,
    /// See [`Table::dropped`].
    dropped: Vec<u64>,
}

/// The session rows, decoded.
struct Cache {
    sessions: BTreeMap<u64, Session>,
    /// Bytes of all stored replies.
    bytes: u64,
    /// A lower bound for the `active_ms` of all sessions. While it is recent, no session can have
    /// expired, and the search is skipped.
    oldest_ms: i64,
}

impl Table {
    /// The table whose keys start with `prefix`. Reads nothing yet.
    pub fn new(prefix: &[u8]) -> Table {
        Table {
            prefix: prefix.to_vec(),
            cache: None,
            dropped: Vec::new(),
        }
    }

    /// The sessions that the last call of another method dropped. Their writes get
    /// [`Refusal::SessionExpired`].
    pub fn dropped(&self) -> &[u64] {
        &self.dropped
    }

    /// Drops the cache. Call this after something else has changed the rows, such as a snapshot or
    /// a migration.
    pub fn clear_cache(&mut self) {
        self.cache = None;
    }

    /// Opens a session and returns its id, or [`Refusal::Busy`] if the table is full of active
    /// sessions.
    pub fn open(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
    ) -> Result<Result<u64, Refusal>, StoreError> {
        self.dropped.clear();
        self.load(rows)?;
        if !self.make_space(rows, at, 1, None)? {
            return Ok(Err(Refusal::Busy));
        }
        let key = self.key(TABLE, &[]);
        let id = match rows.get(&key)? {
            Some(value) => {
                let TableRow::V1 { next } = decode(rows, &key, &value)?;
                next
            }
            None => 1,
        };
        rows.put(&key, &encode(&TableRow::V1 { next: id + 1 }))?;
        let session = Session {
            last: 0,
            acked: 0,
            active_ms: signed(at.time_ms),
            closed: false,
            bytes: 0,
        };
        self.write(rows, id, session)?;
        Ok(Ok(id))
    }

    /// Gives later sessions ids from `first` on, and drops those with lower ones. Then no write
    /// from a table whose ids were all lower is executed here.
    pub fn renumber(&mut self, rows: &mut Rows, first: u64) -> Result<(), StoreError> {
        self.dropped.clear();
        let lower = self.load(rows)?.sessions.range(..first);
        for id in lower.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.remove(rows, id)?;
        }
        let key = self.key(TABLE, &[]);
        let mut next = first;
        if let Some(value) = rows.get(&key)? {
            let TableRow::V1 { next: before } = decode(rows, &key, &value)?;
            next = next.max(before);
        }
        rows.put(&key, &encode(&TableRow::V1 { next }))
    }

    /// Closes a session. Its replies stay, but it is the first to go when the table is full.
    pub fn close(&mut self, rows: &mut Rows, session: u64) -> Result<(), StoreError> {
        if let Some(mut state) = self.session(rows, session)? {
            state.closed = true;
            self.write(rows, session, state)?;
        }
        Ok(())
    }

    /// Decides what to do with a write, by the table in the documentation of [`super`].
    ///
    /// After [`Verdict::Execute`], the number is not used up yet. If the state machine refuses the
    /// write for a reason of its own, it does not call [`Table::store`], and the client may use the
    /// number again.
    pub fn judge(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        seq: Seq,
    ) -> Result<Verdict, StoreError> {
        self.dropped.clear();
        if seq.acked >= seq.seq {
            return Ok(Verdict::Refused(Refusal::Malformed));
        }
        let Some(session) = self.session(rows, seq.session)? else {
            world::mark!("session: unknown");
            return Ok(Verdict::Refused(Refusal::SessionExpired));
        };
        debug_assert!(
            session.idle_ms(at.time_ms) >= 0,
            "a session was last used in the future, so it expires late: {session:?} at {at:?}"
        );
        if seq.seq <= session.acked {
            world::mark!("session: a stale number");
            return Ok(Verdict::Refused(Refusal::Stale));
        }
        if seq.seq - 1 > session.last {
            world::mark!("session: a gap");
            return Ok(Verdict::Refused(Refusal::Gap(session.last)));
        }
        if seq.seq <= session.last {
            world::mark!("session: the stored reply is given again");
            self.prune(rows, at, seq)?;
            let key = self.reply_key(seq.session, seq.seq);
            let Some(value) = rows.get(&key)? else {
                return Err(rows.damaged(format_args!("no reply under {key:02x?}")));
            };
            let ReplyRow::V1(reply) = decode(rows, &key, &value)?;
            return Ok(Verdict::Repeat(value.slice_ref(reply)));
        }
        if session.last - session.acked.max(seq.acked) >= WINDOW_REPLIES {
            world::mark!("session: its window is full");
            self.prune(rows, at, seq)?;
            return Ok(Verdict::Refused(Refusal::Window));
        }
        // `store` prunes by `acked` anyway. Prune now only if the bytes freed may decide about a
        // limit.
        let window = session.bytes >= WINDOW_BYTES as u64;
        if window || self.bytes() >= MAX_TABLE_BYTES as u64 {
            let session = self.prune(rows, at, seq)?;
            if session.bytes >= WINDOW_BYTES as u64 {
                return Ok(Verdict::Refused(Refusal::Window));
            }
            if !self.make_space(rows, at, 0, Some(seq.session))? {
                return Ok(Verdict::Refused(Refusal::Busy));
            }
        }
        Ok(Verdict::Execute)
    }

    /// Whether [`Table::judge`] would let a write be executed without making room. It changes
    /// nothing, so several sessions can be asked before any of them stores a reply.
    pub fn is_next(&mut self, rows: &Rows, seq: Seq) -> Result<bool, StoreError> {
        let is_next = |session: Session| {
            let unacked = session.last - session.acked.max(seq.acked).min(session.last);
            seq.acked < seq.seq
                && seq.seq - 1 == session.last
                && unacked < WINDOW_REPLIES
                && (unacked == 0 || session.bytes < WINDOW_BYTES as u64)
        };
        let session = self.session(rows, seq.session)?;
        Ok(session.is_some_and(is_next) && self.bytes() < MAX_TABLE_BYTES as u64)
    }

    /// Stores the reply of the write just executed, and deletes the replies that the client has
    /// acknowledged. The reply is at most [`MAX_REPLY`] bytes long.
    pub fn store(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        seq: Seq,
        reply: &Bytes,
    ) -> Result<(), StoreError> {
        debug_assert!(reply.len() <= MAX_REPLY, "a reply of {} bytes", reply.len());
        let Some(mut session) = self.session(rows, seq.session)? else {
            return Err(rows.damaged("a reply for a session that does not exist"));
        };
        if seq.seq != session.last + 1 {
            return Err(rows.damaged(format_args!(
                "a reply for write {} of a session at {}",
                seq.seq, session.last
            )));
        }
        self.forget_replies(rows, seq.session, &mut session, seq.acked)?;
        // The number is new, so there is no row under this key.
        let key = self.reply_key(seq.session, seq.seq);
        with_encoded(&ReplyRow::V1(reply), |row| rows.create_hot(&key, row));
        session.last = seq.seq;
        session.bytes += reply.len() as u64;
        session.active_ms = signed(at.time_ms);
        self.write(rows, seq.session, session)
    }

    /// Drops sessions that were idle for more than [`EXPIRY_MS`], the longest idle first, and at
    /// most `max` of them. Costs nothing while no session can have expired.
    pub fn expire(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        max: usize,
    ) -> Result<(), StoreError> {
        self.dropped.clear();
        let expired = |active: i64| signed(at.time_ms).saturating_sub(active) > EXPIRY_MS as i64;
        let cache = self.load(rows)?;
        if !expired(cache.oldest_ms) {
            return Ok(());
        }
        let mut found: Vec<(i64, u64)> = cache
            .sessions
            .iter()
            .filter(|(_, session)| expired(session.active_ms))
            .map(|(id, session)| (session.active_ms, *id))
            .collect();
        found.sort_unstable();
        for (_, id) in found.iter().take(max) {
            world::mark!("session: dropped after an hour");
            self.remove(rows, *id)?;
        }
        if let Some(cache) = &mut self.cache {
            let oldest = cache
                .sessions
                .values()
                .map(|session| session.active_ms)
                .min();
            cache.oldest_ms = oldest.unwrap_or(signed(at.time_ms));
        }
        Ok(())
    }

    /// Number of sessions.
    pub fn sessions(&mut self, rows: &Rows) -> Result<usize, StoreError> {
        Ok(self.load(rows)?.sessions.len())
    }

    /// Bytes of all stored replies.
    pub fn reply_bytes(&mut self, rows: &Rows) -> Result<u64, StoreError> {
        Ok(self.load(rows)?.bytes)
    }

    /// Makes space for `more` sessions and for another reply. Drops closed sessions first, then the
    /// longest idle. Never drops `keep`, nor an open session that was idle for less than
    /// [`MIN_IDLE_MS`]. Returns false if that is not enough.
    fn make_space(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        more: usize,
        keep: Option<u64>,
    ) -> Result<bool, StoreError> {
        loop {
            let cache = self.load(rows)?;
            let crowded = more > 0 && cache.sessions.len() + more > MAX_SESSIONS;
            let heavy = cache.bytes >= MAX_TABLE_BYTES as u64;
            if !crowded && !heavy {
                return Ok(true);
            }
            let victim = cache
                .sessions
                .iter()
                .filter(|(id, session)| {
                    (session.closed || session.idle_ms(at.time_ms) >= MIN_IDLE_MS as i64)
                        && keep != Some(**id)
                        // If the table has too many bytes, dropping an empty session does not help.
                        && (crowded || session.bytes > 0)
                })
                .min_by_key(|(id, session)| (!session.closed, session.active_ms, **id))
                .map(|(id, _)| *id);
            match victim {
                Some(id) => {
                    world::mark!("session: dropped to make room");
                    self.remove(rows, id)?;
                }
                None => return Ok(false),
            }
        }
    }

    /// Deletes the replies that `seq` acknowledges, and notes that the client is active.
    fn prune(&mut self, rows: &mut Rows, at: LogPosition, seq: Seq) -> Result<Session, StoreError> {
        let Some(mut session) = self.session(rows, seq.session)? else {
            return Err(rows.damaged("pruning a session that does not exist"));
        };
        self.forget_replies(rows, seq.session, &mut session, seq.acked)?;
        session.active_ms = signed(at.time_ms);
        self.write(rows, seq.session, session.clone())?;
        Ok(session)
    }

    /// Deletes the replies through `acked`. The caller writes the changed session.
    fn forget_replies(
        &self,
        rows: &mut Rows,
        id: u64,
        session: &mut Session,
        acked: u64,
    ) -> Result<(), StoreError> {
        let acked = acked.min(session.last);
        for seq in session.acked + 1..=acked {
            let key = self.reply_key(id, seq);
            let Some(value) = rows.take_hot(&key)? else {
                return Err(rows.damaged(format_args!("no reply under {key:02x?}")));
            };
            let ReplyRow::V1(reply) = decode(rows, &key, &value)?;
            session.bytes = session.bytes.saturating_sub(reply.len() as u64);
        }
        session.acked = session.acked.max(acked);
        Ok(())
    }

    fn remove(&mut self, rows: &mut Rows, id: u64) -> Result<(), StoreError> {
        if let Some(mut session) = self.session(rows, id)? {
            let last = session.last;
            self.forget_replies(rows, id, &mut session, last)?;
        }
        rows.delete(&self.key(SESSION, &id.to_be_bytes()))?;
        let cache = self.load(rows)?;
        if let Some(gone) = cache.sessions.remove(&id) {
            cache.bytes -= gone.bytes;
        }
        self.dropped.push(id);
        Ok(())
    }

    fn session(&mut self, rows: &Rows, id: u64) -> Result<Option<Session>, StoreError> {
        Ok(self.load(rows)?.sessions.get(&id).cloned())
    }

    fn write(&mut self, rows: &mut Rows, id: u64, session: Session) -> Result<(), StoreError> {
        let key = self.key(SESSION, &id.to_be_bytes());
        let cache = self.load(rows)?;
        cache.bytes += session.bytes;
        cache.oldest_ms = cache.oldest_ms.min(session.active_ms);
        let row = SessionRow::V1(session);
        with_encoded(&row, |row| rows.put_hot(&key, row))?;
        let SessionRow::V1(session) = row;
        if let Some(old) = cache.sessions.insert(id, session) {
            cache.bytes -= old.bytes;
        }
        Ok(())
    }

    fn bytes(&self) -> u64 {
        self.cache.as_ref().map_or(0, |cache| cache.bytes)
    }

    fn load(&mut self, rows: &Rows) -> Result<&mut Cache, StoreError> {
        if self.cache.is_none() {
            let mut cache = Cache {
                sessions: BTreeMap::new(),
                bytes: 0,
                oldest_ms: i64::MAX,
            };
            let mut from = self.key(SESSION, &[]);
            let to = self.key(SESSION + 1, &[]);
            loop {
                let found = rows.range(&from, &to, LOAD_ROWS, usize::MAX)?;
                for (key, value) in &found {
                    let id = key[self.prefix.len() + 1..]
                        .try_into()
                        .map(u64::from_be_bytes)
                        .map_err(|_| rows.damaged(format_args!("session key {key:02x?}")))?;
                    let SessionRow::V1(session) = decode(rows, key, value)?;
                    cache.bytes += session.bytes;
                    cache.oldest_ms = cache.oldest_ms.min(session.active_ms);
                    cache.sessions.insert(id, session);
                }
                match found.last() {
                    Some((key, _)) => from = [key, &[0][..]].concat().into(),
                    None => break,
                }
            }
            self.cache = Some(cache);
        }
        Ok(self.cache.as_mut().expect("filled above"))
    }

    fn key(&self, kind: u8, rest: &[u8]) -> Key {
        let at = self.prefix.len();
        let mut key: Key = std::iter::repeat_n(kind, at + 1 + rest.len()).collect();
        key[..at].copy_from_slice(&self.prefix);
        key[at + 1..].copy_from_slice(rest);
        key
    }

    fn reply_key(&self, session: u64, seq: u64) -> Key {
        self.key(REPLY, [session, seq].map(u64::to_be_bytes).as_flattened())
    }
}
