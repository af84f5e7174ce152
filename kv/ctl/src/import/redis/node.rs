//! A connection to one server of the source, and its errors in words for people.

use super::super::queue::Stop;
use super::login::Login;
use crate::exit;
use bytes::Bytes;
use kv_admin::follow::{self, Link, command, elements, text};
use kv_redis::Reply;
use std::collections::BTreeMap;
use tokio::runtime::{Builder, Runtime};
use world::clock::now;

/// What to do when slots of the source move.
pub(super) const RESHARDING: &str = "keys may be missed while slots move or a master is replaced: \
                                     run the command again when that is over";

/// It blocks its thread, which must be none of another runtime.
pub(crate) struct Node<'a> {
    login: &'a Login,
    pub address: String,
    link: Link,
    runtime: Runtime,
    mode: String,
    pub version: String,
    database: i64,
    /// Its commands do not count as uses of their keys.
    pub spares_keys: bool,
}

impl<'a> Node<'a> {
    pub fn connect(login: &'a Login, address: &str) -> Result<Node<'a>, Stop> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| unavailable(error.to_string()))?;
        let user = follow::Login {
            user: login.user.clone(),
            password: login.password.clone(),
            sentinel_password: None,
        };
        let names = follow::Renamed::default();
        let link = Link::open(login, address, &user, &names, login.timeout);
        let mut node = Node {
            link: block_on(&runtime, login, link)?,
            runtime,
            login,
            address: address.into(),
            mode: String::new(),
            version: String::new(),
            database: 0,
            spares_keys: false,
        };
        if let Some(error) = &node.link.refused_login {
            return Err(node.said(error, "are the user and the password right?"));
        }
        node.select(login.database.unwrap_or(0))?;
        // Every user may send HELLO. Redis 5 and some proxies do not know it.
        match node.ask_if_allowed("HELLO 2", [])? {
            Some(hello) => {
                let mut hello = fields(&hello);
                node.mode = hello.remove("mode").unwrap_or_default();
                node.version = hello.remove("version").unwrap_or_default();
            }
            None => {
                let info = text(&node.ask("INFO server", [])?);
                let mode = info.lines().find_map(|line| line.split_once("_mode:"));
                node.mode = mode.map_or("", |(_, mode)| mode).to_owned();
            }
        }
        if node.mode == "sentinel" {
            return Err(node.refusal("it is a sentinel: expected the address of its master"));
        }
        // A cache must go on knowing its cold keys. Redis has this from 7.2 on.
        if node.major_version() >= 7 && !node.version.starts_with("7.0.") {
            node.spares_keys = node.ask_if_allowed("CLIENT NO-TOUCH ON", [])?.is_some();
        }
        Ok(node)
    }

    pub fn is_cluster(&self) -> bool {
        self.mode == "cluster"
    }

    /// 0 if it is not known.
    pub fn major_version(&self) -> u32 {
        let major = self.version.split('.').next();
        major.and_then(|major| major.parse().ok()).unwrap_or(0)
    }

    pub fn select(&mut self, number: i64) -> Result<(), Stop> {
        match std::mem::replace(&mut self.database, number) == number {
            true => Ok(()),
            false => self.ask(&format!("SELECT {number}"), []).map(drop),
        }
    }

    fn exchange(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<Reply>, Stop> {
        block_on(&self.runtime, self.login, self.link.exchange(commands))
    }

    /// Sends words that are separated by spaces, with further arguments.
    pub fn ask(
        &mut self,
        words: &str,
        args: impl IntoIterator<Item = Bytes>,
    ) -> Result<Reply, Stop> {
        match self.exchange(&[command(words, args)])?.remove(0) {
            Reply::Error(error) => Err(self.judge(&error)),
            reply => Ok(reply),
        }
    }

    /// `None` if the server does not know the command, or does not let this user send it.
    pub fn ask_if_allowed(
        &mut self,
        words: &str,
        args: impl IntoIterator<Item = Bytes>,
    ) -> Result<Option<Reply>, Stop> {
        match self.exchange(&[command(words, args)])?.remove(0) {
            Reply::Error(error) if matches!(code(&error), "ERR" | "NOPERM") => Ok(None),
            Reply::Error(error) => Err(self.judge(&error)),
            reply => Ok(Some(reply)),
        }
    }

    /// One answer for each command. The only error among them is `WRONGTYPE`.
    pub fn ask_all(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<Reply>, Stop> {
        let answers = self.exchange(commands)?;
        let error = answers.iter().find_map(|answer| match answer {
            Reply::Error(error) if code(error) != "WRONGTYPE" => Some(self.judge(error)),
            _ => None,
        });
        error.map_or(Ok(answers), Err)
    }

    /// This server is no source, for this reason.
    pub fn refusal(&self, why: &str) -> Stop {
        Stop::no(format!("the source {}: {why}", self.address))
    }

    /// What an error reply means.
    fn judge(&self, error: &str) -> Stop {
        let hint = match code(error) {
            "MOVED" | "ASK" | "TRYAGAIN" => RESHARDING,
            "NOAUTH" => "put its password into KV_REDIS_PASSWORD or --redis-password-file",
            "NOPERM" => {
                "the user needs +@read on all keys, +select for other databases, and in a cluster +cluster"
            }
            _ => "",
        };
        self.said(error, hint)
    }

    fn said(&self, error: &str, hint: &str) -> Stop {
        let said = self.link.shown(error);
        let separator = if hint.is_empty() { "" } else { "; " };
        self.refusal(&format!("{said}{separator}{hint}"))
    }
}

/// Waits for a request to the source.
fn block_on<T>(
    runtime: &Runtime,
    login: &Login,
    request: impl Future<Output = Result<T, follow::Stop>>,
) -> Result<T, Stop> {
    let begun = now();
    runtime.block_on(request).map_err(|stop| match stop {
        follow::Stop::Refused(why) => Stop::no(why),
        _ if begun.elapsed() >= login.timeout => {
            unavailable(format!("{stop}; --timeout gives it more time"))
        }
        _ => unavailable(stop.to_string()),
    })
}

fn code(error: &str) -> &str {
    error.split(' ').next().unwrap_or(error)
}

fn unavailable(why: String) -> Stop {
    let code = exit::UNAVAILABLE;
    Stop {
        code,
        ..Stop::no(why)
    }
}

/// A reply that has names and values in turn.
pub(crate) fn fields(reply: &Reply) -> BTreeMap<String, String> {
    let (pairs, _) = elements(reply).as_chunks();
    pairs
        .iter()
        .map(|[field, value]| (text(field), text(value)))
        .collect()
}
