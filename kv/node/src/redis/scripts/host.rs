//! Executes the commands that a script calls, on the workspace and with the rights of its user.

use super::keyless::Keyless;
use super::keyless_replies::{KeylessCommand, KeylessReplies};
use super::listings::Listings;
use crate::access;
use crate::redis::acl::{self, Denial};
use bytes::Bytes;
use ctrler::access::Rights;
use ctrler_client::users::Right;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action, Command, Local, Parser, Remote};
use kv_redis::{Keyspace, Op, Protocol, Reply, database};
use kv_script::Limits;
use kv_wire::txn::workspace::Workspace;
use std::sync::Mutex;
use world::rng::Rng;
use world::sync::lock;

/// Growth from which a script is heavy, bytes.
const MUCH: usize = 8 << 20;
const NOT_AT_A_LEADER: &str = "a leader does not run such a script";
const SPECULATING: &str = "a page is not fetched yet";

pub(super) struct Host<'a, 'source> {
    pub(super) keys: &'a mut Workspace<'source>,
    pub(super) rights: &'a Rights,
    pub(super) listings: &'a Listings,
    pub(super) keyless_replies: &'a KeylessReplies,
    pub(super) limits: &'a Limits,
    /// Gets the first reason for which a command is denied.
    pub(super) denied: &'a Mutex<Option<Denial>>,
    pub(super) trace: Option<&'a super::trace::Trace>,
    pub(super) footprint: Option<&'a crate::redis::tracking::Footprint>,
    /// The feature level of the cluster.
    pub(super) level: u32,
    pub(super) database: u8,
    pub(super) writes: bool,
    /// As in Redis, its first write must not add data.
    pub(super) is_full: bool,
    /// The wall-clock time of the whole execution, microseconds since 1970.
    pub(super) unix_us: i64,
    pub(super) rng: Rng,
}

fn not_allowed() -> Reply {
    Reply::error("This Redis command is not allowed from script")
}

fn only_reads() -> Reply {
    Reply::error("Write commands are not allowed from read-only scripts.")
}

fn row(request: &[Bytes]) -> Result<&'static Command, Reply> {
    match table::named(request).filter(|row| !table::is_for_sentinels(row)) {
        None => Err(Reply::error("Unknown Redis command called from script")),
        Some(row) if !row.takes(request.len()) => Err(Reply::error(
            "Wrong number of args calling Redis command from script",
        )),
        Some(row) if row.has("noscript") => Err(not_allowed()),
        Some(row) => Ok(row),
    }
}

impl Host<'_, '_> {
    fn op(&self, row: &Command, parser: Parser, request: &[Bytes]) -> Result<Op, Reply> {
        parser.parse(
            &row.in_database(self.database, request),
            Clock {
                unix_ms: self.unix_us / 1000,
            },
        )
    }

    /// The reply to a command that is denied. Only its own server logs that.
    fn deny(&self, denial: Denial) -> Result<Reply, String> {
        // A made-up reply may have led the script here, so nothing is recorded.
        if self.keys.is_speculating() {
            return Err(SPECULATING.into());
        }
        let reply = denial.reply(self.rights);
        lock(self.denied).get_or_insert(denial);
        (!self.limits.is_light)
            .then_some(reply)
            .ok_or_else(|| NOT_AT_A_LEADER.into())
    }

    fn keyless(
        &mut self,
        row: &Command,
        remote: Remote,
        request: &[Bytes],
    ) -> Result<Reply, String> {
        // A made-up reply may have led the script here, so nothing is recorded.
        if self.keys.is_speculating() {
            return Err(SPECULATING.into());
        }
        if row.has("write") && !self.writes {
            return Ok(only_reads());
        }
        let needed = acl::needs(row).filter(|right| *right != Right::Admin);
        if let Some(Err(why)) = needed.map(|right| self.rights.check_all_keys(right)) {
            return self.deny(Denial::Grant(why));
        }
        let mut keyless = Keyless {
            keys: self.keys,
            rights: self.rights,
            listings: self.listings,
            keyless_replies: self.keyless_replies,
        };
        keyless.answer(&KeylessCommand {
            remote,
            database: self.database,
            args: row.args(request).to_vec(),
        })
    }

    /// A script that builds much goes on as a heavy computation. Those are few, so what it has
    /// built counts against the limits of a transaction, and not against its own memory and time.
    fn judge_size(&mut self) -> Result<(), String> {
        let growth = self.keys.growth();
        if self.keys.is_heavy {
            self.limits.has_grown(growth);
            return self
                .limits
                .check(self.keys.spent.saturating_sub(2 * growth));
        } else if growth > MUCH && !self.keys.is_heavy {
            return self.keys.spend(u64::MAX);
        }
        self.limits.check(self.keys.spent)
    }

    /// The operation of a request, or else its reply.
    fn admit_call(&mut self, row: &Command, request: &[Bytes]) -> Result<Op, Reply> {
        let op = match row.action {
            Action::Parse(parser) => self.op(row, parser, request)?.corrected(self.level),
            Action::Answer(answer) => return Err(answer(row.args(request))),
            Action::Local(Local::Time) => {
                self.keys.shows_time = true;
                let parts = [self.unix_us / 1_000_000, self.unix_us % 1_000_000];
                return Err(Reply::Array(
                    parts.map(|part| Reply::bulk(part.to_string())).into(),
                ));
            }
            // A script never waits, and no replica has its writes before it ends.
            Action::Local(Local::Wait) => return Err(Reply::Integer(0)),
            Action::Local(Local::WaitAof) => return Err(Reply::Array(vec![Reply::Integer(0); 2])),
            Action::Local(Local::Select) => {
                self.database = database::parse(&request[1])?;
                return Err(Reply::ok());
            }
            _ => return Err(not_allowed()),
        };
        if let Err(why) = access::check_redis(self.rights, &op) {
            return Err(self.deny(Denial::Grant(why)).unwrap_or_else(Reply::error));
        }
        // A leader has the level of the keys themselves, and the sender of a script may be behind.
        let is_too_new = || self.level.max(self.keys.level()) < op.level();
        if !self.writes && matches!(op, Op::Write(_)) {
            return Err(only_reads());
        } else if row.group == "json" && row.has("write") && is_too_new() {
            // Its changes would be refused only at the end, under locks.
            return Err(Reply::error(kv_wire::too_new::refusal(
                "JSON needs level 5",
            )));
        } else if self.is_full && row.has("denyoom") {
            return Err(crate::redis::fullness::out_of_memory());
        }
        self.is_full &= !row.has("write");
        Ok(op)
    }

    fn answer(
        &mut self,
        row: Result<&'static Command, Reply>,
        request: &[Bytes],
        protocol: Protocol,
    ) -> Result<Reply, String> {
        if let Ok(row) = row
            && let Err(denial) = acl::check(self.rights, row, request)
        {
            return self.deny(denial);
        }
        if let (Ok(_), Some(trace)) = (&row, self.trace) {
            trace.add(self.database, request);
        }
        if let Ok(row) = row
            && let Action::Remote(remote) = row.action
            && !matches!(remote, Remote::Library(_))
        {
            return self.keyless(row, remote, request);
        }
        let op = match row.and_then(|row| self.admit_call(row, request)) {
            Ok(op) => op.for_client(protocol, || self.rng.next_u64()),
            // Only locks keep the time from going back, and only its own server logs a denial.
            Err(_)
                if self.keys.shows_time && self.keys.has_source()
                    || self.limits.is_light && lock(self.denied).is_some() =>
            {
                return Err(NOT_AT_A_LEADER.into());
            }
            Err(reply) => return Ok(reply),
        };
        // What it stores is outside of the interpreter's memory.
        self.keys.count(op.bytes() + 64)?;
        self.judge_size()?;
        self.keys.allow_for(&op);
        self.keys.adds |= op.grows() && !op.only_moves();
        Ok(self.keys.run_for_script(&op)?.at(self.unix_us / 1000))
    }
}

impl kv_script::Host for Host<'_, '_> {
    fn call(&mut self, request: &[Bytes], protocol: Protocol) -> Result<Reply, String> {
        let row = row(request);
        let followed = self.footprint.zip(row.as_ref().ok().copied());
        let reply = self.answer(row, request, protocol)?;
        if let Some((footprint, row)) = followed {
            footprint.add(row, request, &reply);
        }
        Ok(reply)
    }

    fn permits(&self, request: &[Bytes]) -> Reply {
        let row = table::resolve(request).ok();
        let Some(row) = row.filter(|row| !table::is_for_sentinels(row)) else {
            return Reply::error("Invalid command passed to redis.acl_check_cmd()");
        };
        let is_denied = matches!(row.action, Action::Parse(parser)
            if self.op(row, parser, request).is_ok_and(|op| access::check_redis(self.rights, &op).is_err()));
        Reply::Integer((!is_denied && acl::check(self.rights, row, request).is_ok()).into())
    }
}
