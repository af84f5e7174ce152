//! Redis clients that send a pipeline, wait for its replies, and send the next. They share the
//! cores with the servers, so they allocate nothing for an operation.

use super::loads::{Data, Load, SUBSCRIBERS};
use super::replies::Replies;
use super::template::Template;
use super::turn::{self, Errors, GRACE, Turn, Worker};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use world::clock::{Duration, timeout};

const WAITAOF: &[u8] = b"*4\r\n$7\r\nWAITAOF\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n0\r\n";
/// The operations in a pipeline that fills a system.
const FILL_DEPTH: usize = 200;

/// The ports of 127.0.0.1 to which the clients send their commands.
#[derive(Clone, Default)]
pub struct Target {
    ports: Vec<u16>,
    /// The ranges of slots in their order: the last slot of each, and its place in `ports`.
    ranges: Vec<(u32, usize)>,
    /// Whether each pipeline ends with `WAITAOF 1 1`.
    awaits: bool,
}

impl Target {
    /// One port that has all keys.
    pub fn port(port: u16) -> Target {
        Target {
            ports: vec![port],
            ..Target::default()
        }
    }

    /// A Redis that is made to wait for the disk of a replica.
    pub fn awaiting(port: u16) -> Target {
        Target {
            awaits: true,
            ..Target::port(port)
        }
    }

    /// The masters of a cluster. `ranges` has the last slot of each range, with its port.
    pub fn cluster(mut ranges: Vec<(u32, u16)>) -> Target {
        ranges.sort_unstable();
        let mut target = Target::default();
        for (last, port) in ranges {
            if !target.ports.contains(&port) {
                target.ports.push(port);
            }
            let place = target.ports.iter().take_while(|known| **known != port);
            target.ranges.push((last, place.count()));
        }
        target
    }

    /// The place in `ports` of a slot's master. The slot is computed only if it matters.
    fn route(&self, slot: impl FnOnce() -> u32) -> usize {
        if self.ports.len() == 1 {
            return 0;
        }
        let slot = slot();
        let range = self.ranges.iter().find(|(last, _)| slot <= *last);
        range.map_or(0, |(_, place)| *place)
    }
}

struct Connection {
    socket: TcpStream,
    output: Vec<u8>,
    input: Vec<u8>,
    replies: Replies,
}

impl Connection {
    async fn open(port: u16) -> Result<Connection, String> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await;
        let socket = socket.and_then(|socket| socket.set_nodelay(true).map(|()| socket));
        Ok(Connection {
            socket: socket.map_err(|error| format!("port {port}: {error}"))?,
            output: Vec::new(),
            input: Vec::with_capacity(64 << 10),
            replies: Replies::default(),
        })
    }

    fn add(&mut self, requests: &[u8], count: usize) {
        self.output.extend_from_slice(requests);
        self.replies.expect(count);
    }

    async fn send(&mut self) -> Result<(), String> {
        let sent = self.socket.write_all(&self.output).await;
        self.output.clear();
        sent.map_err(|error| error.to_string())
    }

    async fn read(&mut self) -> Result<(), String> {
        match self.socket.read_buf(&mut self.input).await {
            Ok(0) => Err("the server has closed a connection".into()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn receive(&mut self, errors: &mut Errors) -> Result<(), String> {
        while !self.replies.are_complete() {
            self.read().await?;
            let used = self.replies.scan(&self.input, errors);
            self.input.drain(..used);
        }
        Ok(())
    }

    /// Drops all that arrives, until the connection fails. Returns why it has failed.
    async fn discard(mut self) -> String {
        loop {
            self.input.clear();
            if let Err(why) = self.read().await {
                return why;
            }
        }
    }
}

struct Client {
    template: Template,
    depth: usize,
    target: Target,
    /// Each lane of the template has a connection to each port of the target.
    connections: Vec<Connection>,
}

impl Client {
    async fn connect(template: Template, depth: usize, target: Target) -> Result<Client, String> {
        let lanes = template.parts.last().map_or(1, |part| part.lane + 1);
        let mut connections = Vec::new();
        for port in target.ports.repeat(lanes) {
            connections.push(Connection::open(port).await?);
        }
        Ok(Client {
            template,
            depth,
            target,
            connections,
        })
    }

    /// Runs an operation for [one period](Template::period). None of its commands may fail.
    async fn complete(text: &str, data: Data, target: Target) -> Result<Client, String> {
        let template = Template::new(text, data);
        let (period, mut turn) = (template.period(), Turn::default());
        let mut client = Client::connect(template, 0, target).await?;
        while turn.operations < period {
            client.depth = FILL_DEPTH.min(period - turn.operations);
            let step = timeout(GRACE, client.step(&mut turn)).await;
            step.map_err(|_| format!("{text}: no reply for {GRACE:?}"))??;
            if let Some(error) = &turn.errors.first {
                return Err(format!("{text}: {error}"));
            }
        }
        Ok(client)
    }

    /// Puts the next pipeline into the output of the connections.
    fn compose(&mut self) {
        for _ in 0..self.depth {
            self.template.draw();
            for part in &self.template.parts {
                let server = self.target.route(|| self.template.slot(part));
                let place = part.lane * self.target.ports.len() + server;
                self.connections[place].add(self.template.requests(part), part.count);
            }
        }
        if self.target.awaits {
            for connection in &mut self.connections {
                connection.add(WAITAOF, 1);
            }
        }
    }
}

impl Worker for Client {
    /// A pipeline with an error does not count, because a refusal may be faster than the work.
    async fn step(&mut self, turn: &mut Turn) -> Result<(), String> {
        let errors = turn.errors.count;
        self.compose();
        for connection in &mut self.connections {
            connection.send().await?;
        }
        for connection in &mut self.connections {
            connection.receive(&mut turn.errors).await?;
        }
        if turn.errors.count == errors {
            turn.operations += self.depth;
        }
        Ok(())
    }
}

/// Replaces all data behind a port with those of a load.
pub async fn fill(port: u16, data: Data) -> Result<(), String> {
    for text in ["FLUSHALL"].iter().chain(data.fill) {
        Client::complete(text, data, Target::port(port)).await?;
    }
    Ok(())
}

/// Runs one turn of a load.
pub async fn run(load: &Load, target: Target, time: Duration) -> Result<Turn, String> {
    let mut subscribers = JoinSet::new();
    for text in [load.subscription; SUBSCRIBERS].into_iter().flatten() {
        // Redis refuses `WAITAOF` from a subscriber.
        let target = Target {
            awaits: false,
            ..target.clone()
        };
        let mut client = Client::complete(text, load.data, target).await?;
        subscribers.spawn(client.connections.swap_remove(0).discard());
    }
    let mut clients = Vec::new();
    for _ in 0..load.connections {
        let template = Template::new(load.commands, load.data);
        clients.push(Client::connect(template, load.depth, target.clone()).await?);
    }
    // The last `WAITAOF` may be answered only at a replica's next periodic report, up to a second
    // later. That time says nothing about the rate under load.
    let grace = if target.awaits { Duration::ZERO } else { GRACE };
    let mut turn = turn::run(clients, time, grace).await;
    while let Some(Ok(why)) = subscribers.try_join_next() {
        turn.errors.note(format!("a subscriber: {why}"));
    }
    Ok(turn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_goes_to_the_master_of_its_range() {
        let target = Target::cluster(vec![(16_383, 8011), (99, 8011), (8191, 8022)]);
        assert_eq!(target.ports, [8011, 8022]);
        let places = [0, 99, 100, 8191, 8192, 16_383].map(|slot| target.route(|| slot));
        assert_eq!(places, [0, 0, 1, 1, 0, 0]);
    }
}
