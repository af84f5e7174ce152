//! The replicated state machine of the controllers. It stores these rows:
//!
//! | Key | Value |
//! |---|---|
//! | `a` group | from which membership the addresses in its record are ([`MembershipIndex`]) |
//! | `b` | the cluster's id and number of shards ([`ClusterInfo`]) |
//! | `d` number | an entry of the autopilot's log |
//! | `e` | the setting for [leases](crate::leases), once it has been set; from level 6 on |
//! | `k` | the cluster's [secret](crate::access::secret), from level 6 on |
//! | `l` | the feature level, if it is above 1 |
//! | `n` | the number of the latest configuration |
//! | `c`…, `j`… | configurations; see [`crate::history`] |
//! | `p` | the state of the autopilot |
//! | `r` group | the record of a group ([`ctrler_client::config::Record`]) |
//! | `s`… | client sessions |
//! | `u` | the users, once they have been changed; from level 5 on only the id of that change |
//! | `v` name | a user, from level 5 on |
//! | `x` shard num | a move that is to be [cancelled](crate::cancel), until it is forgotten |
//!
//! Queries are [`Request`]s. Replies to commands and queries are [`Response`]s.

mod autopilot;
mod cancels;
mod command;
mod leases;
mod secret;
pub(crate) mod users;

pub use autopilot::{Placement, Update};
pub(crate) use autopilot::{Stored, autopilot_query};
pub(crate) use cancels::{SETTLED_QUERY as SETTLED_CANCELS_QUERY, fates_query};
pub use command::{ClusterInfo, Command, CommandV1};
pub(crate) use leases::leases_query;
pub(crate) use secret::QUERY as SECRET_QUERY;

use crate::change::{self, Effect, Records};
use crate::history::{self, Version, damaged, decode_row, encode_row};
use bytes::Bytes;
use ctrler_client::api::{Change, Request, Response};
use ctrler_client::config::{ConfigNum, GroupId, MembershipIndex, SHARDS};
use raft::machine::{LogPosition, Machine};
use raft::session::{Seq, Table, Verdict};
use raft::store::{Rows, StoreError};
use serde::de::DeserializeOwned;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use world::codec::{decode, encode};
use world::{Event, Site, observe};

/// The highest feature level that this build can read. New kinds of commands and new versions of
/// rows belong to a higher level, and are proposed only after the cluster has reached it.
///
/// The level of the controllers is that of the cluster, so it also rises when only groups gain
/// something.
pub const LEVEL: u32 = 6;

/// The query for the level. The reply is an `Option<u32>`, `None` before the bootstrap. No
/// [`Request`] has these bytes.
pub(crate) const LEVEL_QUERY: &[u8] = b"\xfflevel";

/// Most expired sessions that one command drops, so that no command takes long.
const EXPIRE_AT_ONCE: usize = 8;
const BOOTSTRAP: &[u8] = b"b";
const LEVEL_ROW: &[u8] = b"l";
const LATEST: &[u8] = b"n";
const SESSIONS: &[u8] = b"s";

/// The state machine of the controllers.
pub struct Controller {
    site: Site,
    sessions: Table,
    /// Cached from the rows, like `records`. `None` until the cluster is bootstrapped.
    cluster: Option<Cluster>,
    records: Records,
    memberships: BTreeMap<GroupId, MembershipIndex>,
    level: u32,
    users: users::Table,
    autopilot: Stored,
    cancels: crate::cancel::Cancels,
}

struct Cluster {
    info: ClusterInfo,
    latest: Version,
    /// The encoded answer to a query for the latest configuration, cached by the first such query.
    reply: OnceCell<Bytes>,
}

impl Default for Controller {
    fn default() -> Self {
        Controller {
            site: Site { group: 0, node: 0 },
            sessions: Table::new(SESSIONS),
            cluster: None,
            records: Records::new(),
            memberships: BTreeMap::new(),
            level: 1,
            users: users::Table::default(),
            autopilot: Stored::default(),
            cancels: BTreeMap::new(),
        }
    }
}

impl Machine for Controller {
    fn start(&mut self, node: u64) {
        self.site.node = node;
    }

    fn feature_level(&self) -> u32 {
        self.level
    }

    fn is_unused(&self) -> bool {
        self.latest() == 0 && self.users.is_empty()
    }

    fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        *self = Controller {
            site: self.site,
            ..Controller::default()
        };
        // Checked before any other row is read, because those may have newer versions.
        self.level = level(rows)?;
        StoreError::check_level(self.level, 0..=LEVEL)?;
        let Some(info) = rows.get(BOOTSTRAP)? else {
            return Ok(());
        };
        let info = decode_row(&info).ok_or_else(|| damaged("birth", 0, "does not decode"))?;
        let num = rows.get(LATEST)?;
        let num: ConfigNum = num
            .as_deref()
            .and_then(decode_row)
            .ok_or_else(|| damaged("the latest number", 0, "is missing or does not decode"))?;
        self.records = of_groups(rows, b'r', "record")?;
        self.memberships = of_groups(rows, b'a', "the membership of the addresses")?;
        self.users = users::Table::load(rows)?;
        (self.autopilot, self.cancels) = (autopilot::load(rows)?, cancels::load(rows)?);
        let latest = history::get(rows, num)?;
        self.remember(info, latest);
        Ok(())
    }

    fn apply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError> {
        let Some(Command::V1(command)) = decode(command) else {
            return Err(StoreError::Unreadable { index: at.index });
        };
        if command.level() > self.level {
            // The answer of a build that does not know the command: one may apply the same entry.
            return Ok(reply(&malformed("a command")));
        }
        match command {
            CommandV1::Bootstrap(info) => return self.bootstrap(rows, info, 1),
            CommandV1::BootstrapAt(info, level) => return self.bootstrap(rows, info, level),
            _ => {}
        }
        if self.cluster.is_none() {
            return Ok(reply(&Response::Busy));
        }
        if let CommandV1::Write(Seq { session, seq, .. }, _) = command {
            let event = Event::ChangeRequest {
                session,
                seq,
                index: at.index,
            };
            observe(self.site, event);
        }
        match command {
            CommandV1::Bootstrap(_) | CommandV1::BootstrapAt(..) => unreachable!("handled above"),
            CommandV1::Level(to) => {
                StoreError::check_level(to, 0..=LEVEL)?;
                if to <= self.level {
                    let refusal = format!("the level is {}", self.level);
                    return Ok(reply(&Response::Invalid(refusal)));
                }
                self.put_level(rows, to)?;
                Ok(reply(&Response::Done(self.latest())))
            }
            CommandV1::Users { after, users } => self.replace_users(rows, after, users),
            CommandV1::PatchUsers(patch) => self.patch_users(rows, patch),
            CommandV1::Autopilot(update) => Ok(encode(&self.update_autopilot(rows, *update)?)),
            CommandV1::Cancel(step) => Ok(encode(&self.cancel(rows, &step)?)),
            CommandV1::ForgetCancels(moves) => Ok(encode(&self.forget_cancels(rows, &moves)?)),
            CommandV1::Secret(new) => Ok(encode(&Ok::<_, String>(secret::set(rows, &new)?))),
            CommandV1::Leases(new) => Ok(encode(&leases::set(rows, new)?)),
            CommandV1::Open => {
                self.sessions.expire(rows, at, EXPIRE_AT_ONCE)?;
                Ok(reply(&match self.sessions.open(rows, at)? {
                    Ok(session) => Response::Session(session),
                    Err(refusal) => Response::Refused(refusal),
                }))
            }
            CommandV1::Close(session) => {
                self.sessions.close(rows, session)?;
                Ok(reply(&Response::Done(self.latest())))
            }
            CommandV1::Write(seq, change) => match self.sessions.judge(rows, at, seq)? {
                Verdict::Repeat(stored) => Ok(stored),
                Verdict::Refused(refusal) => Ok(reply(&Response::Refused(refusal))),
                Verdict::Execute => {
                    let reply = reply(&self.change(rows, &change)?);
                    self.sessions.store(rows, at, seq, &reply)?;
                    Ok(reply)
                }
            },
        }
    }

    fn read(&self, rows: &Rows, _: u64, query: &[u8]) -> Result<Bytes, StoreError> {
        if query == LEVEL_QUERY {
            return Ok(encode(&self.cluster.as_ref().map(|_| self.level)));
        }
        if let Some(query) = query.strip_prefix(users::QUERY).and_then(decode) {
            return Ok(self.users.read(query));
        }
        if let Some(entries) = query.strip_prefix(autopilot::QUERY).and_then(decode) {
            return self.read_autopilot(rows, entries);
        }
        if let Some(num) = query.strip_prefix(cancels::QUERY).and_then(decode) {
            return self.fates(rows, num);
        }
        if query == SECRET_QUERY {
            return Ok(encode(&secret::get(rows)?));
        }
        if query == leases::QUERY {
            return Ok(encode(&leases::get(rows)?));
        }
        if query == SETTLED_CANCELS_QUERY {
            return self.settled_cancels(rows);
        }
        let Some(request) = decode::<Request>(query) else {
            return Ok(reply(&malformed("a query")));
        };
        let Some(cluster) = &self.cluster else {
            return Ok(reply(&Response::Busy));
        };
        let latest = cluster.latest.num;
        Ok(reply(&match request {
            Request::Query(None) => return cluster.reply(rows),
            Request::Query(Some(num)) if num == latest => return cluster.reply(rows),
            Request::Query(Some(num)) if num > latest => Response::Invalid(format!(
                "configuration {num} does not exist yet: the latest is {latest}"
            )),
            Request::Query(Some(num)) => {
                Response::Config(history::expand(rows, &history::get(rows, num)?)?)
            }
            Request::Next { after, .. } if after >= latest => Response::Invalid(format!(
                "configuration {} does not exist yet: the latest is {latest}",
                after.saturating_add(1)
            )),
            // After a change all groups ask this, and there is nothing to skip.
            Request::Next { after, .. } if after + 1 == latest => return cluster.reply(rows),
            Request::Next { group, after } => {
                let next = history::next_for(rows, latest, after, group)?;
                if next.num == latest {
                    return cluster.reply(rows);
                }
                Response::Config(history::expand(rows, &next)?)
            }
            Request::Record(group) => Response::Record(self.records.get(&group).cloned()),
            Request::Records => Response::Records(self.records.clone()),
            Request::Membership(group) => {
                Response::Membership(self.memberships.get(&group).copied())
            }
            Request::Cluster => Response::Cluster {
                cluster: cluster.info.cluster,
                shards: cluster.info.shards,
                latest,
            },
            Request::Open
            | Request::Close(_)
            | Request::Write(..)
            | Request::Status
            | Request::Transfer(_)
            | Request::Members
            | Request::ChangeMembers(_) => malformed("a query"),
        }))
    }
}

impl Controller {
    fn latest(&self) -> ConfigNum {
        self.cluster.as_ref().map_or(0, |b| b.latest.num)
    }

    fn put_level(&mut self, rows: &mut Rows, level: u32) -> Result<(), StoreError> {
        if self.level < users::PATCH_LEVEL && level >= users::PATCH_LEVEL {
            self.users.split(rows)?;
        }
        self.level = level;
        let event = Event::Level {
            level: level.into(),
            first: self.cluster.is_none(),
        };
        observe(self.site, event);
        rows.put(LEVEL_ROW, &encode_row(&level))
    }

    fn bootstrap(
        &mut self,
        rows: &mut Rows,
        info: ClusterInfo,
        level: u32,
    ) -> Result<Bytes, StoreError> {
        if self.cluster.is_some() {
            return Ok(reply(&Response::Invalid(
                "the cluster is bootstrapped already".into(),
            )));
        }
        if !SHARDS.contains(&info.shards) {
            return Ok(reply(&Response::Invalid(format!(
                "{} shards: expected {} to {}",
                info.shards,
                SHARDS.start(),
                SHARDS.end()
            ))));
        }
        StoreError::check_level(level, 0..=LEVEL)?;
        if level > self.level {
            self.put_level(rows, level)?;
        }
        let first = Version::first(info.shards);
        history::put(rows, None, &first)?;
        rows.put(LATEST, &encode_row(&first.num))?;
        rows.put(BOOTSTRAP, &encode_row(&info))?;
        self.remember(info, first);
        Ok(reply(&Response::Done(0)))
    }

    fn change(&mut self, rows: &mut Rows, change: &Change) -> Result<Response, StoreError> {
        let Some(Cluster { latest, .. }) = &self.cluster else {
            return Ok(Response::Busy);
        };
        observe(self.site, Event::Change);
        let records = &self.records;
        let effect = match change {
            Change::Join(groups) => change::join(latest, records, groups),
            Change::Leave(groups) => change::leave(latest, records, groups),
            Change::Move(shard, group) => change::move_shard(latest, *shard, *group),
            Change::Unpin(shard) => change::unpin(latest, *shard),
            Change::Settled {
                group,
                info,
                through,
                holds,
            } => {
                // Once the group reports them separately, these addresses may be older.
                let info = match (self.memberships.get(group), records.get(group)) {
                    (Some(_), Some(known)) if known.group.uid == info.uid => &known.group,
                    _ => info,
                };
                change::settled(latest, records, *group, info, *through, *holds)
            }
            Change::Addresses { group, info, at } => {
                let known = self.memberships.get(group).copied();
                change::addresses(records, known, *group, info, *at)
            }
        };
        let mut effect = match effect {
            Ok(effect) => effect,
            Err(reason) => return Ok(Response::Invalid(reason)),
        };
        if self.autopilot.places && !matches!(change, Change::Move(..)) {
            effect = change::keeping_places(latest, effect);
        }
        self.store(rows, effect)?;
        Ok(Response::Done(self.latest()))
    }

    fn store(&mut self, rows: &mut Rows, effect: Effect) -> Result<(), StoreError> {
        let Effect {
            version,
            joined,
            records,
            membership,
        } = effect;
        for (group, record) in records {
            rows.put(&key_of(b'r', group), &encode_row(&record))?;
            self.records.insert(group, record);
        }
        if let Some((group, at)) = membership {
            rows.put(&key_of(b'a', group), &encode_row(&at))?;
            self.memberships.insert(group, at);
        }
        if let (Some(next), Some(Cluster { info, latest, .. })) = (version, &self.cluster) {
            for (group, info) in &joined {
                history::put_join(rows, next.num, *group, info)?;
            }
            history::put(rows, Some(latest), &next)?;
            rows.put(LATEST, &encode_row(&next.num))?;
            self.remember(*info, next);
        }
        Ok(())
    }

    /// Updates the cache after the rows.
    fn remember(&mut self, info: ClusterInfo, latest: Version) {
        self.cluster = Some(Cluster {
            info,
            latest,
            reply: OnceCell::new(),
        });
    }
}

impl Cluster {
    /// The answer to a query for the latest configuration.
    fn reply(&self, rows: &Rows) -> Result<Bytes, StoreError> {
        if let Some(reply) = self.reply.get() {
            return Ok(reply.clone());
        }
        let config = history::expand(rows, &self.latest)?;
        Ok(self
            .reply
            .get_or_init(|| reply(&Response::Config(config)))
            .clone())
    }
}

fn level(rows: &Rows) -> Result<u32, StoreError> {
    match rows.get(LEVEL_ROW)? {
        Some(row) => decode_row(&row).ok_or_else(|| damaged("the level", 0, "does not decode")),
        None => Ok(1),
    }
}

fn key_of(kind: u8, group: GroupId) -> Vec<u8> {
    [&[kind], &group.to_be_bytes()[..]].concat()
}

/// Reads the rows of this kind, one for each group.
fn of_groups<T: DeserializeOwned>(
    rows: &Rows,
    kind: u8,
    what: &str,
) -> Result<BTreeMap<GroupId, T>, StoreError> {
    let mut found = BTreeMap::new();
    let mut from = vec![kind];
    loop {
        let some = rows.range(&from, &[kind + 1], 256, 1 << 20)?;
        let Some((last, _)) = some.last() else {
            return Ok(found);
        };
        from = [last, b"\0".as_slice()].concat();
        for (key, value) in &some {
            let group = key
                .get(1..)
                .and_then(|k| k.try_into().ok())
                .map(GroupId::from_be_bytes);
            let group = group.ok_or_else(|| damaged(what, 0, "has a key that is not a group"))?;
            let value = decode_row(value).ok_or_else(|| damaged(what, group, "does not decode"))?;
            found.insert(group, value);
        }
    }
}

fn reply(response: &Response) -> Bytes {
    encode(response)
}

fn malformed(what: &str) -> Response {
    Response::Malformed(format!("{what} that this version does not know"))
}
