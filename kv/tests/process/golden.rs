//! Today's programs on the data directories of a release. `kv/tests/golden/make.py` has made them,
//! and says what is in them.

use crate::cluster::{kv_args, kvctl, peers};
use crate::golden_features::Features;
use crate::machine::{TempDir, until};
use crate::program::{KV, KVCTL, Said, Server};
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

/// For anything that a cluster does by itself, beside other tests.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// The number of members of the controllers, of group 1 and of group 2.
const SIZES: [u16; 3] = [3, 3, 1];

/// What the release has stored.
#[derive(Clone, Deserialize)]
pub struct Contents {
    /// In the order of their bytes.
    pub keys: Vec<Key>,
    pub sessions: Vec<Session>,
    /// Redis commands, each on a key of its own that begins with `redis:`, and their replies.
    pub replies: Vec<(String, String)>,
    /// From level 3 on.
    pub features: Option<Features>,
}

#[derive(Clone, Deserialize)]
pub struct Key {
    #[serde(deserialize_with = "hex")]
    pub key: Bytes,
    /// Of its [`value`]. `None`: the key is gone.
    pub length: Option<usize>,
    /// Seconds.
    pub lifetime: Option<u64>,
    pub version: Option<u64>,
}

/// An open session. Its write number 1 has appended [`Session::APPENDED`] bytes to a new key.
#[derive(Clone, Deserialize)]
pub struct Session {
    pub shard: u32,
    pub id: u64,
    #[serde(deserialize_with = "hex")]
    pub key: Bytes,
}

impl Session {
    pub const APPENDED: usize = 10;
}

fn hex<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let text = String::deserialize(deserializer)?;
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).map_err(serde::de::Error::custom);
    (0..text.len()).step_by(2).map(byte).collect()
}

/// The value of a key: it counts modulo 251 from the key's CRC16.
pub fn value(key: &[u8], length: usize) -> Bytes {
    let first = usize::from(kv_client::slot::crc16(key) % 251);
    let period: Vec<u8> = (0..251).collect();
    Bytes::from(period.repeat(length / 251 + 2)).slice(first..first + length)
}

/// A directory with the contents of `golden/NAME.tar.gz`.
pub fn untar(name: &str) -> TempDir {
    let dir = TempDir::new();
    let name = format!("golden/{name}.tar.gz");
    let file = fs::File::open(Path::new(env!("CARGO_MANIFEST_DIR")).join(name));
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file.expect("it exists")));
    archive.unpack(dir.path()).expect("an intact archive");
    dir
}

/// The files of the archive of a level, and what they hold.
pub fn unpack(level: u16) -> (TempDir, Contents) {
    let dir = untar(&format!("level-{level}"));
    let contents = fs::read(dir.path().join("contents.json")).expect("it lists its contents");
    let contents = serde_json::from_slice(&contents).expect("a list of contents");
    (dir, contents)
}

/// The servers of one archive; killed when dropped.
pub struct Golden {
    servers: Vec<Server>,
    base: u16,
    pub contents: Contents,
    _dir: TempDir,
    _claim: TcpListener,
}

impl Golden {
    /// Unpacks the archive of a level, and starts all servers.
    pub fn start(level: u16) -> Golden {
        Golden::start_without(level, &[])
    }

    /// The same without the servers of these names, which are gone for good.
    pub fn start_without(level: u16, gone: &[&str]) -> Golden {
        // The directories record the addresses. These ports are below those of other tests, and
        // another run of this test waits for the last one.
        let base = 11_500 + 100 * level;
        let claim = until("the archive's ports are free", 4 * PATIENCE, || {
            TcpListener::bind((Ipv4Addr::LOCALHOST, base + 99)).ok()
        });
        let (dir, contents) = unpack(level);
        let mut golden = Golden {
            servers: (0..3).flat_map(|g| servers(dir.path(), base, g)).collect(),
            base,
            contents,
            _dir: dir,
            _claim: claim,
        };
        golden
            .servers
            .retain(|it| !gone.contains(&it.name.as_str()));
        golden.servers.iter_mut().for_each(Server::start);
        golden
    }

    /// Kills all servers, and starts them again.
    pub fn crash(&mut self) {
        self.servers.iter_mut().for_each(Server::kill);
        self.servers.iter_mut().for_each(Server::start);
    }

    /// Of the members of a group; 0: the controllers.
    pub fn addresses(&self, group: u16) -> Vec<String> {
        addresses(self.base, group)
    }

    /// The port for any client of Redis.
    pub fn proxy(&self) -> u16 {
        proxy(self.base)
    }

    pub fn kvctl(&self, args: &[&str]) -> Said {
        kvctl(&self.addresses(0).join(","), args, b"")
    }

    /// Waits until `holds` is true of `kvctl status`, and returns that. No server may end.
    pub fn status_when(&mut self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        until(what, PATIENCE, || {
            for server in &mut self.servers {
                let ended = server.ended_within(Duration::ZERO);
                assert_eq!(ended, None, "{}: {}", server.name, server.said());
            }
            let status = serde_json::from_slice(&self.kvctl(&["status", "--json"]).out).ok();
            status.filter(&holds).or_else(|| {
                std::thread::sleep(Duration::from_millis(200));
                None
            })
        })
    }
}

fn addresses(base: u16, group: u16) -> Vec<String> {
    let address = |n| format!("127.0.0.1:{}", base + 10 * group + n);
    (1..=SIZES[usize::from(group)]).map(address).collect()
}

fn proxy(base: u16) -> u16 {
    base + 50
}

fn servers(dir: &Path, base: u16, group: u16) -> Vec<Server> {
    let (own, ctrlers) = (addresses(base, group), addresses(base, 0).join(","));
    let peers = peers(&own);
    let server = |(id, listen): (u64, &String)| {
        if group == 0 {
            let args = vec![
                "serve-ctrler".into(),
                format!("--id={id}"),
                format!("--peers={peers}"),
                format!("--listen={listen}"),
                "--shards=4".into(),
            ];
            return Server::new(dir, &format!("ctrler-{id}"), KVCTL, args);
        }
        let mut args = kv_args(group.into(), id, &peers, &ctrlers, listen);
        if (group, id) == (1, 1) {
            args.push(format!("--redis-proxy=127.0.0.1:{}", proxy(base)));
        }
        Server::new(dir, &format!("kv-{group}-{id}"), KV, args)
    };
    (1..).zip(&own).map(server).collect()
}
