//! Answers the commands about the connection or this server, such as `HELLO`, `SELECT`, `CLIENT`
//! and `CONFIG`. Dispatch calls it for every [`Local`] command. Most are answered at once, since
//! they need neither keys nor other servers. [`ClientState::configure`] takes the exceptions.

use super::{ClientState, Dispatched, Phase};
use crate::redis::command_context::Kind;
use crate::redis::errors::not_an_integer;
use crate::redis::pubsub::setting;
use crate::redis::{commands, eviction, info};
use bytes::Bytes;
use futures_util::future::{OptionFuture, join};
use kv_redis::table::{Acl, Client, Command, Instrument, Local};
use kv_redis::{Protocol, Reply, database, number};
use raft::measure::Limit;
use world::clock::unix_ms;
use world::glob;
use world::sync::lock;

/// Longest name of a client, bytes.
const MAX_NAME: usize = 256;

impl ClientState {
    /// The reply to a request that needs neither keys nor other servers.
    pub(super) fn answer(&mut self, local: Local, command: &Command, request: &[Bytes]) -> Reply {
        let args = command.args(request);
        match local {
            Local::Help => commands::help(command),
            Local::Hello => self.hello(args),
            Local::Auth => self.auth(args),
            Local::Acl(subcommand) => self.answer_acl(subcommand, &request[1], args),
            Local::Select => {
                database::parse(&args[0]).map_or_else(|error| error, |number| self.select(number))
            }
            Local::ReadOnly | Local::ReadWrite => {
                self.read_only = local == Local::ReadOnly;
                Reply::ok()
            }
            Local::Unwatch => {
                self.watched.clear();
                Reply::ok()
            }
            Local::Client(subcommand) => self.client_command(subcommand, &request[1..]),
            Local::Command(query) => commands::answer(query, args, |row| self.port.has(row)),
            // `None`: `notify-keyspace-events` has not been read from the shards.
            Local::ConfigGet => info::config(
                &self.port,
                args,
                self.port.context.limit(self.database),
                None,
            ),
            Local::Instrument(set @ Instrument::ConfigSet) => {
                // `changes` leaves out the fixed settings, and those of `maxmemory`, that are set
                // to the value which they have.
                let limit = eviction::shown(self.port.context.limit(self.database));
                let reply =
                    (self.port.instruments).answer(set, &info::changes(&self.port, args, &limit));
                // The limit of tracked keys may have been lowered.
                self.port
                    .shared
                    .tracking
                    .shrink(self.port.instruments.most_tracked());
                reply
            }
            Local::Instrument(subcommand) => self.port.instruments.answer(subcommand, args),
            Local::Kill(killed) => self.port.shared.scripts.kill(killed, &self.rights),
            Local::MemoryStats => info::memory_stats(),
            Local::Monitor => self.monitor(),
            Local::ResetStat => {
                self.port.reset_stats();
                Reply::ok()
            }
            Local::Wait => match number::integer(&args[0]) {
                Some(_) => self
                    .synced_followers(&args[1])
                    .unwrap_or_else(|error| error),
                None => not_an_integer(),
            },
            Local::WaitAof => match (number::integer(&args[0]), number::integer(&args[1])) {
                (None, _) => not_an_integer(),
                (Some(..0 | 2..), _) => {
                    Reply::error("value is out of range, value must between 0 and 1")
                }
                (_, None | Some(..0)) => Reply::error("value is out of range, must be positive"),
                _ => self.synced_followers(&args[2]).map_or_else(
                    |error| error,
                    |followers| Reply::Array(vec![Reply::Integer(1), followers]),
                ),
            },
            Local::Time => {
                let now = unix_ms();
                let parts = [(now / 1000).to_string(), (now % 1000 * 1000).to_string()];
                Reply::Array(parts.into_iter().map(Reply::bulk).collect())
            }
            Local::LastSave => Reply::Integer(unix_ms() / 1000),
        }
    }

    /// The number of followers that `WAIT` and `WAITAOF` report. An acknowledged write is on the
    /// disks of a majority already, so `timeout` is only validated.
    fn synced_followers(&self, timeout: &Bytes) -> Result<Reply, Reply> {
        match number::integer(timeout) {
            None => Err(Reply::error("timeout is not an integer or out of range")),
            Some(..0) => Err(Reply::error("timeout is negative")),
            Some(_) => Ok(Reply::count(self.port.topology.followers().div_ceil(2))),
        }
    }

    /// Dispatches a local command that may need other servers, outside a transaction. `None` means
    /// that this request needs none, and goes to [`ClientState::answer`].
    pub(super) fn configure(&mut self, local: Local, args: &[Bytes]) -> Option<Dispatched> {
        match local {
            Local::ConfigGet => self.get_settings(args),
            Local::Instrument(Instrument::ConfigSet) => self
                .set_settings(args)
                .unwrap_or_else(|error| Some(self.now(error))),
            Local::Acl(subcommand @ (Acl::SetUser | Acl::DelUser)) => {
                Some(self.change_users(subcommand, args))
            }
            Local::Client(Client::Tracking) => Some(self.begin_tracking(args)),
            _ => None,
        }
    }

    /// Dispatches a `CONFIG GET`. `None` if it names no setting that is stored in the shards.
    fn get_settings(&self, args: &[Bytes]) -> Option<Dispatched> {
        // `true`: the match ignores case.
        let names = |name: &&str| {
            args.iter()
                .any(|pattern| glob::matches(pattern, name.as_bytes(), true))
        };
        // The limit is `maxmemory` and its policy. The classes are `notify-keyspace-events`.
        let (of_limit, of_classes) = (eviction::NAMES.iter().any(names), names(&setting::NAME));
        let (port, args, database) = (self.port.clone(), args.to_vec(), self.database);
        let get = async move {
            let limit =
                OptionFuture::from(of_limit.then(|| eviction::get(&port.context, database)));
            let classes = OptionFuture::from(of_classes.then(|| setting::get(&port.context)));
            let (limit, classes) = join(limit, classes).await;
            info::config(&port, &args, limit.unwrap_or_default(), classes.flatten())
        };
        (of_limit || of_classes).then(|| self.later(Phase::Alone, get))
    }

    /// Dispatches a `CONFIG SET`. `Ok(None)` if it names no setting that is stored in the shards.
    /// Otherwise its other settings are applied to this server first.
    fn set_settings(&self, args: &[Bytes]) -> Result<Option<Dispatched>, Reply> {
        let mut changes = info::changes(&self.port, args, &[]);
        let (classes, limit) = (
            setting::take(&mut changes)?,
            eviction::Change::take(&mut changes)?,
        );
        let limit = Some(limit).filter(|limit| *limit != Default::default());
        if classes.is_none() && limit.is_none() {
            return Ok(None);
        } else if let error @ Reply::Error(_) = self
            .port
            .instruments
            .answer(Instrument::ConfigSet, &changes)
        {
            return Err(error);
        }
        let (context, database) = (self.context(), self.database);
        let set = async move {
            if let Some(limit) = limit {
                limit.make(&context, database).await?;
            }
            match classes {
                Some(classes) => setting::set(&context, classes).await,
                None => Ok(Reply::ok()),
            }
        };
        Ok(Some(self.later(Phase::Alone, async {
            set.await.unwrap_or_else(|error| error)
        })))
    }

    /// Executes `RESET`, which makes the connection like a new one.
    pub(super) fn reset(&mut self) -> Reply {
        self.transaction = None;
        self.watched.clear();
        self.set_login(None);
        self.read_only = false;
        self.select(0);
        self.stop_monitoring();
        self.subscriber = None;
        self.stop_tracking();
        lock(&self.client.info).filters = [0; 3];
        (self.mute, self.skip) = (false, 0);
        self.set_protocol(Protocol::V2);
        lock(&self.client.info).name = Bytes::new();
        Reply::Simple("RESET".into())
    }

    fn select(&mut self, database: u8) -> Reply {
        (self.database, lock(&self.client.info).database) = (database, database);
        Reply::ok()
    }

    fn monitor(&mut self) -> Reply {
        let instruments = &self.port.instruments;
        match instruments.monitors.add(self.client.id, self.account()) {
            Ok(feed) => self.feed = Some(feed),
            Err(reason) => {
                instruments.measures().hit(Limit::Monitor);
                return Reply::error(reason);
            }
        }
        lock(&self.client.info).monitors = true;
        Reply::ok()
    }

    pub(super) fn stop_monitoring(&mut self) {
        if self.feed.take().is_some() {
            self.port.instruments.monitors.remove(self.client.id);
            lock(&self.client.info).monitors = false;
        }
    }

    fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        lock(&self.client.info).protocol = protocol;
    }

    /// Answers `HELLO`. If the request has logged in, `args` comes without its option `AUTH`.
    pub(super) fn hello(&mut self, args: &[Bytes]) -> Reply {
        let mut rest = args;
        let mut protocol = self.protocol;
        if let Some((version, options)) = rest.split_first() {
            protocol = match number::integer(version) {
                Some(2) => Protocol::V2,
                Some(3) => Protocol::V3,
                Some(_) => return Reply::Error("NOPROTO unsupported protocol version".into()),
                None => {
                    return Reply::error("Protocol version is not an integer or out of range");
                }
            };
            rest = options;
        }
        // The last of each option holds, and none takes effect if another is wrong.
        let (mut login, mut new_name) = (None, None);
        while let Some(option) = rest.first() {
            rest = match (&option.to_ascii_lowercase()[..], &rest[1..]) {
                (b"auth", [user, password, more @ ..]) => {
                    login = Some([user.clone(), password.clone()]);
                    more
                }
                (b"setname", [name, more @ ..]) => {
                    if let Err(error) = check_name(name) {
                        return error;
                    }
                    new_name = Some(name);
                    more
                }
                _ => {
                    let option = option.escape_ascii();
                    return Reply::error(format_args!("Syntax error in HELLO option '{option}'"));
                }
            };
        }
        if let Some(error @ Reply::Error(_)) = login.map(|login| self.auth(&login)) {
            return error;
        } else if let Some(Err(error)) = new_name.map(|name| self.set_name(name)) {
            return error;
        }
        self.set_protocol(protocol);
        let version = if protocol == Protocol::V3 { 3 } else { 2 };
        let role = match self.port.kind == Kind::Proxy || self.port.context.leads() {
            true => "master",
            false => "replica",
        };
        let pairs = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(info::REDIS_VERSION)),
            ("proto", Reply::Integer(version)),
            ("id", Reply::Integer(self.client.id as i64)),
            ("mode", Reply::bulk(self.port.mode())),
            ("role", Reply::bulk(role)),
            ("modules", kv_redis::commands::server::modules()),
        ];
        Reply::Map(
            pairs
                .into_iter()
                .map(|(name, value)| (Reply::bulk(name), value))
                .collect(),
        )
    }

    fn set_name(&mut self, name: &Bytes) -> Result<(), Reply> {
        check_name(name)?;
        lock(&self.client.info).name = Bytes::copy_from_slice(name);
        Ok(())
    }

    /// Answers a subcommand of `CLIENT`. `args` begins with the subcommand's name.
    fn client_command(&mut self, subcommand: Client, args: &[Bytes]) -> Reply {
        let rest = &args[1..];
        match subcommand {
            Client::Id => Reply::Integer(self.client.id as i64),
            Client::GetName => match lock(&self.client.info).name.clone() {
                name if name.is_empty() => Reply::Null,
                name => Reply::Bulk(name),
            },
            Client::SetName => match self.set_name(&rest[0]) {
                Ok(()) => Reply::ok(),
                Err(error) => error,
            },
            Client::SetInfo => {
                let (attribute, value) = (&rest[0], &rest[1]);
                if !is_word(value) {
                    return Reply::error(format_args!(
                        "{} cannot contain spaces, newlines or special characters.",
                        attribute.escape_ascii()
                    ));
                }
                let value = Bytes::copy_from_slice(value);
                let mut info = lock(&self.client.info);
                match &attribute.to_ascii_lowercase()[..] {
                    b"lib-name" => info.library = value,
                    b"lib-ver" => info.library_version = value,
                    _ => {
                        let attribute = attribute.escape_ascii();
                        return Reply::error(format_args!("Unrecognized option '{attribute}'"));
                    }
                }
                Reply::ok()
            }
            Client::Tracking => self
                .set_tracking(rest)
                .map_or_else(|error| error, |()| self.confirm_tracking()),
            Client::Caching => self.set_caching(&rest[0]),
            Client::GetRedir => Reply::Integer(lock(&self.client.info).redirect()),
            Client::TrackingInfo => self.describe_tracking(),
            Client::Unblock => self.port.clients.unblock(rest),
            Client::Info => Reply::Text(self.client.line(Some(args))),
            Client::List => {
                let listed = self.port.clients.list(rest, (self.client.id, args));
                listed.unwrap_or_else(|error| error)
            }
            Client::Kill => match self.port.clients.kill(rest, self.client.id, self.guard()) {
                Ok((reply, itself)) => {
                    self.closing |= itself;
                    reply
                }
                Err(error) => error,
            },
            Client::Reply => {
                match &rest[0].to_ascii_lowercase()[..] {
                    b"on" => (self.mute, self.skip) = (false, 0),
                    b"off" => self.mute = true,
                    // Neither this command nor the next one has a reply.
                    b"skip" => self.skip = 2,
                    _ => return Reply::error("syntax error"),
                }
                Reply::ok()
            }
        }
    }
}

fn check_name(name: &[u8]) -> Result<(), Reply> {
    let why = "Client names cannot contain spaces, newlines or special characters.";
    is_word(name).then_some(()).ok_or_else(|| Reply::error(why))
}

/// Whether a text may be the name of a client or of its library.
fn is_word(text: &[u8]) -> bool {
    text.len() <= MAX_NAME && text.iter().all(u8::is_ascii_graphic)
}
