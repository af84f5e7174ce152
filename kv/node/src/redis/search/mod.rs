//! Executes the `FT.*` commands on the server of the client's connection. On both Redis ports they
//! concern the whole cluster.
//!
//! Each command begins with the *catalogue*, which maps the names of indexes to their definitions.
//! It is one hash, in a database that clients cannot select, so a single shard stores it.
//! `FT.SEARCH`, `FT.AGGREGATE` and `FT.INFO` look the definition up, and then ask all groups
//! through `groups.rs`. The overview in [`kv_search`] explains the design.
//!
//! `FT.CREATE` and `FT.DROPINDEX` write to the catalogue, and the groups follow. A group installs
//! an index at the first request about it. Its leader checks the catalogue periodically, and drops
//! an index that has been absent from it for a minute.

mod cursors;
mod groups;

use super::command_context::CommandContext;
use super::topology::Topology;
use crate::catalogue;
use bytes::Bytes;
use ctrler_client::users::Right;
use groups::Groups;
use kv_redis::table::{self, Search};
use kv_redis::{Op, Protocol, Reply};
use kv_search::{
    Command, CommandResult, Definition, MAX_CATALOGUE_BYTES, MAX_INDEXES, TOO_LARGE_UNIT, shown,
};
use std::sync::Arc;
use world::account::{Charge, Use};
use world::clock::{Duration, timeout};

/// The most bytes in the name of an index.
const MAX_NAME: usize = 1024;
/// How long `FT.CREATE` waits for the groups to install the index and to backfill it with their
/// existing keys. A group that it does not reach installs the index at the first search.
const INSTALL_WAIT: Duration = Duration::from_secs(1);
/// How many documents `FT.DROPINDEX … DD` finds and deletes at a time, if their keys are short.
const DELETE_PAGE_KEYS: usize = 16 << 10;

/// An index of the catalogue.
struct Index {
    name: Bytes,
    definition: Arc<Definition>,
    encoded: Bytes,
}

/// An `FT.*` command that a connection has sent, with what it needs of the connection's state. It
/// is unrelated to the `Call` of `kv_wire`, which is a request to a group.
pub(super) struct Call {
    /// A context that reaches the keys of all groups, as on the proxy port.
    pub(super) context: CommandContext,
    pub(super) topology: Arc<Topology>,
    /// The command's row in the command table, for checking the user's rights.
    pub(super) command: &'static table::Command,
    /// Which of the `FT.*` commands it is.
    pub(super) kind: Search,
    pub(super) database: u8,
    pub(super) protocol: Protocol,
    /// See [`wants_arrays`].
    pub(super) wants_arrays: bool,
}

/// Whether a client library, by its name, takes only the flat arrays of RESP2 from these commands.
/// GLIDE does, although it speaks RESP3, because Valkey's search answers that way.
pub(super) fn wants_arrays(library: &[u8]) -> bool {
    library.starts_with(b"Glide")
}

/// Converts a reply into the types that it has in RESP2.
fn with_arrays(reply: Reply) -> Reply {
    match reply {
        Reply::Map(all) => with_arrays(Reply::Array(
            all.into_iter().flat_map(<[_; 2]>::from).collect(),
        )),
        Reply::Array(all) | Reply::Set(all) => {
            Reply::Array(all.into_iter().map(with_arrays).collect())
        }
        Reply::Double(text) => Reply::bulk(text),
        other => other,
    }
}

/// Returns an error without a code such as `ERR`, for the errors that clients compare word for
/// word.
fn exactly<T>(text: impl Into<String>) -> CommandResult<T> {
    Err(Reply::Error(text.into()))
}

impl Call {
    /// Executes the command. `args` are the arguments after its name, and `memory` is charged for
    /// the hits of a search.
    pub(super) async fn answer(mut self, args: Vec<Bytes>, memory: &mut Charge) -> Reply {
        if self.wants_arrays {
            self.protocol = Protocol::V2;
        }
        let result = match (self.kind, &args[..]) {
            (Search::List, _) => self.list().await,
            (Search::Create, [name, rest @ ..]) => self.create(name, rest).await,
            (Search::Cursor, args) => self.cursor(args).await,
            (Search::Info, [name]) => self.info(name).await,
            (Search::Search, [name, rest @ ..]) => {
                self.search(name, Command::Search, rest, memory).await
            }
            (Search::Aggregate, [name, rest @ ..]) => {
                self.search(name, Command::Aggregate, rest, memory).await
            }
            // The flag says whether the documents are deleted too, which `DD` asks for.
            (Search::Drop, [name]) => self.drop(name, false).await,
            // Releases of redis-py send an empty argument in place of `DD` to keep the documents.
            (Search::Drop, [name, word]) if word.is_empty() => self.drop(name, false).await,
            (Search::Drop, [name, word]) if word.eq_ignore_ascii_case(b"dd") => {
                self.drop(name, true).await
            }
            _ => Err(Reply::error("Unknown argument")),
        };
        match result {
            Ok(reply) if self.wants_arrays => with_arrays(reply),
            Ok(reply) | Err(reply) => reply,
        }
    }

    /// Whether the user has this right on all keys that the index can cover.
    fn may(&self, right: Right, definition: &Definition) -> bool {
        let may = |prefix: &Bytes| {
            super::acl::has_prefix(self.context.rights(), self.command, right, prefix)
        };
        definition.prefixes.iter().all(may)
    }

    fn check(&self, right: Right, definition: &Definition) -> CommandResult<()> {
        match self.may(right, definition) {
            true => Ok(()),
            false => Err(super::errors::noperm(
                "User does not have the required permissions for all keys of the index".into(),
            )),
        }
    }

    /// Reads the whole catalogue: the encoded definitions by their names.
    async fn definitions(&self) -> CommandResult<std::collections::BTreeMap<Bytes, Bytes>> {
        // `call_everywhere` is no broadcast: it makes one call that may wait for any group, within
        // the command's time. `or_refusal` turns its failure into an error reply.
        let read = |cluster| async move { catalogue::all(&cluster).await };
        self.context
            .or_refusal(self.context.engine().call_everywhere(read).await)
    }

    /// Looks an index up in the catalogue, and checks that the user may read it.
    async fn index(&self, name: &Bytes) -> CommandResult<Index> {
        let read = |cluster| async move {
            catalogue::read(&cluster, catalogue::op("hget", &[name])).await
        };
        let encoded = match self
            .context
            .or_refusal(self.context.engine().call_everywhere(read).await)?
        {
            Reply::Bulk(encoded) => encoded,
            error @ Reply::Error(_) => return Err(error),
            // The three texts differ on purpose: clients expect each from its command.
            _ if self.kind == Search::Info => return exactly("Unknown index name"),
            _ if self.kind == Search::Drop => return exactly("Unknown Index name"),
            _ => return exactly(format!("No such index {}", shown(name))),
        };
        let newer = || Reply::error("the index was made by a newer version");
        let definition = Arc::new(Definition::from_bytes(&encoded).ok_or_else(newer)?);
        self.check(Right::Read, &definition)?;
        Ok(Index {
            name: name.clone(),
            definition,
            encoded,
        })
    }

    async fn list(&self) -> CommandResult<Reply> {
        let is_visible = |encoded: &Bytes| {
            Definition::from_bytes(encoded)
                .is_some_and(|definition| self.may(Right::Read, &definition))
        };
        let definitions = self.definitions().await?.into_iter();
        let names = definitions.filter(|(_, encoded)| is_visible(encoded));
        Ok(Reply::Set(
            names.map(|(name, _)| Reply::Bulk(name)).collect(),
        ))
    }

    async fn create(&self, name: &Bytes, args: &[Bytes]) -> CommandResult<Reply> {
        if self.database != 0 {
            return exactly("Cannot create index on db != 0");
        }
        let mut definition = Arc::new(Definition::parse(args)?);
        if let Some(newest) = definition.upgraded()
            && self.context.has_level(newest.level()).await?
        {
            definition = newest.into();
        }
        check_level(&self.context, definition.level()).await?;
        self.check(Right::Write, &definition)?;
        let (encoded, definitions) = (definition.to_bytes(), self.definitions().await?);
        let bytes: usize = definitions
            .iter()
            .map(|(name, stored)| name.len() + stored.len())
            .sum();
        let is_full =
            definitions.len() >= MAX_INDEXES || bytes + encoded.len() > MAX_CATALOGUE_BYTES;
        if name.len() > MAX_NAME || is_full && !definitions.contains_key(name) {
            return Err(Reply::error(format_args!(
                "a cluster has at most {MAX_INDEXES} indexes, with names of {MAX_NAME} bytes, and {} MiB of definitions",
                MAX_CATALOGUE_BYTES >> 20
            )));
        } else if write(&self.context, catalogue::op("hsetnx", &[name, &encoded])).await? == 0 {
            return exactly("Index already exists");
        }
        // The index exists from here on. Asking for its status makes the groups install it now, but
        // the command succeeds even if they do not answer. The detached context gives this a
        // timeout of its own, apart from the connection's.
        let name = name.clone();
        let (index, context) = (
            Index {
                name,
                definition,
                encoded,
            },
            self.context.detached(),
        );
        let _ = timeout(INSTALL_WAIT, Groups::new(&context, &index).status()).await;
        Ok(Reply::ok())
    }

    async fn info(&self, name: &Bytes) -> CommandResult<Reply> {
        let index = self.index(name).await?;
        let status = Groups::new(&self.context, &index).status().await?;
        Ok(index.definition.info(name, &status, self.protocol))
    }

    async fn search(
        &self,
        name: &Bytes,
        command: Command,
        args: &[Bytes],
        memory: &mut Charge,
    ) -> CommandResult<Reply> {
        let index = self.index(name).await?;
        let search = groups::search(&self.context, &index, command, args, memory).await?;
        match search.cursor() {
            Some(options) => self.open_cursor(&index, search.into_cursor(options)?),
            None => Ok(search.reply(self.protocol)),
        }
    }

    /// Executes `FT.DROPINDEX`. The documents are deleted before the index, so a command that fails
    /// halfway can be repeated.
    async fn drop(&self, name: &Bytes, with_documents: bool) -> CommandResult<Reply> {
        let (index, mut deleted) = (self.index(name).await?, 0);
        self.check(Right::Write, &index.definition)?;
        let dropping = async {
            if with_documents {
                self.delete_documents(&index, &mut deleted).await?;
            }
            write(&self.context.detached(), catalogue::op("hdel", &[name])).await
        };
        match dropping.await {
            Ok(_) => Ok(Reply::ok()),
            // `in_part` rewords the error to say that the command has already changed keys.
            Err(Reply::Error(why)) if deleted > 0 => Err(super::command_context::in_part(&why)),
            Err(error) => Err(error),
        }
    }

    /// Deletes the documents of an index, one page of search results at a time, which is not
    /// atomic. `deleted` counts them, so that the caller knows after an error whether some are
    /// gone.
    ///
    /// Each search and each write has a detached context, with a timeout of its own. So the whole
    /// command may take longer than one timeout.
    async fn delete_documents(&self, index: &Index, deleted: &mut i64) -> CommandResult<()> {
        let (mut count, mut has_documents) = (DELETE_PAGE_KEYS, true);
        while has_documents {
            let (context, page) = (self.context.detached(), count.to_string().into());
            let args = [
                "*".into(),
                "NOCONTENT".into(),
                "LIMIT".into(),
                "0".into(),
                page,
            ];
            // The charge begins empty, and the search raises it for the hits that it collects.
            let mut memory = context.account().charge(Use::Listings);
            let result = groups::search(&context, index, Command::Search, &args, &mut memory).await;
            let (keys, total) = match result {
                // Keys may be so long that the page exceeds a size limit. Every such error contains
                // `TOO_LARGE_UNIT`.
                Err(Reply::Error(why)) if why.contains(TOO_LARGE_UNIT) && count > 1 => {
                    count = count.div_ceil(16);
                    continue;
                }
                search => search?.keys(),
            };
            has_documents = total > keys.len() as u64;
            // Each `DEL` has no more keys than a large transaction changes in one log entry.
            for part in keys.chunks(kv_thresholds::Threshold::SliceKeys.get()) {
                // The parser needs the clock only for TTLs, so any time will do.
                let request = [&["del".into()], part].concat();
                let op =
                    kv_redis::parse::op("del", &request, kv_redis::parse::Clock { unix_ms: 0 });
                *deleted +=
                    write(&self.context.detached(), op.expect("a command on keys")?).await?;
            }
        }
        Ok(())
    }
}

/// Fails if the cluster is below a feature level.
async fn check_level(context: &CommandContext, needed: u32) -> CommandResult<()> {
    if context.has_level(needed).await? {
        return Ok(());
    }
    let level = context.level();
    let reason = format!("it needs feature level {needed}, and the cluster has {level}");
    Err(context.refusal(kv_engine::Failure::too_new(&reason)))
}

/// Executes a write whose reply is a number.
async fn write(context: &CommandContext, op: Op) -> CommandResult<i64> {
    match super::command_context::only_reply(context.write(vec![kv_wire::Op::Redis(op)]).await?) {
        Reply::Integer(count) => Ok(count),
        other => Err(other),
    }
}

/// Drops all indexes, as `FLUSHALL`, or `FLUSHDB` on database 0, does in Redis. Returns whether
/// there were any.
pub(super) async fn drop_all(context: &CommandContext) -> CommandResult<bool> {
    let read =
        |cluster| async move { catalogue::read(&cluster, catalogue::op("exists", &[])).await };
    let has_any =
        context.or_refusal(context.engine().call_everywhere(read).await)? != Reply::Integer(0);
    Ok(has_any && write(context, catalogue::op("del", &[])).await? > 0)
}
