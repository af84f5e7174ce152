//! A connection to one server of the source. It speaks RESP2, and lends its bytes to a replica.

use super::notice::Stop;
pub(super) use super::words::{command, elements, text};
use crate::table::shown_bytes;
use bytes::{Buf, Bytes, BytesMut};
use kv_redis::{Protocol, Reply, number};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use world::Boxed;
use world::clock::timeout;

/// Bytes that one read asks for.
const READ: usize = 256 << 10;
/// Most bytes of a line, and the deepest array.
const LIMITS: (usize, usize) = (64 << 10, 8);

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
    /// The server knows passwords, and has taken none of the login.
    pub(super) is_unknown: bool,
}

impl Link {
    /// One that has not logged in. `patience`: the longest silence while an answer is awaited.
    pub fn new(address: &str, stream: Box<dyn Stream>, patience: Duration) -> Link {
        Link {
            address: address.into(),
            stream,
            renamed: Renamed::default(),
            buffer: BytesMut::new(),
            patience,
            is_unknown: false,
        }
    }

    pub(super) async fn open(
        dial: &dyn Dial,
        address: &str,
        (login, renamed): (&Login, &Renamed),
        patience: Duration,
    ) -> Result<Link, Stop> {
        let stream = timeout(patience, dial.dial(address)).await;
        let stream = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream =
            stream.map_err(|error| Stop::Unavailable(format!("the source {address}: {error}")))?;
        let mut link = Link::new(address, stream, patience);
        link.renamed = renamed.clone();
        let password = dial.password().or_else(|| login.password.clone());
        // A server that needs no password refuses any, and works all the same.
        for (user, password) in [(&login.user, &password), (&None, &login.sentinel_password)] {
            let Some(password) = password else { continue };
            let words = user
                .iter()
                .chain([password])
                .map(|word| word.clone().into());
            let reply = link.exchange(&[command("AUTH", words)]).await?.remove(0);
            link.is_unknown =
                matches!(&reply, Reply::Error(error) if error.starts_with("WRONGPASS"));
            if reply == Reply::ok() {
                break;
            }
        }
        Ok(link)
    }

    pub(super) fn trouble(&self, why: impl std::fmt::Display) -> Stop {
        Stop::Unavailable(format!("the source {}: {why}", self.address))
    }

    pub(super) fn refusal(&self, why: impl std::fmt::Display) -> Stop {
        Stop::Refused(self.trouble(why).to_string())
    }

    /// What an error reply means.
    pub(super) fn judge(&self, error: &str) -> Stop {
        let said = shown_bytes(
            error
                .split(", with args")
                .next()
                .unwrap_or(error)
                .as_bytes(),
        );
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
        sent.map_err(|error| self.trouble(error))
    }

    /// Adds to the buffer what arrives within some time. Returns whether anything has.
    pub(super) async fn fill_within(&mut self, time: Duration) -> Result<bool, Stop> {
        if self.buffer.capacity() - self.buffer.len() < READ / 16 {
            self.buffer.reserve(READ);
        }
        match timeout(time, self.stream.read_buf(&mut self.buffer)).await {
            Err(_) => Ok(false),
            Ok(Ok(1..)) => Ok(true),
            Ok(Ok(0)) => Err(self.trouble("it has closed the connection")),
            Ok(Err(error)) => Err(self.trouble(error)),
        }
    }

    pub(super) async fn fill(&mut self) -> Result<(), Stop> {
        match self.fill_within(self.patience).await? {
            true => Ok(()),
            false => Err(self.trouble(format_args!("it is silent for {:?}", self.patience))),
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
                None if self.buffer.len() > LIMITS.0 => return Err(self.garbled()),
                None => self.fill().await?,
            }
        }
    }

    pub(super) fn garbled(&self) -> Stop {
        self.refusal("it does not answer as a Redis does")
    }

    async fn reply(&mut self) -> Result<Reply, Stop> {
        // The arrays that are begun, each with its length.
        let mut open = Vec::<(Vec<Reply>, usize)>::new();
        loop {
            let line = self.line().await?;
            let (kind, rest) = line.split_at_checked(1).ok_or_else(|| self.garbled())?;
            let mut reply = match (kind, number::integer(rest.as_bytes())) {
                ("+", _) => Reply::Simple(rest.into()),
                ("-", _) => Reply::Error(rest.into()),
                (":", Some(number)) => Reply::Integer(number),
                ("$" | "*", Some(-1)) => Reply::Null,
                ("$", Some(len @ 0..)) => {
                    while self.buffer.len() < len as usize + 2 {
                        self.fill().await?;
                    }
                    let bytes = self.buffer.split_to(len as usize).freeze();
                    self.buffer.advance(2);
                    Reply::Bulk(bytes)
                }
                ("*", Some(0)) => Reply::Array(Vec::new()),
                ("*", Some(len @ 1..)) if open.len() < LIMITS.1 => {
                    open.push((Vec::new(), len as usize));
                    continue;
                }
                _ => return Err(self.garbled()),
            };
            loop {
                let Some((mut all, len)) = open.pop() else {
                    return Ok(reply);
                };
                all.push(reply);
                if all.len() < len {
                    open.push((all, len));
                    break;
                }
                reply = Reply::Array(all);
            }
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
