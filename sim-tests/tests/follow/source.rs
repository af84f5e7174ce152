//! A Redis as a follower sees it: one master, or a cluster of two. It answers on sockets of the
//! simulation, and keeps its keys in a [`Memory`] in which nothing expires unless it says so.

use bytes::{Bytes, BytesMut};
use kv_admin::follow::{Dial, Login, Source, Stream};
use kv_client::slot;
use kv_redis::dump::file::{self, Dialect};
use kv_redis::memory::Memory;
use kv_redis::parse::Clock;
use kv_redis::request::{Limits, Parser};
use kv_redis::table::{self, Action};
use kv_redis::{Keyspace, KeyspaceMut, Now, Protocol, Read, Reply, database, dump};
use sim_tests::sim::Nodes;
use sim_tests::sim::faults::between;
use sim_tests::sim::redis::command;
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use world::Boxed;
use world::clock::unix_ms;
use world::disk::SimDiskOptions;
use world::net::socket::{Socket, prepare};
use world::random::random_u64;
use world::sync::lock;

const IP: Ipv4Addr = Ipv4Addr::new(10, 98, 0, 1);
const PORT: usize = 6379;
const LIMITS: Limits = Limits {
    arguments: 1000,
    argument_bytes: 1000,
};

/// What a replica can have of a master.
#[derive(Clone, Default)]
pub struct Data {
    keys: Memory,
    /// All commands so far.
    commands: Vec<u8>,
    selected: Option<u8>,
}

#[derive(Default)]
pub struct Master {
    pub data: Data,
    id: u64,
    /// The id before each failover, and the offset at which that was. Redis keeps only the last.
    former: Vec<(u64, usize)>,
    /// Bytes of commands that it can send again.
    pub backlog: usize,
    /// The copies that it has begun to send.
    pub copies: u32,
    pub is_blocked: bool,
}

impl Data {
    /// All keys, each with its payload and deadline.
    pub fn dump(&mut self) -> BTreeMap<Bytes, (Bytes, Option<u64>)> {
        let all = self.keys.keys().into_iter();
        all.filter_map(|key| Some((key.clone(), self.key(&key)?)))
            .collect()
    }

    pub fn key(&mut self, key: &Bytes) -> Option<(Bytes, Option<u64>)> {
        let (Ok(Reply::Bulk(payload)), Ok(Some(stat))) = (
            Read::Dump(key.clone()).execute(&mut self.keys),
            self.keys.stat(key),
        ) else {
            return None;
        };
        Some((payload, stat.deadline.and_then(|at| at.unix_ms)))
    }

    /// Carries out a command, and sends it to the replicas unless it fails.
    pub fn write(&mut self, number: u8, line: &str) {
        let words = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
        let all = |keys: &Memory| keys.keys().into_iter();
        match &words[0][..] {
            b"MULTI" | b"EXEC" | b"PING" => {}
            b"FLUSHALL" | b"FLUSHDB" => {
                for key in
                    all(&self.keys).filter(|key| line == "FLUSHALL" || database::of(key) == number)
                {
                    let Ok(_) = self.keys.delete(&key);
                }
            }
            b"SWAPDB" => {
                let both = [1, 2].map(|at| database::parse(&words[at]).expect("a database"));
                let own = all(&self.keys).filter(|key| both.contains(&database::of(key)));
                for name in std::collections::BTreeSet::from_iter(
                    own.map(|key| key.slice_ref(database::name(&key))),
                ) {
                    let keys = both.map(|own| database::key(own, &name));
                    let Ok(()) = kv_redis::commands::keys::swap(&mut self.keys, keys.each_ref());
                }
            }
            _ => {
                let row = table::resolve(&words).expect("a command");
                let Action::Parse(parser) = row.action else {
                    panic!("{line} is not on keys")
                };
                let op = parser.parse(&row.in_database(number, &words), Clock { unix_ms: 0 });
                if let Ok(Reply::Error(_)) = op.expect("its arguments").execute(&mut self.keys) {
                    return;
                }
            }
        }
        if self.selected.replace(number) != Some(number) {
            self.commands
                .extend(command(&[b"SELECT", number.to_string().as_bytes()]));
        }
        self.commands
            .extend(command(&Vec::from_iter(words.iter().map(|word| &word[..]))));
    }

    /// Executes a command that no replica gets.
    pub fn write_unreplicated(&mut self, number: u8, line: &str) {
        let (length, selected) = (self.commands.len(), self.selected);
        self.write(number, line);
        self.commands.truncate(length);
        self.selected = selected;
    }

    fn rdb(&mut self) -> Vec<u8> {
        let mut out = Dialect::Redis(12).header();
        for (key, (payload, deadline)) in self.dump() {
            file::put_select(&mut out, database::of(&key));
            file::put_key(
                &mut out,
                Dialect::Redis(12),
                database::name(&key),
                deadline,
                &payload,
            )
            .expect("a payload");
        }
        let sum = dump::add_to_checksum(0, &out);
        file::put_end(&mut out, sum);
        out
    }
}

impl Master {
    /// A replica takes over that has these data. All connections end.
    pub fn fail_over(&mut self, data: Data) {
        self.former.push((self.id, data.commands.len()));
        (self.id, self.data) = (random_u64(), data);
    }

    /// The answer to `PSYNC`, and the offset from which commands follow.
    fn psync(&mut self, id: &[u8], offset: &[u8]) -> (Vec<u8>, usize, bool) {
        let number = |text| {
            str::from_utf8(text)
                .ok()
                .and_then(|text| text.parse::<u64>().ok())
        };
        let end = self.data.commands.len();
        let last = self
            .former
            .iter()
            .copied()
            .chain([(self.id, end)])
            .find(|own| Some(own.0) == number(id));
        if let (Some((_, last)), Some(next @ 1..)) = (last, number(offset))
            && (end.saturating_sub(self.backlog)..=last).contains(&(next as usize - 1))
        {
            return (
                format!("+CONTINUE {}\r\n", self.id).into(),
                next as usize - 1,
                false,
            );
        }
        (self.copies, self.data.selected) = (self.copies + 1, None);
        let (rdb, mark, is_marked) = (
            self.data.rdb(),
            "m".repeat(40),
            random_u64().is_multiple_of(2),
        );
        let (before, behind) = if is_marked {
            (format!("EOF:{mark}"), &mark[..])
        } else {
            (rdb.len().to_string(), "")
        };
        let head = format!("\n+FULLRESYNC {} {end}\r\n\n${before}\r\n", self.id);
        (
            [head.as_bytes(), &rdb, behind.as_bytes()].concat(),
            end,
            is_marked,
        )
    }
}

#[derive(Clone)]
pub struct Redis(Arc<Vec<Mutex<Master>>>);

struct Sockets;

impl Dial for Sockets {
    fn dial<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            Ok(Box::new(prepare(TcpStream::connect(address).await?)?) as Box<dyn Stream>)
        })
    }
}

impl Redis {
    pub fn start(nodes: &Nodes, masters: usize) -> Redis {
        let new = |_| {
            let mut master = Master {
                id: random_u64(),
                backlog: usize::MAX,
                ..Master::default()
            };
            master.data.keys.unix_ms = Now::PAUSED_MS;
            Mutex::new(master)
        };
        let redis = Redis(Arc::new((0..masters).map(new).collect()));
        let own = redis.clone();
        let program = move |_, _| {
            let listeners = Vec::from_iter((0..masters).map(|number| own.clone().listen(number)));
            Box::pin(async move {
                listeners
                    .into_iter()
                    .for_each(|listener| _ = world::sync::spawn(listener));
                std::future::pending().await
            }) as _
        };
        nodes.start(nodes.add("redis", IP, SimDiskOptions::default(), Arc::new(program)));
        redis
    }

    pub fn source() -> Source {
        Source {
            renamed: Default::default(),
            dial: Arc::new(Sockets),
            addresses: vec![format!("{IP}:{PORT}")],
            login: Login::default(),
            master_name: None,
            timeout: Duration::from_secs(5),
        }
    }

    pub fn masters(&self) -> usize {
        self.0.len()
    }

    pub fn master(&self, number: usize) -> MutexGuard<'_, Master> {
        lock(&self.0[number])
    }

    /// The one that has a key. Their slots do not end where shards do.
    pub fn master_of(&self, key: &str) -> MutexGuard<'_, Master> {
        self.master(usize::from(
            self.masters() > 1 && slot::slot(key.as_bytes()) > 7000,
        ))
    }

    async fn listen(self, number: usize) {
        let listener = TcpListener::bind(format!("0.0.0.0:{}", PORT + number))
            .await
            .expect("a free port");
        while let Ok((stream, _)) = listener.accept().await {
            let redis = self.clone();
            world::sync::spawn(async move { redis.serve(number, prepare(stream)?).await });
        }
    }

    async fn serve(&self, number: usize, mut socket: Socket) -> io::Result<()> {
        let (mut parser, mut buffer, id) =
            (Parser::default(), BytesMut::new(), self.master(number).id);
        let (mut selected, mut queued) = (0, None::<Vec<_>>);
        while socket.read_buf(&mut buffer).await? > 0 && self.master(number).id == id {
            let mut out = BytesMut::new();
            while let Some(words) = parser.next(&mut buffer, LIMITS).expect("a request") {
                let reply = match (&words[0][..], &mut queued) {
                    (b"PSYNC", _) => return self.feed(number, socket, &words).await,
                    (b"MULTI", _) => queued
                        .replace(Vec::new())
                        .map_or(Reply::ok(), |_| panic!("nested")),
                    (b"EXEC", _) => {
                        let all = queued.take().into_iter().flatten();
                        Reply::Array(
                            all.map(|words: Vec<_>| self.answer(number, &mut selected, &words))
                                .collect(),
                        )
                    }
                    (_, Some(queued)) => {
                        queued.push(words);
                        Reply::Simple("QUEUED".into())
                    }
                    _ => self.answer(number, &mut selected, &words),
                };
                reply.write(Protocol::V2, &mut out);
            }
            socket.write_all(&out).await?;
            socket.flush().await?;
        }
        Ok(())
    }

    fn answer(&self, number: usize, selected: &mut u8, words: &[Bytes]) -> Reply {
        let (mut master, texts) = (
            self.master(number),
            Vec::from_iter(words.iter().map(|word| str::from_utf8(word).expect("text"))),
        );
        let key = database::key(*selected, words.last().expect("a word"));
        let slots = |(first, last, port): (i64, i64, usize)| {
            let master = Reply::Array(vec![Reply::bulk(""), Reply::count(port)]);
            Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), master])
        };
        match texts[..] {
            ["INFO", "server"] => {
                let mode = if self.masters() > 1 {
                    "cluster"
                } else {
                    "standalone"
                };
                Reply::bulk(format!("redis_version:7.4.0\r\nredis_mode:{mode}\r\n"))
            }
            ["INFO", "replication"] => {
                let (id, offset) = (master.id, master.data.commands.len());
                Reply::bulk(format!(
                    "role:master\r\nmaster_replid:{id}\r\nmaster_repl_offset:{offset}\r\n"
                ))
            }
            ["INFO", "keyspace"] => Reply::bulk("db0:\r\ndb1:\r\ndb2:\r\ndb3:\r\n"),
            ["CLUSTER", "SLOTS"] => Reply::Array(
                [(0, 7000, PORT), (7001, 16_383, PORT + 1)]
                    .map(slots)
                    .into(),
            ),
            ["CLUSTER", "NODES"] => Reply::bulk(""),
            ["MEMORY", "USAGE", _] => Reply::Integer((random_u64() % 200_000) as i64),
            ["REPLCONF", ..] | ["CLIENT", "NO-TOUCH", "ON"] => Reply::ok(),
            ["SELECT", _] => {
                *selected = database::parse(&words[1]).expect("a database");
                Reply::ok()
            }
            ["SCAN", ..] => {
                let keys = master
                    .data
                    .keys
                    .keys()
                    .into_iter()
                    .filter(|key| database::of(key) == *selected);
                Reply::Array(vec![
                    Reply::bulk("0"),
                    Reply::Array(keys.map(|key| database::shown(&key)).collect()),
                ])
            }
            ["EXISTS", _] => Reply::Integer(master.data.key(&key).is_some().into()),
            ["DUMP", _] => Reply::value(master.data.key(&key).map(|found| found.0)),
            ["PEXPIRETIME", _] => Reply::Integer(
                master
                    .data
                    .key(&key)
                    .map_or(-2, |found| found.1.map_or(-1, |at| at as i64)),
            ),
            ["TIME"] => Reply::Array(
                [unix_ms() / 1000, unix_ms() % 1000 * 1000]
                    .map(|part| Reply::bulk(part.to_string()))
                    .into(),
            ),
            ["FUNCTION", "DUMP"] => Reply::Bulk(dump::write_libraries([].into_iter())),
            ["CONFIG", "GET", name] => Reply::Array(vec![
                Reply::bulk(name),
                Reply::bulk(if name.ends_with("lag") { "10" } else { "0" }),
            ]),
            ["CONFIG", "SET", "min-replicas-to-write", count] => {
                master.is_blocked = count != "0";
                Reply::ok()
            }
            [
                "TYPE" | "GET" | "HGETALL" | "LRANGE" | "SMEMBERS" | "ZRANGE" | "XRANGE",
                ..,
            ] => {
                let row = table::resolve(words).expect("a command");
                let Action::Parse(parser) = row.action else {
                    panic!("{texts:?} is not on keys")
                };
                let op = parser.parse(&row.in_database(*selected, words), Clock { unix_ms: 0 });
                let Ok(reply) = op.expect("its arguments").execute(&mut master.data.keys);
                reply
            }
            _ => panic!("a follower has sent {texts:?}"),
        }
    }

    /// Sends a replica its bytes, in pieces that end anywhere.
    async fn feed(&self, number: usize, mut socket: Socket, words: &[Bytes]) -> io::Result<()> {
        let id = self.master(number).id;
        let (first, mut sent, mut awaits_sign) = self.master(number).psync(&words[1], &words[2]);
        let (mut rest, mut parser, mut buffer) =
            (Bytes::from(first), Parser::default(), BytesMut::new());
        while self.master(number).id == id {
            if rest.is_empty() && !awaits_sign {
                rest = self.master(number).data.commands[sent..].to_vec().into();
                sent += rest.len();
            }
            socket
                .write_all(&rest.split_to(rest.len().min(1 + random_u64() as usize % 3000)))
                .await?;
            socket.flush().await?;
            if timeout(between(1, 10), socket.read_buf(&mut buffer))
                .await
                .unwrap_or(Ok(1))?
                == 0
            {
                break;
            }
            while let Some(words) = parser.next(&mut buffer, LIMITS).expect("a request") {
                assert_eq!(
                    words,
                    ["REPLCONF", "ACK", "0"],
                    "an application's WAIT would count the follower"
                );
                awaits_sign = false;
            }
        }
        sleep(between(0, 50)).await;
        Ok(())
    }
}
