//! A connection to one server of the source. It speaks RESP2, and lends its bytes to a replica.

use super::notice::Stop;
pub(super) use super::words::{command, elements, text};
use crate::foreign::resp::{Next, Reader};
use crate::table::shown_bytes;
use bytes::{Bytes, BytesMut};
use kv_redis::{Protocol, Reply};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use world::Boxed;
use world::clock::timeout;

/// Bytes that one read asks for.
const READ: usize = 256 << 10;
/// Most bytes of a line.
const MAX_LINE: usize = 64 << 10;
/// What may help if a server is silent, or closes the connection, before its first reply.
const TLS_HINT: &str =
    "; a port with TLS needs rediss://, and may need --redis-ca and --redis-cert";

/// A connected socket.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens sockets.
pub trait Dial: Send + Sync {
    /// Connects to `HOST:PORT`, or to the path of a socket.
    fn dial<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Box<dyn Stream>>>;

    /// The password as it is now, if it may have changed since the [`Login`] was made.
    fn password(&self) -> Option<String> {
        None
    }

    /// The password of the Sentinels as it is now, if that may have changed.
    fn sentinel_password(&self) -> Option<String> {
        None
    }
}

/// Who logs in at the source. No error repeats a password.
#[derive(Clone, Default)]
pub struct Login {
    /// `None` is `default`.
    pub user: Option<String>,
    /// That user's.
    pub password: Option<String>,
    /// For the user `default` of servers that refuse the other.
    pub sentinel_password: Option<String>,
}

/// The commands that the source knows by other names: each usual name, with that one.
#[derive(Clone, Default)]
pub struct Renamed(pub Vec<(Bytes, Bytes)>);

impl Renamed {
    fn at_source<'a>(&'a self, name: &'a Bytes) -> &'a Bytes {
        let found = self
            .0
            .iter()
            .find(|(usual, _)| usual.eq_ignore_ascii_case(name));
        found.map_or(name, |(_, own)| own)
    }

    /// Gives a command of the source its usual name.
    pub(super) fn restore(&self, name: &mut Bytes) {
        if let Some((usual, _)) = self
            .0
            .iter()
            .find(|(_, own)| own.eq_ignore_ascii_case(name))
        {
            *name = usual.clone();
        }
    }
}

/// The fields in a reply to `INFO`.
pub(super) struct Info(pub BTreeMap<String, String>);

impl Info {
    pub fn of(reply: &Reply) -> Info {
        let text = text(reply);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Info(
            fields
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub fn number(&self, name: &str) -> u64 {
        self.get(name).parse().unwrap_or(0)
    }
}

/// A connection to a Redis.
pub struct Link {
    pub(super) address: String,
    stream: Box<dyn Stream>,
    renamed: Renamed,
    /// What was read, and not taken yet.
    pub(super) buffer: BytesMut,
    /// The longest silence while an answer is awaited.
    pub(super) patience: Duration,
    /// The passwords that it has sent, which no error may repeat.
    passwords: Vec<String>,
    has_replied: bool,
    /// The error with which the server has refused the last `AUTH`.
    pub refused_login: Option<String>,
}

impl Link {
    /// Connects, and logs in. A refused login is no error yet, because a server that needs no
    /// password refuses any. `patience`: the longest silence while an answer is awaited.
    pub async fn open(
        dial: &dyn Dial,
        address: &str,
        login: &Login,
        renamed: &Renamed,
        patience: Duration,
    ) -> Result<Link, Stop> {
        let stream = timeout(patience, dial.dial(address)).await;
        let stream = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream =
            stream.map_err(|error| Stop::Unavailable(format!("the source {address}: {error}")))?;
        let mut link = Link {
            address: address.into(),
            stream,
            renamed: renamed.clone(),
            buffer: BytesMut::new(),
            patience,
            passwords: Vec::new(),
            has_replied: false,
            refused_login: None,
        };
        let password = dial.password().or_else(|| login.password.clone());
        let of_sentinels = (dial.sentinel_password()).or_else(|| login.sentinel_password.clone());
        for (user, password) in [(&login.user, &password), (&None, &of_sentinels)] {
            let Some(password) = password else { continue };
            link.passwords.push(password.clone());
            link.refused_login = link.log_in(user.as_ref(), password).await?;
            // Redis 5 has no users.
            let lacks_users = |error: &String| error.contains("wrong number of arguments");
            if user.is_some() && link.refused_login.as_ref().is_some_and(lacks_users) {
                link.refused_login = link.log_in(None, password).await?;
            }
            if link.refused_login.is_none() {
                break;
            }
        }
        Ok(link)
    }

    /// Returns the server's error, if it refuses.
    async fn log_in(
        &mut self,
        user: Option<&String>,
        password: &String,
    ) -> Result<Option<String>, Stop> {
        let words = user
            .into_iter()
            .chain([password])
            .map(|word| word.clone().into());
        Ok(
            match self.exchange(&[command("AUTH", words)]).await?.remove(0) {
                Reply::Error(error) => Some(error),
                _ => None,
            },
        )
    }

    /// Whether the server knows passwords, and has taken none of the login.
    pub(super) fn has_wrong_password(&self) -> bool {
        (self.refused_login.as_ref()).is_some_and(|error| error.starts_with("WRONGPASS"))
    }

    /// An error reply as text for people. A server that does not know `AUTH` repeats the password.
    pub fn shown(&self, error: &str) -> String {
        let said = error
            .split(", with args")
            .next()
            .unwrap_or(error)
            .to_owned();
        let passwords = self.passwords.iter().filter(|it| !it.is_empty());
        shown_bytes(
            passwords
                .fold(said, |said, it| said.replace(it, "…"))
                .as_bytes(),
        )
    }

    /// The connection has ended, or is silent.
    fn broken(&self, why: impl std::fmt::Display) -> Stop {
        let hint = if self.has_replied { "" } else { TLS_HINT };
        self.trouble(format_args!("{why}{hint}"))
    }

    pub(super) fn trouble(&self, why: impl std::fmt::Display) -> Stop {
        Stop::Unavailable(format!("the source {}: {why}", self.address))
    }

    pub(super) fn refusal(&self, why: impl std::fmt::Display) -> Stop {
        Stop::Refused(self.trouble(why).to_string())
    }

    /// What an error reply means.
    pub(super) fn judge(&self, error: &str) -> Stop {
        let said = self.shown(error);
        match error.split(' ').next() {
            Some("NOAUTH") => self.refusal("the user or the password is missing, or wrong"),
            Some("ERR") if error.contains("max number of clients") => self.trouble(said),
            Some("ERR" | "NOPERM" | "DENIED") => self.refusal(said),
            _ => self.trouble(said),
        }
    }

    pub(super) async fn send(&mut self, commands: &[Vec<Bytes>]) -> Result<(), Stop> {
        let mut bytes = BytesMut::new();
        for (name, args) in commands.iter().filter_map(|words| words.split_first()) {
            let words = [self.renamed.at_source(name)].into_iter().chain(args);
            Reply::Array(words.cloned().map(Reply::Bulk).collect()).write(Protocol::V2, &mut bytes);
        }
        let sent = timeout(self.patience, async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        });
        let sent = sent
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        sent.map_err(|error| self.broken(error))
    }

    /// Adds to the buffer what arrives within some time. Returns whether anything has.
    pub(super) async fn fill_within(&mut self, time: Duration) -> Result<bool, Stop> {
        if self.buffer.capacity() - self.buffer.len() < READ / 16 {
            self.buffer.reserve(READ);
        }
        match timeout(time, self.stream.read_buf(&mut self.buffer)).await {
            Err(_) => Ok(false),
            Ok(Ok(1..)) => Ok(true),
            Ok(Ok(0)) => Err(self.broken("it has closed the connection")),
            Ok(Err(error)) => Err(self.broken(error)),
        }
    }

    pub(super) async fn fill(&mut self) -> Result<(), Stop> {
        match self.fill_within(self.patience).await? {
            true => Ok(()),
            false => Err(self.broken(format_args!("it is silent for {:?}", self.patience))),
        }
    }

    /// The next line that is not empty. A master sends empty ones while it prepares a copy.
    pub(super) async fn line(&mut self) -> Result<String, Stop> {
        loop {
            match self.buffer.iter().position(|byte| *byte == b'\n') {
                Some(end) => {
                    let line = self.buffer.split_to(end + 1);
                    if let line @ [_, ..] = line.trim_ascii_end() {
                        return Ok(String::from_utf8_lossy(line).into());
                    }
                }
                None if self.buffer.len() > MAX_LINE => return Err(self.garbled()),
                None => self.fill().await?,
            }
        }
    }

    pub(super) fn garbled(&self) -> Stop {
        self.refusal("it does not answer as a Redis does")
    }

    async fn reply(&mut self) -> Result<Reply, Stop> {
        let (mut reader, mut next) = (Reader::of_reply(), Next::Line);
        loop {
            let read = match next {
                Next::Done(reply) => {
                    self.has_replied = true;
                    return Ok(reply);
                }
                Next::Line => reader.line(self.line().await?.as_bytes(), b"\r\n"),
                Next::String(length) => {
                    while self.buffer.len() < length {
                        self.fill().await?;
                    }
                    reader.string(self.buffer.split_to(length).freeze())
                }
            };
            next = read.map_err(|_| self.garbled())?;
        }
    }

    /// One reply for each command, errors among them.
    pub async fn exchange(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<Reply>, Stop> {
        self.send(commands).await?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(self.reply().await?);
        }
        Ok(replies)
    }

    /// The same if none is an error, other than `WRONGTYPE`.
    pub(super) async fn ask_all(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<Reply>, Stop> {
        let replies = self.exchange(commands).await?;
        let inner = replies.iter().flat_map(elements);
        let error = replies.iter().chain(inner).find_map(|reply| match reply {
            Reply::Error(error) if !error.starts_with("WRONGTYPE") => Some(self.judge(error)),
            _ => None,
        });
        error.map_or(Ok(replies), Err)
    }
}
