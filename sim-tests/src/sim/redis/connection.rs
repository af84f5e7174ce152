//! A connection that speaks RESP2, or after `HELLO 3` RESP3.

use crate::sim::activity::Commands;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv_redis::Reply;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use world::net::socket::{Socket, prepare};

/// Bytes that the socket's buffers hold during [`Connection::long_pipeline`].
const SMALL_BUFFERS: usize = 64 << 10;
/// Commands of that pipeline. Together they exceed those buffers in both directions, and the
/// replies that a server keeps for a connection.
const LONG_PIPELINE_COMMANDS: usize = 64;
/// Bytes of each command of that pipeline.
const LONG_PIPELINE_BYTES: usize = 10_000;

/// Why a command has no reply that says what it did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It was certainly not carried out.
    Refused(String),
    /// It may have been carried out.
    Unknown(String),
}

/// The answer to a command.
pub type Answered = Result<Reply, Failure>;

impl Failure {
    /// The server that a redirection names.
    pub fn moved_to(&self) -> Option<&str> {
        match self {
            Failure::Refused(why) => why.strip_prefix("MOVED ")?.split(' ').nth(1),
            Failure::Unknown(_) => None,
        }
    }
}

/// A command in the form in which clients send it.
pub fn command(words: &[&[u8]]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        bytes.put_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.put_slice(word);
        bytes.put_slice(b"\r\n");
    }
    bytes.freeze()
}

/// An open connection.
pub struct Connection {
    address: String,
    stream: Socket,
    buffer: BytesMut,
    open: bool,
    unanswered: Commands,
    /// What has come between the replies, in RESP3.
    pub pushes: Vec<Reply>,
}

impl Connection {
    /// Connects to a port.
    pub async fn open(address: &str) -> io::Result<Connection> {
        Ok(Connection {
            address: address.to_owned(),
            stream: prepare(TcpStream::connect(address).await?)?,
            buffer: BytesMut::new(),
            open: true,
            unanswered: Commands::default(),
            pushes: Vec::new(),
        })
    }

    /// The server's address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// False after it was lost, or after a reply did not come in time.
    pub fn is_open(&self) -> bool {
        self.open
    }

    /// Sends commands in one piece.
    pub async fn send(&mut self, commands: &[Bytes]) -> io::Result<()> {
        self.unanswered.sent(&self.address, commands);
        self.stream.write_all(&commands.concat()).await?;
        self.stream.flush().await
    }

    /// Sends all commands, and then waits for a reply to each. After the first that does not come
    /// within `limit` the outcome of all others is unknown too.
    pub async fn exchange(&mut self, commands: &[Bytes], limit: Duration) -> Vec<Answered> {
        let mut lost = match timeout(limit, self.send(commands)).await {
            Ok(sent) => sent.err().map(|error| error.to_string()),
            Err(_) => Some(format!("the server did not read it within {limit:?}")),
        };
        let mut answers = Vec::with_capacity(commands.len());
        for _ in commands {
            if lost.is_none() {
                match timeout(limit, self.reply()).await {
                    Ok(Ok(reply)) => {
                        answers.push(judge(reply));
                        continue;
                    }
                    Ok(Err(error)) => lost = Some(error.to_string()),
                    Err(_) => lost = Some(format!("no reply within {limit:?}")),
                }
            }
            self.open = false;
            answers.push(Err(Failure::Unknown(lost.clone().unwrap_or_default())));
        }
        answers
    }

    /// Sends a pipeline that exceeds the socket's buffers before it reads a reply. It changes no
    /// key. The error says why it was not answered.
    ///
    /// # Panics
    /// When a reply is not that to its command.
    pub async fn long_pipeline(&mut self, limit: Duration) -> Result<(), Failure> {
        // The buffers have no limit until the server has accepted the connection.
        self.exchange(&[command(&[b"ECHO", b"accepted"])], limit)
            .await
            .remove(0)?;
        self.stream.limit_buffers(SMALL_BUFFERS);
        let text = |n| Bytes::from(vec![n as u8; LONG_PIPELINE_BYTES]);
        let commands: Vec<Bytes> = (0..LONG_PIPELINE_COMMANDS)
            .map(|n| command(&[b"ECHO", &text(n)]))
            .collect();
        for (n, answer) in self
            .exchange(&commands, limit)
            .await
            .into_iter()
            .enumerate()
        {
            let right = answer? == Reply::Bulk(text(n));
            assert!(
                right,
                "I8: reply {n} of a long pipeline is that to another command"
            );
        }
        Ok(())
    }

    /// Closes the client's own direction. Replies can still be read.
    pub async fn shut_down(&mut self) {
        self.open &= self.stream.shutdown().await.is_ok();
    }

    /// The next reply.
    pub async fn reply(&mut self) -> io::Result<Reply> {
        loop {
            if let Some((reply, len)) = parse(&self.buffer) {
                let is_push = self.buffer[0] == b'>';
                self.buffer.advance(len);
                self.unanswered.answered(&reply, is_push);
                match is_push {
                    true => self.pushes.push(reply),
                    false => return Ok(reply),
                }
            } else if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// What a reply says of the command, by the first word of an error.
pub fn judge(reply: Reply) -> Answered {
    let Reply::Error(text) = &reply else {
        return Ok(reply);
    };
    match text.split(' ').next() {
        Some("MOVED" | "TRYAGAIN" | "CLUSTERDOWN" | "UNAVAILABLE" | "MISCONF") => {
            Err(Failure::Refused(text.clone()))
        }
        Some("UNKNOWN") => Err(Failure::Unknown(text.clone())),
        _ if text.starts_with("ERR not executed") => Err(Failure::Refused(text.clone())),
        _ if text.contains("its reply is lost") => Err(Failure::Unknown(text.clone())),
        _ => Ok(reply),
    }
}

/// A reply at the beginning of the input, and its length; `None` when it is not complete.
///
/// # Panics
/// When the input is not RESP.
pub fn parse(input: &[u8]) -> Option<(Reply, usize)> {
    let end = input.windows(2).position(|two| two == b"\r\n")?;
    let line = std::str::from_utf8(&input[1..end]).expect("a line of text");
    let number = || line.parse::<i64>().expect("a number");
    let behind = end + 2;
    let reply = match input[0] {
        b'+' => Reply::Simple(line.to_owned()),
        b'-' => Reply::Error(line.to_owned()),
        b':' => Reply::Integer(number()),
        b'$' if number() < 0 => Reply::Null,
        b'*' if number() < 0 => Reply::NullArray,
        b'_' => Reply::Null,
        b',' => Reply::Double(line.to_owned()),
        b'#' => Reply::Boolean(line == "t"),
        b'$' | b'=' => {
            let len = number() as usize;
            let bytes = input.get(behind..behind + len + 2)?;
            let value = Bytes::copy_from_slice(&bytes[..len]);
            return Some((Reply::Bulk(value), behind + len + 2));
        }
        mark @ (b'*' | b'>' | b'~' | b'%') => {
            let (mut replies, mut at) = (Vec::new(), behind);
            for _ in 0..number() << u8::from(mark == b'%') {
                let (reply, len) = parse(&input[at..])?;
                replies.push(reply);
                at += len;
            }
            let pair = |two: &[Reply]| (two[0].clone(), two[1].clone());
            let reply = match mark {
                b'~' => Reply::Set(replies),
                b'%' => Reply::Map(replies.chunks(2).map(pair).collect()),
                _ => Reply::Array(replies),
            };
            return Some((reply, at));
        }
        other => panic!("I20: a reply begins with byte {other}"),
    };
    Some((reply, behind))
}
