//! Servers that are given a foreign or unusable directory, a full disk, or clients that speak
//! another protocol.
use crate::cluster::{Small, Up, kv_args, kvctl, page, peers};
use crate::machine::{Ports, TempDir, restarted, text_of, turn, until};
use crate::program::{KV, KVCTL, Said, Server, bare, say};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);

/// The program `kv` with these flags and this directory.
fn kv(args: Vec<String>, data: &Path) -> Command {
    let mut command = bare(KV);
    command.args(args).arg("--data").arg(data);
    command
}

/// The third member of a small cluster, stopped once its directory belongs to the cluster.
struct Stopped {
    small: Small,
    data: PathBuf,
    address: String,
}

impl Stopped {
    fn new() -> Stopped {
        let mut small = Small::start();
        let server = &mut small.members.servers[2];
        until("the cluster's id is stamped", PATIENCE, || {
            server.said().contains("cluster known").then_some(())
        });
        server.stop();
        let (data, address) = (server.data.clone(), small.members.addresses[2].clone());
        Stopped {
            small,
            data,
            address,
        }
    }

    /// Starts a server on the directory, which must refuse and name the identity file.
    fn refuses(&self, group: u64, id: u64, peers: &str, expected: &str) -> Said {
        let args = kv_args(group, id, peers, &self.small.up.ctrlers, &self.address);
        let said = say(kv(args, &self.data), b"");
        said.fails(1, expected);
        let identity = self.data.join("IDENTITY").display().to_string();
        assert!(said.err.contains(&identity), "{said:?}");
        said
    }
}

#[test]
fn a_directory_is_refused_to_other_servers_and_members() {
    let _turn = turn();
    let stopped = Stopped::new();
    for (group, id, expected) in [
        (
            2,
            1,
            "belongs to node 3 of group 2, not to node 1 of group 2",
        ),
        (
            5,
            3,
            "belongs to node 3 of group 2, not to node 3 of group 5",
        ),
    ] {
        stopped.refuses(group, id, &format!("{id}={}", stopped.address), expected);
    }

    // The members are those of the first start: one missing, one too many, another number.
    let addresses = &stopped.small.members.addresses;
    let stranger = "127.0.0.1:1".to_owned();
    for (ids, named) in [
        (&[1, 3][..], "1, 3"),
        (&[1, 2, 3, 4], "1, 2, 3, 4"),
        (&[1, 4, 3], "1, 3, 4"),
    ] {
        let peer = |id: &usize| format!("{id}={}", addresses.get(id - 1).unwrap_or(&stranger));
        let peers: Vec<String> = ids.iter().map(peer).collect();
        let said = stopped.refuses(
            2,
            3,
            &peers.join(","),
            "the group was born with the members 1, 2, 3",
        );
        let named = format!("--peers names {named}");
        assert!(said.err.contains(&named), "{said:?}");
    }
}

#[test]
fn a_directory_is_refused_in_another_cluster() {
    let _turn = turn();
    let mut stopped = Stopped::new();
    let other = Up::start(1, 1, 1);
    let peers = peers(&stopped.small.members.addresses);
    let args = kv_args(2, 3, &peers, &other.ctrlers, &stopped.address);
    let server = &mut stopped.small.members.servers[2];
    let before = server.said().len();
    server.start_as(kv(args, &stopped.data));
    let ended = server.ended_within(PATIENCE);
    let said = server.said()[before..].to_string();
    assert_eq!(ended.and_then(|s| s.code()), Some(1), "{said}");
    assert!(
        said.contains("error: the data directory belongs to cluster"),
        "{said}"
    );

    // It still serves where it belongs.
    server.start();
    stopped.small.caught_up(2, "back in its cluster");
}

#[test]
fn a_directory_that_cannot_be_used_ends_the_server_with_its_path() {
    let _turn = turn();
    let dir = TempDir::new();
    let ports = Ports::find();
    let at = format!("127.0.0.1:{}", ports.base);
    let file = dir.path().join("file");
    fs::write(&file, "not a directory").expect("a file");
    for data in [
        file.join("below"),
        file.clone(),
        PathBuf::from("/proc/no-such"),
    ] {
        let args = kv_args(1, 1, &format!("1={at}"), &at, &at);
        say(kv(args, &data), b"").fails(1, &data.display().to_string());
        let mut command = bare(KVCTL);
        command
            .args(["up", "--data"])
            .arg(&data)
            .arg(format!("--port={}", ports.base));
        say(command, b"").fails(1, &data.display().to_string());
    }

    // A taken port (`Ports` holds the last one) leaves the directory untouched.
    let data = dir.path().join("data");
    let taken = format!("127.0.0.1:{}", ports.base + 59);
    let args = kv_args(1, 1, &format!("1={taken}"), &at, &taken);
    say(kv(args, &data), b"").fails(1, &taken);
    assert!(!data.join("IDENTITY").exists());
}

/// A limit on the size of files stands for the full disk: writes fail in the same place.
#[test]
fn a_full_disk_ends_the_server_with_path_and_reason() {
    let _turn = turn();
    let mut small = Small::start();
    small.put("k", "v");
    let server = &mut small.members.servers[2];
    server.stop();
    let before = server.said().len();
    let limited = with_small_files(server);
    server.start_as(limited);

    let value = vec![b'x'; 1 << 20];
    let mut written = 0;
    let ended = until("the server ends", PATIENCE, || {
        let key = format!("big-{written}");
        kvctl(&small.up.ctrlers, &["put", &key, "-"], &value).ok();
        written += 1;
        small.members.servers[2].ended_within(Duration::ZERO)
    });
    let server = &mut small.members.servers[2];
    let said = server.said()[before..].to_string();
    assert_eq!(ended.code(), Some(1), "{said}");
    let error = said
        .lines()
        .rfind(|l| l.starts_with("error: "))
        .unwrap_or_default();
    assert!(error.contains(&server.data.display().to_string()), "{said}");
    assert!(error.contains("File too large"), "{said}");
    assert!(!said.contains("panicked"), "{said}");

    // Without the limit it starts, and nothing is lost.
    server.start();
    small.caught_up(2, "with space again");
    for n in 0..written {
        let key = format!("big-{n}");
        assert!(
            small.up.kvctl(&["get", "--raw", &key]).out == value,
            "{key}"
        );
    }
    small.has("k", "v");
}

/// The command of a server whose files cannot grow past 4 MiB (8192 blocks of 512 bytes).
fn with_small_files(server: &Server) -> Command {
    let plain = server.command();
    let mut limited = bare("sh");
    limited.args(["-c", "ulimit -f 8192 && exec \"$0\" \"$@\""]);
    limited.arg(plain.get_program()).args(plain.get_args());
    limited
}

/// True if the other end closes the connection within this time.
fn closes(stream: &mut TcpStream, patience: Duration) -> bool {
    stream
        .set_read_timeout(Some(patience))
        .expect("a socket option");
    let mut scratch = [0; 4096];
    loop {
        match restarted(|| stream.read(&mut scratch)) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

/// Pseudo-random bytes.
fn noise() -> Vec<u8> {
    let mut x = 88_172_645_463_325_252u64;
    let next = || {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        x as u8
    };
    std::iter::repeat_with(next).take(100_000).collect()
}

#[test]
fn clients_of_other_protocols_do_no_harm() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    up.kvctl(&["put", "k", "v"]).ok();
    let pids = up.pids();
    let (ctrler, kv) = (up.ports.base, up.ports.base + 11);
    let connect = |port| TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    for port in [ctrler, kv] {
        // One client is silent, one sends half a hello. They are closed later, and delay nobody.
        let since = Instant::now();
        let mut silent = connect(port);
        let mut half = connect(port);
        half.write_all(&[world::net::MARK, 1, 0, 0, 9])
            .expect("sent");

        // Others send noise, other protocols, and a frame that claims to be 4 GiB long.
        let noise = noise();
        let mut long = world::net::header(world::net::Head::plain(world::net::Kind::Hello, 0), b"");
        long[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        for garbage in [
            &noise[..],
            b"GET / HTTP/1.1\r\n\r\n",
            b"*1\r\n$4\r\nPING\r\n",
            &long[..],
            &[0],
        ] {
            let mut stream = connect(port);
            // The server may close the connection before all is sent.
            let _ = stream.write_all(garbage);
            // Before the 5 s after which a silent one is closed.
            assert!(
                closes(&mut stream, Duration::from_secs(4)),
                "{:?}",
                &garbage[..1]
            );
        }

        // A crowd of silent connections.
        let crowd: Vec<TcpStream> = (0..200).map(|_| connect(port)).collect();
        assert_eq!(up.kvctl(&["get", "k"]).ok(), "v\n");
        drop(crowd);
        assert!(closes(&mut silent, Duration::from_secs(10)));
        assert!(closes(&mut half, Duration::from_secs(10)));
        let took = since.elapsed();
        assert!(took > Duration::from_secs(2), "closed after {took:?}");
    }
    up.kvctl(&["put", "k", "w"]).ok();
    assert_eq!(up.kvctl(&["get", "k"]).ok(), "w\n");
    assert_eq!(up.pids(), pids, "{}", up.said());
    assert!(page(&format!("127.0.0.1:{kv}")).is_some());
    for name in pids.keys() {
        let log = text_of(&up.data().join(format!("{name}.log")));
        assert!(!log.contains("panicked"), "{log}");
    }
}
