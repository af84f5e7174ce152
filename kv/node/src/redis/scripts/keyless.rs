//! Commands without keys within a transaction or a script. They show the cluster as it was just
//! before, with the program's own changes so far.

use super::keyless_replies::{KeylessCommand, KeylessReplies};
use super::listings::{Listings, Page, Pattern};
use crate::redis::all_keys::{Scan, check_flush, parse_scan};
use bytes::Bytes;
use ctrler::access::Rights;
use ctrler_client::users::Right;
use kv_redis::table::{AllKeys, Remote};
use kv_redis::{KeyspaceMut, Reply, database};
use kv_wire::api::ScanFilter;
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeSet;

/// Answers the commands without keys of one execution. An `Err` of any method ends the execution.
pub(super) struct Keyless<'a, 'source> {
    pub(super) keys: &'a mut Workspace<'source>,
    pub(super) rights: &'a Rights,
    pub(super) listings: &'a Listings,
    pub(super) keyless_replies: &'a KeylessReplies,
}

impl Keyless<'_, '_> {
    /// Answers a command that the user may send.
    pub(super) fn answer(&mut self, command: &KeylessCommand) -> Result<Reply, String> {
        let Remote::AllKeys(subject) = command.remote else {
            return self.keyless_replies.reply(command);
        };
        let (selected, args) = (command.database, &command.args[..]);
        match subject {
            AllKeys::Keys => Ok(bulks(self.list(filter(selected), &args[0], None)?.0)),
            AllKeys::Scan => self.scan(selected, args),
            AllKeys::Size => Ok(match self.keyless_replies.reply(command)? {
                Reply::Integer(before) => {
                    Reply::Integer((before + self.keys.added(selected)).max(0))
                }
                error => error,
            }),
            AllKeys::Random => self.random_key(command),
            AllKeys::FlushDatabase => self.flush(selected..selected + 1, args),
            AllKeys::Flush => self.flush(0..database::COUNT, args),
            AllKeys::Swap => self.swap(args),
        }
    }

    /// The names that the user may read: all, or a page from a cursor on.
    fn list(
        &mut self,
        filter: ScanFilter,
        glob: &Bytes,
        cursor: Option<u64>,
    ) -> Result<Page, String> {
        let pattern = Pattern {
            filter,
            glob: glob.clone(),
            in_pages: cursor.is_some(),
        };
        let (mut names, next) = self
            .listings
            .page(self.keys, pattern, cursor.unwrap_or(0))?;
        names.retain(|name| self.rights.may_by_any_rule(Right::Read, name));
        Ok((names, next))
    }

    fn scan(&mut self, database: u8, args: &[Bytes]) -> Result<Reply, String> {
        let (names, next) = match parse_scan(filter(database), args) {
            Ok(
                scan @ Scan {
                    filter: Some(filter),
                    ..
                },
            ) => self.list(filter, scan.pattern.unwrap_or(&ALL), Some(scan.cursor))?,
            Ok(_) => Page::default(),
            Err(error) => return Ok(error),
        };
        Ok(Reply::Array(vec![
            Reply::bulk(next.to_string()),
            bulks(names),
        ]))
    }

    /// The first key stands in for one that it has deleted itself.
    fn random_key(&mut self, command: &KeylessCommand) -> Result<Reply, String> {
        let is_gone = |name: &Bytes| {
            let found = self.keys.peek(&database::key(command.database, name));
            found.is_some_and(|found| !found.exists())
        };
        match self.keyless_replies.reply(command)? {
            Reply::Null => {}
            Reply::Bulk(name) if is_gone(&name) => {}
            reply => return Ok(reply),
        }
        let mut cursor = 0;
        loop {
            let (names, next) = self.list(filter(command.database), &ALL, Some(cursor))?;
            if next == 0 || !names.is_empty() {
                return Ok(Reply::value(names.into_iter().next()));
            }
            cursor = next;
        }
    }

    /// Like a flush, it changes the keys one by one.
    fn swap(&mut self, args: &[Bytes]) -> Result<Reply, String> {
        for (text, which) in args.iter().zip(["first", "second"]) {
            if kv_redis::number::integer(text).is_none() {
                return Ok(Reply::error(format_args!("invalid {which} DB index")));
            }
        }
        let numbers = match (database::parse(&args[0]), database::parse(&args[1])) {
            (Ok(one), Ok(other)) if one == other => return Ok(Reply::ok()),
            (Ok(one), Ok(other)) => [one, other],
            (Err(error), _) | (_, Err(error)) => return Ok(error),
        };
        let (mut names, mut result) = (BTreeSet::new(), Ok(Reply::ok()));
        for number in numbers {
            names.extend(self.list(filter(number), &ALL, None)?.0);
        }
        // It goes on after a failure, so that one execution finds all data that the workspace is
        // missing.
        for name in names {
            let [one, other] = numbers.map(|number| database::key(number, &name));
            let swapped = kv_redis::commands::keys::swap(self.keys, [&one, &other]);
            result = result.and_then(|reply| swapped.map(|()| reply));
        }
        result
    }

    /// Deletes the keys one by one, so that it is a part of the transaction like any other write.
    fn flush(&mut self, databases: std::ops::Range<u8>, args: &[Bytes]) -> Result<Reply, String> {
        if let Err(error) = check_flush(args) {
            return Ok(error);
        }
        for number in databases {
            for name in self.list(filter(number), &ALL, None)?.0 {
                self.keys.delete(&database::key(number, &name))?;
            }
        }
        Ok(Reply::ok())
    }
}

static ALL: Bytes = Bytes::from_static(b"*");

fn filter(database: u8) -> ScanFilter {
    ScanFilter {
        database,
        kind: None,
    }
}

fn bulks(names: Vec<Bytes>) -> Reply {
    Reply::Array(names.into_iter().map(Reply::Bulk).collect())
}
