//! The functions of a command on collections, each with the level of the entries that it runs.
//!
//! Members of different builds apply the same words, so a released function never changes what it
//! does. A new option or a corrected result is a further function: a [`Revision`].

use super::context::{CommandResult, Cx};
use super::operation::Level;
use super::sent::{Attempt, Stamp};
use super::signature::{Predicate, Signature};
use crate::Reply;
use crate::level::{CORRECTED_STREAMS, FURTHER_OPTIONS};
use bytes::Bytes;

/// Reads the arguments of a request, and carries it out.
pub(crate) type Function = fn(&Cx) -> CommandResult<Reply>;

/// A command at each of its levels.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executor {
    pub(crate) signature: Signature,
    /// The level that has added the command.
    pub(crate) level: Level,
    pub(crate) run: Function,
    /// At most one for each higher level, in their order.
    pub(crate) revisions: &'static [Revision],
}

/// What a later level makes of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revision {
    pub(crate) level: Level,
    /// Whether a request has a new option, or a number of arguments that was not allowed before.
    /// It then takes this level, and a group below that refuses it.
    pub(crate) needed_by: Predicate,
    /// It corrects a result. So all other requests take this level too, once the cluster has it.
    pub(crate) corrects: bool,
    pub(crate) run: Function,
}

impl Revision {
    /// New options of level 4.
    pub(crate) const fn of_options(needed_by: Predicate, run: Function) -> Revision {
        Revision {
            level: Level(FURTHER_OPTIONS),
            needed_by,
            corrects: false,
            run,
        }
    }

    /// A corrected result of level 5.
    pub(crate) const fn corrected(run: Function) -> Revision {
        Revision {
            level: Level(CORRECTED_STREAMS),
            needed_by: |_| false,
            corrects: true,
            run,
        }
    }
}

impl Executor {
    /// The level of a request with these arguments, in a cluster that has `reached` a level.
    pub(crate) fn level_of(&self, args: &[Bytes], reached: Level) -> Level {
        let applies =
            |one: &&Revision| one.corrects && one.level <= reached || (one.needed_by)(args);
        self.revisions
            .iter()
            .rfind(applies)
            .map_or(self.level, |one| one.level)
    }

    /// The function for an entry with this stamp. `None`: this build does not have it.
    pub(crate) fn function(&self, Stamp { level, attempt }: Stamp) -> Option<Function> {
        if attempt == Attempt::Return {
            let is_push = matches!(self.signature.name, "lpush" | "rpush" | "sadd" | "zadd");
            return is_push.then_some(self.run);
        } else if attempt == Attempt::DryRun {
            let newest = self.revisions.last().filter(|_| self.signature.is_poll());
            return newest.map(|revision| revision.run);
        } else if level == self.level {
            return Some(self.run);
        }
        let revision = self.revisions.iter().find(|one| one.level == level)?;
        Some(revision.run)
    }
}
