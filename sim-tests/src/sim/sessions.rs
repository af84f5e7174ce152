//! I9 and I10, judged at log positions: a client session moves with its shard, so its writes form
//! one sequence over all groups.

use super::trace;
use std::collections::BTreeMap;
use world::{Event, Site};

/// Group, and index in its log.
type Place = (u64, u64);

/// What is known of one session of a shard.
#[derive(Default)]
struct Session {
    /// Where it was opened.
    opened: Option<Place>,
    /// Where each of its writes took effect; the first is write number 1.
    writes: Vec<Place>,
    /// Where it was dropped, or where a write in it was first answered "expired".
    gone: Option<Place>,
}

/// Installs the checks.
///
/// - I9: each sequence number takes effect once, right after the one before it, and a session's
///   number is assigned once.
/// - I10: no write takes effect in a session that was never opened, that was dropped, or of which a
///   client has been told that it expired.
pub(super) fn install() {
    controllers();
    let mut sessions: BTreeMap<(u64, u64), Session> = BTreeMap::new();
    trace::check(move |Site { group, .. }, event| match *event {
        Event::Open {
            shard,
            session,
            index,
        } => {
            let known = sessions.entry((shard, session)).or_default();
            let first = *known.opened.get_or_insert((group, index));
            assert!(
                first == (group, index),
                "I9: session {session} of shard {shard} is assigned twice"
            );
        }
        Event::Expired {
            shard,
            session,
            index,
        } => {
            let known = sessions.entry((shard, session)).or_default();
            known.gone.get_or_insert((group, index));
        }
        Event::Serve {
            shard,
            session,
            index,
            seq,
            ..
        } => {
            let known = sessions.entry((shard, session)).or_default();
            known.write(shard, session, (group, index), seq);
        }
        _ => {}
    });
}

/// I9 for the controllers: they carry out each request at one index only.
fn controllers() {
    // Session, sequence number and index of the request that is being applied.
    let mut request = [0; 3];
    let mut done: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    trace::check(move |_, event| match *event {
        Event::ChangeRequest {
            session,
            seq,
            index,
        } => request = [session, seq, index],
        Event::Change => {
            let [session, seq, index] = request;
            let first = *done.entry((session, seq)).or_insert(index);
            assert!(
                first == index,
                "I9: the controllers carry out change {seq} of session {session} at {first} and \
                 again at {index}"
            );
        }
        _ => {}
    });
}

impl Session {
    fn write(&mut self, shard: u64, session: u64, place: Place, seq: u64) {
        assert!(
            self.opened.is_some(),
            "I10: write {seq} takes effect in session {session} of shard {shard}, which nobody opened"
        );
        let known = usize::try_from(seq.saturating_sub(1)).unwrap_or(usize::MAX);
        match self.writes.get(known) {
            Some(first) => assert!(
                *first == place,
                "I9: write {seq} of session {session} of shard {shard} takes effect twice (group, \
                 index)"
            ),
            None => {
                let last = self.writes.len() as u64;
                assert!(
                    last + 1 == seq,
                    "I9: write {seq} of session {session} of shard {shard} follows write {last}"
                );
                assert!(
                    self.gone.is_none(),
                    "I10: write {seq} takes effect in session {session} of shard {shard}, which expired at \
                     (group, index) {:?}",
                    self.gone
                );
                self.writes.push(place);
            }
        }
    }
}
