//! The *return* of a pop: a write that puts back elements which no client was sent.
//!
//! A pop that may be returned has a *stamp*, the time of day of its server. Its return is an
//! ordinary push with the same stamp. By that the store tells whether a later command has
//! [cancelled](PopEvent) it.

use crate::commands::base::arguments::Clock;
use crate::commands::keys::Writes;
use crate::commands::{FamilyWrite, Held};
use crate::level::POP_RETURNS;
use crate::popped::{self, Expiry, MOST_REMOVED, PopEvent};
use crate::table::{self, Action};
use crate::{Deadline, KeyspaceMut, Kind, Now, Op, Reply, Words, Write, database};
use bytes::Bytes;
use smallvec::SmallVec;

/// A command that undoes a pop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Push {
    Left,
    Right,
    Set,
    SortedSet,
}

/// What undoes a request, and whether its reply begins with its key. `None`: it is no pop.
fn push_for(pop: &Words) -> Option<(Push, bool)> {
    Some(match pop.signature().name {
        "lpop" => (Push::Left, false),
        "rpop" => (Push::Right, false),
        "blpop" => (Push::Left, true),
        "brpop" => (Push::Right, true),
        "lmpop" | "blmpop" => {
            let mut options = pop.args().iter().rev();
            let end = options.find_map(|word| match &word.to_ascii_lowercase()[..] {
                b"left" => Some(Push::Left),
                b"right" => Some(Push::Right),
                _ => None,
            });
            (end?, true)
        }
        "spop" => (Push::Set, false),
        "zpopmin" | "zpopmax" => (Push::SortedSet, false),
        "bzpopmin" | "bzpopmax" | "zmpop" | "bzmpop" => (Push::SortedSet, true),
        _ => return None,
    })
}

/// Appends the strings and numbers of a reply to `all`, in their order.
fn flatten(reply: &Reply, all: &mut Vec<Bytes>) {
    match reply {
        Reply::Bulk(bytes) => all.push(bytes.clone()),
        Reply::Double(text) => all.push(text.clone().into()),
        Reply::Array(each) | Reply::Set(each) => each.iter().for_each(|one| flatten(one, all)),
        _ => {}
    }
}

impl Words {
    /// The kind of collection that it pops from, if it hands the elements to its client alone.
    pub fn popped_kind(&self) -> Option<Kind> {
        Some(match push_for(self)?.0 {
            Push::Left | Push::Right => Kind::List,
            Push::Set => Kind::Set,
            Push::SortedSet => Kind::SortedSet,
        })
    }

    /// The stamp of a pop that may be returned.
    pub fn pop_stamp(&self) -> Option<u64> {
        Some(self.sent().unix_ms).filter(|stamp| *stamp > 0 && push_for(self).is_some())
    }

    /// The return of this pop, which has had this reply. `None`: it has taken nothing.
    pub fn return_of(&self, reply: &Reply) -> Option<Op> {
        let ((push, names_key), mut all) = (push_for(self)?, Vec::new());
        flatten(reply, &mut all);
        let (named, taken) = all.split_at_checked(names_key.into())?;
        let is_named = |key: &&Bytes| named.iter().all(|name| database::name(key) == name);
        let key = self.key_list().find(is_named)?.clone();
        let mut request = match push {
            Push::Left => vec!["lpush".into(), key],
            Push::Right => vec!["rpush".into(), key],
            Push::Set => vec!["sadd".into(), key],
            // A member that was added again keeps its newer score.
            Push::SortedSet => vec!["zadd".into(), key, "nx".into()],
        };
        // The last element goes back first, and a score comes before its member.
        request.extend(taken.iter().rev().cloned());
        let Action::Parse(parser) = table::named(&request)?.action else {
            return None;
        };
        let push = parser.parse(&request, Clock { unix_ms: 0 }).ok()?;
        let returned = push.words()?.as_return(self.sent().unix_ms);
        (!taken.is_empty()).then(|| returned.into())
    }

    /// This return with only the elements that are to be kept. `None`: there are none.
    pub fn retaining(&self, keeps: impl Fn(&Bytes) -> bool) -> Option<Op> {
        let (fixed, width) = match self.signature().name {
            "zadd" => (3, 2),
            _ => (2, 1),
        };
        let (front, elements) = self.request().split_at(fixed);
        let kept = (elements.chunks_exact(width)).filter(|element| keeps(&element[width - 1]));
        let request = Vec::from_iter(front.iter().chain(kept.flatten()).cloned());
        (request.len() > fixed)
            .then(|| self.with_request(request))?
            .map(Op::from)
    }
}

impl Expiry {
    /// What is left of a deadline at `now`.
    pub fn of(Deadline { log_ms, unix_ms }: Deadline, now: Now) -> Expiry {
        let ms = log_ms.saturating_sub(now.log_ms);
        Expiry { ms, unix_ms }
    }

    /// The reverse of [`Expiry::of`].
    pub fn after(self, now: Now) -> Deadline {
        let (log_ms, unix_ms) = (now.log_ms.saturating_add(self.ms), self.unix_ms);
        Deadline { log_ms, unix_ms }
    }
}

/// What a write does to the returns of earlier pops from a key, even if that key is absent.
enum Cancel<'a> {
    /// It deletes, renames or overwrites the key, so nothing goes back.
    All(&'a Bytes),
    /// It removes these elements from the key, so they do not go back.
    Elements(&'a Bytes, &'a [Bytes]),
}

impl Write {
    /// Carries it out, and lets a copy note what that means for the returns of pops.
    pub(crate) fn execute_with_pop_events<K: KeyspaceMut>(
        &self,
        db: &mut K,
    ) -> Result<Reply, K::Error> {
        let popped = match self {
            Write::Words(words) if db.is_copy() && db.level() >= POP_RETURNS => {
                words.pop_event(db)?
            }
            _ => None,
        };
        let reply = self.execute(db)?;
        if let Some((key, event)) = popped.filter(|_| has_elements(&reply)) {
            db.note_for_returns(key, event);
        } else if db.has_popped_keys() {
            for (key, event) in self.pop_events(&reply, db.now().unix_ms, |key| db.is_popped(key)) {
                db.note_for_returns(key, event);
            }
        }
        Ok(reply)
    }

    /// What it has done to the returns of earlier pops, if it has had this reply at this time of
    /// day. Only the keys count that `is_popped` takes.
    pub fn pop_events(
        &self,
        reply: &Reply,
        unix_ms: u64,
        is_popped: impl Fn(&Bytes) -> bool,
    ) -> SmallVec<(&Bytes, PopEvent), 2> {
        let mut all = SmallVec::new();
        for cancel in self.cancels(reply) {
            match cancel {
                Cancel::All(key) if is_popped(key) => all.push((key, PopEvent::Cancelled)),
                Cancel::Elements(key, elements) if is_popped(key) => {
                    let hashes = elements.iter().map(|element| popped::hash(element));
                    all.push((key, PopEvent::Removed(hashes.take(MOST_REMOVED).collect())));
                }
                _ => {}
            }
        }
        all.extend((self.deadline_event(reply, unix_ms)).filter(|(key, _)| is_popped(key)));
        all
    }

    /// The deadline that it gives a key, or would give it if no pop had emptied that.
    fn deadline_event(&self, reply: &Reply, now_ms: u64) -> Option<(&Bytes, PopEvent)> {
        let Reply::Integer(changed) = reply else {
            return None;
        };
        let (key, ms, unix_ms, condition) = match self {
            Write::Persist(key) => return Some((key, PopEvent::Expires(None))),
            Write::Expire {
                key,
                remaining_ms,
                condition,
            } => (key, (*remaining_ms).max(0) as u64, None, condition),
            Write::ExpireAt {
                key,
                unix_ms,
                condition,
            } => {
                let at = (*unix_ms).max(0) as u64;
                (key, at.saturating_sub(now_ms), Some(at), condition)
            }
            _ => return None,
        };
        let expiry = Expiry { ms, unix_ms };
        if *changed == 1 || *condition == Default::default() {
            return Some((key, PopEvent::Expires(Some(expiry))));
        }
        // The key may be absent, or may fail the condition. In doubt no return ends earlier.
        (!condition.absent && !condition.earlier).then_some((key, PopEvent::Extended(expiry)))
    }

    /// The returns that it cancels, if it has had this reply. A string that replaces a collection
    /// needs none: no push takes that key.
    fn cancels(&self, reply: &Reply) -> SmallVec<Cancel<'_>, 2> {
        let is_done = *reply != Reply::Integer(0);
        let keys = match self {
            _ if matches!(reply, Reply::Error(_)) => SmallVec::new(),
            Write::Delete(_) => self.key_list(),
            Write::Rename { from, to, .. } if is_done && from != to => self.key_list(),
            Write::Copy { to, .. } if is_done => SmallVec::from(&[to]),
            Write::Family(FamilyWrite::Keys(Writes::Move(_))) if is_done => self.key_list(),
            Write::Family(family) if matches!(family.held(), Held::Restore(..)) => self.key_list(),
            Write::Words(words) => return words.cancels(is_done).into_iter().collect(),
            _ => SmallVec::new(),
        };
        keys.into_iter().map(Cancel::All).collect()
    }
}

fn has_elements(reply: &Reply) -> bool {
    match reply {
        Reply::Null | Reply::NullArray | Reply::Error(_) => false,
        Reply::Array(all) | Reply::Set(all) => !all.is_empty(),
        _ => true,
    }
}

impl Words {
    /// The key from which a pop with a stamp is about to take elements, and that event.
    fn pop_event<K: KeyspaceMut>(
        &self,
        db: &mut K,
    ) -> Result<Option<(&Bytes, PopEvent)>, K::Error> {
        let Some(stamp) = self.pop_stamp() else {
            return Ok(None);
        };
        for key in self.key_list() {
            if let Some(stat) = db.stat(key)? {
                let expiry = stat.deadline.map(|at| Expiry::of(at, db.now()));
                return Ok(Some((key, PopEvent::Popped(stamp, expiry))));
            }
        }
        Ok(None)
    }

    fn cancels(&self, has_changed: bool) -> Option<Cancel<'_>> {
        match (self.signature().name, self.args()) {
            ("srem" | "zrem", [key, members @ ..]) => Some(Cancel::Elements(key, members)),
            // With a count it may have meant an equal element that it has found.
            ("lrem", [key, count, element @ ..]) if count == "0" || !has_changed => {
                Some(Cancel::Elements(key, element))
            }
            (name, [key, ..]) if name.ends_with("store") => Some(Cancel::All(key)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Protocol;
    use crate::memory::Memory;

    fn op(request: &str) -> Op {
        let words = Vec::from_iter(request.split(' ').map(|word| Bytes::from(word.to_owned())));
        let Some(Action::Parse(parser)) = table::named(&words).map(|row| row.action) else {
            panic!("{request} is no command on keys");
        };
        (parser.parse(&words, Clock { unix_ms: 0 })).expect("a valid request")
    }

    fn run(keys: &mut Memory, op: &Op) -> Reply {
        let Ok(reply) = op.execute(keys);
        reply
    }

    #[test]
    fn a_return_undoes_each_kind_of_pop_in_both_protocols() {
        let pops = "lpop l; rpop l 2; lpop l 9; blpop none l 0; brpop l 0; lmpop 2 left l RIGHT count 2; \
            blmpop 0 1 l left count 3; spop s; spop s 9; zpopmin z; zpopmax z 2; bzpopmin none z 0; \
            bzpopmax z 0; zmpop 1 z min count 9; bzmpop 0 2 none z max";
        for protocol in [Protocol::V2, Protocol::V3] {
            for pop in pops.split("; ") {
                let keys = &mut Memory::default();
                for fill in ["rpush l a b c", "sadd s a b c", "zadd z 0.1 a 2 b inf c"] {
                    run(keys, &op(fill));
                }
                let reads = [
                    "lrange l 0 -1",
                    "smismember s a b c",
                    "zrange z 0 -1 withscores",
                ];
                let show = |keys: &mut Memory| reads.map(|read| run(keys, &op(read)));
                let (before, op) = (show(keys), op(pop).for_client(protocol, || 7));
                let reply = run(keys, &op);
                assert_ne!(show(keys), before, "{pop}");
                let undo = op.words().and_then(|words| words.return_of(&reply));
                let undo = undo.expect(pop);
                assert!(!undo.grows() && undo.level() == POP_RETURNS, "{pop}");
                run(keys, &undo);
                assert_eq!(show(keys), before, "{pop}");
            }
        }
    }

    #[test]
    fn a_pop_that_takes_nothing_has_no_return() {
        for pop in ["lpop l", "lpop l 2", "blpop l 0", "spop s 2", "zpopmin z"] {
            let reply = run(&mut Memory::default(), &op(pop));
            let words = op(pop).words().cloned().expect("it has words");
            assert_eq!(words.return_of(&reply), None, "{pop}");
        }
    }
}
