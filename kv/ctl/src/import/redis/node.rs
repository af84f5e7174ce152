//! A connection to one server of the source, and its errors in words for people.

use super::super::queue::Stop;
use super::login::Login;
use crate::data::shown_bytes;
use crate::exit;
use redis::{
    Cmd, ConnectionAddr, ConnectionLike, ErrorKind, FromRedisValue, Pipeline, RedisError, Value,
    cmd,
};
use std::collections::BTreeMap;

/// What to do when slots of the source move.
pub(super) const RESHARDING: &str = "keys may be missed while slots move or a master is replaced: \
                                     run the command again when that is over";

pub(crate) struct Node<'a> {
    login: &'a Login,
    pub address: ConnectionAddr,
    connection: Box<dyn ConnectionLike>,
    mode: String,
    pub version: String,
    database: i64,
    /// Its commands do not count as uses of their keys.
    pub spares_keys: bool,
}

impl<'a> Node<'a> {
    pub fn connect(login: &'a Login, address: ConnectionAddr) -> Result<Node<'a>, Stop> {
        let connection = login.connect(address.clone());
        let mut node = Node {
            connection: connection.map_err(|error| stop(login, &address, &error))?,
            login,
            address,
            mode: String::new(),
            version: String::new(),
            database: login.database(),
            spares_keys: false,
        };
        // Every user may send HELLO. Redis 5 and some proxies do not know it.
        match node.ask_if_allowed::<BTreeMap<String, Value>>(cmd("HELLO").arg(2))? {
            Some(hello) => {
                let text = |name| String::from_redis_value_ref(hello.get(name)?).ok();
                node.mode = text("mode").unwrap_or_default();
                node.version = text("version").unwrap_or_default();
            }
            None => {
                let info: String = node.ask(cmd("INFO").arg("server"))?;
                let mode = info.lines().find_map(|line| line.split_once("_mode:"));
                node.mode = mode.map_or("", |(_, mode)| mode).to_owned();
            }
        }
        if node.mode == "sentinel" {
            return Err(node.refusal("it is a sentinel: expected the address of its master"));
        }
        // A cache must go on knowing its cold keys. Redis has this from 7.2 on.
        if node.major_version() >= 7 && !node.version.starts_with("7.0.") {
            let reply = node.ask_if_allowed::<Value>(cmd("CLIENT").arg("NO-TOUCH").arg("ON"))?;
            node.spares_keys = reply.is_some();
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
            false => self.ask(cmd("SELECT").arg(number)),
        }
    }

    pub fn ask<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Stop> {
        let answer = command.query(&mut *self.connection);
        answer.map_err(|error| stop(self.login, &self.address, &error))
    }

    /// `None` if the server does not know the command, or does not let this user send it.
    pub fn ask_if_allowed<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<Option<T>, Stop> {
        match command.query(&mut *self.connection) {
            Ok(answer) => Ok(Some(answer)),
            Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) => Ok(None),
            Err(error) => Err(stop(self.login, &self.address, &error)),
        }
    }

    /// One answer for each command. The only error among them is `WRONGTYPE`.
    pub fn ask_all(&mut self, commands: &mut Pipeline) -> Result<Vec<Value>, Stop> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let fail = |error: RedisError| stop(self.login, &self.address, &error);
        let answers = commands.ignore_errors().query(&mut *self.connection);
        let answers: Vec<Value> = answers.map_err(fail)?;
        for answer in &answers {
            if let Value::ServerError(error) = answer
                && error.code() != "WRONGTYPE"
            {
                return Err(fail(error.clone().into()));
            }
        }
        Ok(answers)
    }

    /// This server is no source, for this reason.
    pub fn refusal(&self, why: &str) -> Stop {
        Stop::no(format!("the source {}: {why}", self.address))
    }
}

fn stop(login: &Login, address: &ConnectionAddr, error: &RedisError) -> Stop {
    let hint = match error.code() {
        Some("MOVED" | "ASK" | "TRYAGAIN") => RESHARDING,
        Some("NOAUTH") => "put its password into KV_REDIS_PASSWORD or --redis-password-file",
        Some("NOPERM") => {
            "the user needs +@read on all keys, +select for other databases, and in a cluster +cluster"
        }
        _ if error.kind() == ErrorKind::AuthenticationFailed => {
            "are the user and the password right?"
        }
        _ if error.is_timeout() => "--timeout gives it more time; a port with TLS needs rediss://",
        _ if error.is_connection_dropped() && !error.is_connection_refusal() => {
            "a port with TLS needs rediss://, and may need --redis-ca and --redis-cert"
        }
        _ => "",
    };
    let said = match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        _ => error.to_string(),
    };
    let said = shown_bytes(login.hide_password(&said).as_bytes());
    let separator = if hint.is_empty() { "" } else { "; " };
    Stop {
        line: None,
        why: format!("the source {address}: {said}{separator}{hint}"),
        code: if error.is_io_error() {
            exit::UNAVAILABLE
        } else {
            exit::NO
        },
    }
}
