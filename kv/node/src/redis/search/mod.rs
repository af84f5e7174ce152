//! The commands on indexes. On both ports they concern the whole cluster.

mod groups;

use super::command_context::CommandContext;
use crate::catalogue;
use bytes::Bytes;
use ctrler_client::users::Right;
use groups::Groups;
use kv_redis::level::SEARCH_INDEXES;
use kv_redis::table::{self, Search};
use kv_redis::{Op, Protocol, Reply};
use kv_search::{
    Command, CommandResult, Definition, MAX_CATALOGUE_BYTES, MAX_INDEXES, TOO_LARGE_UNIT, shown,
};
use std::sync::Arc;
use world::account::{Charge, Use};
use world::clock::{Duration, timeout};

/// Most bytes of the name of an index.
const MAX_NAME: usize = 1024;
/// `FT.CREATE` waits so long for the groups to begin the index. Otherwise its first search does.
const BEGIN: Duration = Duration::from_secs(1);
/// Documents that `FT.DROPINDEX … DD` finds and deletes at a time, if their keys are short.
const DELETED: usize = 16 << 10;

/// An index of the catalogue.
struct Index {
    name: Bytes,
    definition: Arc<Definition>,
    encoded: Bytes,
}

/// One of these commands, as a connection has sent it.
pub(super) struct Call {
    /// As the proxy port sees the keys.
    pub(super) store: CommandContext,
    pub(super) command: &'static table::Command,
    pub(super) asked: Search,
    pub(super) database: u8,
    pub(super) protocol: Protocol,
}

/// Clients compare these errors word for word, so they have no code.
fn exactly<T>(text: impl Into<String>) -> CommandResult<T> {
    Err(Reply::Error(text.into()))
}

impl Call {
    /// `args` are those after its name. `memory` is charged for the hits of a search.
    pub(super) async fn answer(self, args: Vec<Bytes>, memory: &mut Charge) -> Reply {
        let result = match (self.asked, &args[..]) {
            (Search::List, _) => self.list().await,
            (Search::Create, [name, rest @ ..]) => self.create(name, rest).await,
            (Search::Info, [name]) => self.info(name).await,
            (Search::Search, [name, rest @ ..]) => {
                self.search(name, Command::Search, rest, memory).await
            }
            (Search::Aggregate, [name, rest @ ..]) => {
                self.search(name, Command::Aggregate, rest, memory).await
            }
            (Search::Drop, [name]) => self.drop(name, false).await,
            // Releases of redis-py send an empty word for none.
            (Search::Drop, [name, word]) if word.is_empty() => self.drop(name, false).await,
            (Search::Drop, [name, word]) if word.eq_ignore_ascii_case(b"dd") => {
                self.drop(name, true).await
            }
            _ => Err(Reply::error("Unknown argument")),
        };
        result.unwrap_or_else(|error| error)
    }

    fn may(&self, right: Right, definition: &Definition) -> bool {
        let may = |prefix: &Bytes| {
            super::acl::has_prefix(self.store.rights(), self.command, right, prefix)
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

    async fn all(&self) -> CommandResult<std::collections::BTreeMap<Bytes, Bytes>> {
        let read = |cluster| async move { catalogue::all(&cluster).await };
        self.store
            .told(self.store.context().call_everywhere(read).await)
    }

    /// One that the user may read.
    async fn index(&self, name: &Bytes) -> CommandResult<Index> {
        let read = |cluster| async move {
            catalogue::read(&cluster, catalogue::op("hget", &[name])).await
        };
        let encoded = match self
            .store
            .told(self.store.context().call_everywhere(read).await)?
        {
            Reply::Bulk(encoded) => encoded,
            error @ Reply::Error(_) => return Err(error),
            _ if self.asked == Search::Info => return exactly("Unknown index name"),
            _ if self.asked == Search::Drop => return exactly("Unknown Index name"),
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
        let is_seen = |encoded: &Bytes| {
            Definition::from_bytes(encoded).is_some_and(|own| self.may(Right::Read, &own))
        };
        let all = self.all().await?.into_iter();
        let names = all.filter(|(_, encoded)| is_seen(encoded));
        Ok(Reply::Set(
            names.map(|(name, _)| Reply::Bulk(name)).collect(),
        ))
    }

    async fn create(&self, name: &Bytes, args: &[Bytes]) -> CommandResult<Reply> {
        if self.database != 0 {
            return exactly("Cannot create index on db != 0");
        } else if !self.store.has_level(SEARCH_INDEXES).await? {
            let level = self.store.level();
            let reason =
                format!("it needs feature level {SEARCH_INDEXES}, and the cluster has {level}");
            return Err(self.store.refusal(kv_engine::Failure::too_new(&reason)));
        }
        let definition = Arc::new(Definition::parse(args)?);
        self.check(Right::Write, &definition)?;
        let (encoded, all) = (definition.to_bytes(), self.all().await?);
        let bytes: usize = all.iter().map(|(name, own)| name.len() + own.len()).sum();
        let is_full = all.len() >= MAX_INDEXES || bytes + encoded.len() > MAX_CATALOGUE_BYTES;
        if name.len() > MAX_NAME || is_full && !all.contains_key(name) {
            return Err(Reply::error(format_args!(
                "a cluster has at most {MAX_INDEXES} indexes, with names of {MAX_NAME} bytes, and {} MiB of definitions",
                MAX_CATALOGUE_BYTES >> 20
            )));
        } else if write(&self.store, catalogue::op("hsetnx", &[name, &encoded])).await? == 0 {
            return exactly("Index already exists");
        }
        let name = name.clone();
        let (index, store) = (
            Index {
                name,
                definition,
                encoded,
            },
            self.store.apart(),
        );
        let _ = timeout(BEGIN, Groups::new(&store, &index).status()).await;
        Ok(Reply::ok())
    }

    async fn info(&self, name: &Bytes) -> CommandResult<Reply> {
        let index = self.index(name).await?;
        let status = Groups::new(&self.store, &index).status().await?;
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
        let rounds = groups::search(&self.store, &index, command, args, memory).await?;
        Ok(rounds.reply(self.protocol))
    }

    /// The documents go first, so one that fails halfway can be repeated.
    async fn drop(&self, name: &Bytes, with_documents: bool) -> CommandResult<Reply> {
        let (index, mut deleted) = (self.index(name).await?, 0);
        self.check(Right::Write, &index.definition)?;
        let dropping = async {
            if with_documents {
                self.delete_documents(&index, &mut deleted).await?;
            }
            write(&self.store.apart(), catalogue::op("hdel", &[name])).await
        };
        match dropping.await {
            Ok(_) => Ok(Reply::ok()),
            Err(Reply::Error(why)) if deleted > 0 => Err(super::command_context::in_part(&why)),
            Err(error) => Err(error),
        }
    }

    async fn delete_documents(&self, index: &Index, deleted: &mut i64) -> CommandResult<()> {
        let (mut count, mut has_documents) = (DELETED, true);
        while has_documents {
            let (store, page) = (self.store.apart(), count.to_string().into());
            let args = [
                "*".into(),
                "NOCONTENT".into(),
                "LIMIT".into(),
                "0".into(),
                page,
            ];
            let mut memory = store.account().charge(Use::Listings);
            let found = groups::search(&store, index, Command::Search, &args, &mut memory).await;
            let (keys, total) = match found {
                // Keys may be so long that the page exceeds a limit.
                Err(Reply::Error(why)) if why.contains(TOO_LARGE_UNIT) && count > 1 => {
                    count = count.div_ceil(16);
                    continue;
                }
                rounds => rounds?.keys(),
            };
            has_documents = total > keys.len() as u64;
            for part in keys.chunks(kv_thresholds::Threshold::SliceKeys.get()) {
                let request = [&["del".into()], part].concat();
                let op =
                    kv_redis::parse::op("del", &request, kv_redis::parse::Clock { unix_ms: 0 });
                *deleted += write(&self.store.apart(), op.expect("a command on keys")?).await?;
            }
        }
        Ok(())
    }
}

/// Carries out a write whose reply is a number.
async fn write(store: &CommandContext, op: Op) -> CommandResult<i64> {
    match super::command_context::only_reply(store.write(vec![kv_wire::Op::Redis(op)]).await?) {
        Reply::Integer(count) => Ok(count),
        other => Err(other),
    }
}

/// Drops all indexes, as a flush of database 0 does in Redis. Returns whether there were any.
pub(super) async fn drop_all(store: &CommandContext) -> CommandResult<bool> {
    let read =
        |cluster| async move { catalogue::read(&cluster, catalogue::op("exists", &[])).await };
    let has_any = store.told(store.context().call_everywhere(read).await)? != Reply::Integer(0);
    Ok(has_any && write(store, catalogue::op("del", &[])).await? > 0)
}
