//! Reads from a reply what has become of a request.

use super::{Line, Request, Way};
use crate::history::End;
use crate::keyspace::{Seen, Step};
use crate::sim::conditions::{touch, was_calm, was_touched, were_calm};
use crate::sim::crowd::scene::{Scene, User};
use crate::sim::crowd::words::{Names, strings};
use crate::sim::redis::{Failure, judge};
use crate::sim::trace::now_us;
use kv_redis::Reply;

/// In the error for a write that was sent in a session which its group has dropped.
const SESSION_EXPIRED: &str = "session expired";

impl Line {
    /// What a reply says of a command's outcome.
    ///
    /// # Panics
    /// When it has failed although the groups that it needs are calm.
    pub(in crate::sim::crowd) fn outcome(
        &mut self,
        scene: &Scene,
        called: u64,
        reply: Option<Reply>,
    ) -> Result<Reply, End> {
        if let Some(Reply::Error(text)) = &reply {
            tracing::debug!(server = ?self.server, called, text, "an error");
        }
        let wait = self.wait(scene, called);
        let is_calm = were_calm(wait.groups, called, now_us());
        let lost = || Err(Failure::Unknown("the connection is lost".into()));
        let (end, why) = match reply.map_or_else(lost, judge) {
            Ok(reply) => {
                if is_calm {
                    world::mark!("campaign: a reply comes from calm groups");
                }
                if is_calm && !was_calm(called, now_us()) {
                    world::mark!("campaign: a reply comes from calm groups beside a fault");
                }
                return Ok(reply);
            }
            Err(moved) if moved.moved_to().is_some() => {
                let part = |n| moved.moved_to()?.split(['.', ':']).nth(n)?.parse().ok();
                self.moved_to = part(2).zip(part(3));
                return Err(End::Refused);
            }
            Err(Failure::Refused(why)) => (End::Refused, why),
            Err(Failure::Unknown(why)) => (End::Unknown, why),
        };
        // A server hears only at its next write that a jump of the clocks has expired its session.
        let has_expired = scene.doubts.sessions_expire && why.contains(SESSION_EXPIRED);
        if is_calm && (has_expired || wait.may_time_out(scene.timeout())) {
            touch(self.machine);
        }
        let server = self.server;
        assert!(
            !is_calm || was_touched(self.machine, called),
            "I41: a command of {called} µs to server {server:?} has failed without a fault: {why}"
        );
        if end == End::Unknown {
            self.in_doubt = Some((wait.groups, now_us()));
        }
        Err(end)
    }

    /// What was seen of each step of a request.
    pub(super) fn ended(
        &mut self,
        scene: &Scene,
        names: &Names,
        request: &Request,
        called: u64,
        reply: Option<Reply>,
    ) -> Result<Vec<Seen>, End> {
        let (steps, told) = (&request.steps[..], reply.clone());
        let reply = self.outcome(scene, called, reply).inspect_err(|end| {
            // Nothing is promised for an answer that was lost an hour ago, by the servers' clocks.
            let is_forgotten = scene.doubts.sessions_expire
                && matches!(&told, Some(Reply::Error(text)) if text.contains(SESSION_EXPIRED));
            let is_told = *end == End::Unknown
                && told.is_some()
                && !is_forgotten
                && !was_touched(self.machine, called);
            assert!(
                !is_told || !matches!(request.way, Way::Blocking(_)),
                "I38: the worker of {called} µs may have lost a job, and is told {told:?}"
            );
        })?;
        let is_denied = self.user == User::Reader && steps.iter().any(Step::writes);
        let each = |steps: &[Step], replies: &[Reply]| -> Vec<Seen> {
            let seen = steps.iter().zip(replies);
            seen.map(|(step, reply)| names.seen(step, reply)).collect()
        };
        Ok(match (request.way, &reply) {
            (_, Reply::Error(text)) if is_denied && text.starts_with("NOPERM") => {
                return Err(End::Refused);
            }
            _ if is_denied => panic!("I42: a user who may only read has sent {steps:?}: {reply:?}"),
            (Way::Script { fails: true }, Reply::Error(text)) if text.contains("on purpose") => {
                vec![Seen::Anything; steps.len()]
            }
            (Way::Script { .. }, Reply::Error(text)) if text.starts_with("NOSCRIPT") => {
                self.knows_script = false;
                return Err(End::Refused);
            }
            (Way::Multi { .. }, Reply::Error(text))
                if text.starts_with("EXECABORT") && is_guarded(steps) =>
            {
                return Err(End::Refused);
            }
            (Way::Multi { .. }, Reply::NullArray) if is_guarded(steps) => return Err(End::Refused),
            (Way::Blocking(ms), Reply::NullArray | Reply::Null) => {
                let is_early = ms == 0 || now_us() < called + 1000 * ms;
                assert!(
                    !is_early || !was_calm(called, now_us()),
                    "I38: the worker of {called} µs has got nothing before its {ms} ms were over"
                );
                each(steps, &[reply])
            }
            (Way::Plain | Way::Blocking(_), _) => each(steps, &[reply]),
            (Way::Watch | Way::Together, Reply::Simple(_)) => vec![Seen::Anything; steps.len()],
            (Way::Together | Way::Script { fails: false }, Reply::Array(replies)) => {
                each(steps, replies)
            }
            (Way::Listing, Reply::Array(_)) => {
                let listed =
                    Vec::from_iter(strings(&reply).into_iter().map(|name| names.find(name)));
                names
                    .keys()
                    .map(|key| Seen::Number(listed.contains(&Some(key)).into()))
                    .collect()
            }
            (Way::Multi { scripted }, Reply::Array(replies)) => {
                let guards = steps
                    .iter()
                    .filter(|step| matches!(step, Step::Guard(..)))
                    .count();
                let mut replies = replies.clone();
                match replies.pop_if(|_| scripted > 0) {
                    Some(Reply::Array(of_script)) => replies.extend(of_script),
                    other => replies.extend(other),
                }
                [
                    vec![Seen::Anything; guards],
                    each(&steps[guards..], &replies),
                ]
                .concat()
            }
            _ => panic!("I39: {request:?} of {called} µs was answered {reply:?}"),
        })
    }
}

fn is_guarded(steps: &[Step]) -> bool {
    matches!(steps[0], Step::Guard(..))
}
