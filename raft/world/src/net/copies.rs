//! Keeps a refusal true when a connection delivers its request more than once. Pure.
//!
//! A [refusal](super::Service::refuses) promises that a request has no effect, now or later. So it
//! leaves only if all copies so far were refused, and no later copy is served. TCP makes no copies,
//! but the simulation's network does.

use std::collections::VecDeque;

/// Requests that are remembered, by their rising ids. One that comes later than that is lost.
const WINDOW: u64 = 4 << 10;

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    /// So many copies are in service, and none has had an effect yet.
    Open(u8),
    /// One may have had an effect.
    Served,
    Refused,
}

/// The last requests of a connection.
#[derive(Default)]
pub(super) struct Copies {
    /// The id of `fates[0]`.
    first: u64,
    fates: VecDeque<Fate>,
    /// Some request has come twice.
    has_any: bool,
}

impl Copies {
    fn fate(&mut self, id: u64) -> Option<&mut Fate> {
        let place = usize::try_from(id.checked_sub(self.first)?).ok()?;
        self.fates.get_mut(place)
    }

    /// A request has arrived. Returns whether it is to be served.
    pub(super) fn admits(&mut self, id: u64) -> bool {
        let first = self.first.max(id.saturating_sub(WINDOW - 1));
        let forgotten = (first - self.first).min(self.fates.len() as u64);
        self.fates.drain(..forgotten as usize);
        self.first = first;
        let Some(place) = id.checked_sub(first).map(|place| place as usize) else {
            return false;
        };
        if place >= self.fates.len() {
            self.fates.resize(place + 1, Fate::Open(0));
        }
        self.has_any |= self.fates[place] != Fate::Open(0);
        match &mut self.fates[place] {
            Fate::Refused => return false,
            // Too many to count, so no refusal can be trusted.
            fate @ Fate::Open(u8::MAX) => *fate = Fate::Served,
            Fate::Open(copies) => *copies += 1,
            Fate::Served => {}
        }
        true
    }

    /// A copy of a request is answered. Returns whether that answer is to be sent.
    pub(super) fn answers(&mut self, id: u64, is_refusal: bool) -> bool {
        let Some(fate) = self.fate(id) else {
            return !is_refusal || !self.has_any;
        };
        *fate = match *fate {
            _ if !is_refusal => Fate::Served,
            Fate::Open(1) => Fate::Refused,
            Fate::Open(copies) => Fate::Open(copies.saturating_sub(1)),
            known => known,
        };
        !is_refusal || *fate == Fate::Refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every order in which three copies arrive, are served and are refused.
    #[test]
    fn no_copy_is_served_beside_a_refusal_that_was_sent_and_some_answer_leaves() {
        for schedule in 0..3u32.pow(6) {
            let (mut copies, mut running) = (Copies::default(), 0);
            let (mut arrived, mut served, mut refused) = (false, false, false);
            for step in (0..6).map(|place| schedule / 3u32.pow(place) % 3) {
                if step == 0 {
                    running += u32::from(copies.admits(7));
                    arrived = true;
                } else if running > 0 {
                    running -= 1;
                    let is_sent = copies.answers(7, step == 2);
                    assert!(is_sent || step == 2, "{schedule}");
                    served |= step == 1;
                    refused |= step == 2 && is_sent;
                }
            }
            assert!(!(refused && (served || running > 0)), "{schedule}");
            assert!(!arrived || running > 0 || served || refused, "{schedule}");
        }
    }

    #[test]
    fn requests_that_come_once_are_served_and_refused_whatever_their_ids_and_their_time_are() {
        let mut copies = Copies::default();
        let ids = [5, 3, 4, 3 * WINDOW, 2 * WINDOW + 1, u64::MAX];
        assert!(ids.iter().all(|id| copies.admits(*id)));
        assert!(ids.iter().all(|id| copies.answers(*id, true)));
        assert_eq!(copies.fates.len() as u64, WINDOW);
        assert!(!copies.admits(5));
    }
}
