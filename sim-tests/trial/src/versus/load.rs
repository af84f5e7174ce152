//! Clients that send a pipeline, wait for its replies, and send the next.

use redis_protocol::resp2::decode::decode_range;
use redis_protocol::resp2::types::RangeFrame;
use std::io::Write;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use world::clock::{Duration, Instant, now};
use world::random::random_u64;
use world::rng::Rng;

const KEYS: u64 = 100_000;

/// 256 bytes.
pub const VALUE: &str = match str::from_utf8(&[b'x'; 256]) {
    Ok(text) => text,
    Err(_) => unreachable!(),
};

/// What the clients do.
#[derive(Clone, Copy)]
pub struct Load {
    pub name: &'static str,
    /// The commands of one operation. `#` is the number of its key.
    commands: &'static [&'static [&'static str]],
    pub connections: usize,
    /// Operations in a pipeline.
    pub depth: usize,
}

struct Client {
    socket: TcpStream,
    /// The commands that are not sent yet, and their number.
    requests: Vec<u8>,
    count: usize,
    replies: Vec<u8>,
}

impl Client {
    async fn connect(port: u16) -> Result<Client, String> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await;
        let socket = socket.and_then(|socket| socket.set_nodelay(true).map(|()| socket));
        Ok(Client {
            socket: socket.map_err(|error| format!("port {port}: {error}"))?,
            requests: Vec::new(),
            count: 0,
            replies: Vec::with_capacity(64 << 10),
        })
    }

    fn add(&mut self, words: &[&str], key: u64) {
        let out = &mut self.requests;
        // A vector takes all that is written.
        let _ = write!(out, "*{}\r\n", words.len());
        for word in words {
            let _ = match word.split_once('#') {
                Some((head, tail)) => {
                    write!(out, "${}\r\n{head}{key:012}{tail}\r\n", word.len() + 11)
                }
                None => write!(out, "${}\r\n{word}\r\n", word.len()),
            };
        }
        self.count += 1;
    }

    /// Sends the commands, and waits for their replies. None may be an error.
    async fn exchange(&mut self) -> Result<(), String> {
        let sent = self.socket.write_all(&self.requests).await;
        sent.map_err(|error| error.to_string())?;
        let mut at = 0;
        while self.count > 0 {
            let rest = &self.replies[at..];
            let frame = Some(rest)
                .filter(|rest| !rest.is_empty())
                .map_or(Ok(None), decode_range);
            match frame.map_err(|error| error.to_string())? {
                Some((RangeFrame::Error((from, to)), _)) => {
                    return Err(rest[from..to].escape_ascii().to_string());
                }
                Some((_, bytes)) => (at, self.count) = (at + bytes, self.count - 1),
                None => match self.socket.read_buf(&mut self.replies).await {
                    Ok(1..) => {}
                    other => return Err(format!("the server has ended the connection: {other:?}")),
                },
            }
        }
        self.requests.clear();
        self.replies.clear();
        Ok(())
    }
}

impl Load {
    pub const fn new(
        name: &'static str,
        commands: &'static [&'static [&'static str]],
        connections: usize,
        depth: usize,
    ) -> Load {
        Load {
            name,
            commands,
            connections,
            depth,
        }
    }

    /// The operations that were done, and their time. `waits`: each pipeline ends with `WAITAOF`.
    pub async fn run(
        self,
        port: u16,
        waits: bool,
        time: Duration,
    ) -> Result<(f64, Duration), String> {
        let mut clients = Vec::new();
        for _ in 0..self.connections {
            clients.push(Client::connect(port).await?);
        }
        let began = now();
        let all = clients
            .into_iter()
            .map(|client| self.repeat(client, waits, began + time));
        let count = JoinSet::from_iter(all)
            .join_all()
            .await
            .into_iter()
            .sum::<Result<usize, _>>()?;
        Ok((count as f64, began.elapsed()))
    }

    async fn repeat(self, mut client: Client, waits: bool, end: Instant) -> Result<usize, String> {
        let (mut rng, mut count) = (Rng::new(random_u64()), 0);
        while now() < end {
            for key in (0..self.depth).map(|_| rng.below(KEYS)) {
                self.commands
                    .iter()
                    .for_each(|words| client.add(words, key));
            }
            if waits {
                client.add(&["WAITAOF", "1", "1", "0"], 0);
            }
            client.exchange().await?;
            count += self.depth;
        }
        Ok(count)
    }
}

/// Sets all keys that `GET` reads.
pub async fn fill(port: u16) -> Result<(), String> {
    let mut client = Client::connect(port).await?;
    for key in 0..KEYS {
        client.add(&["SET", "key-#", VALUE], key);
        if client.count == 200 {
            client.exchange().await?;
        }
    }
    client.exchange().await
}
