//! TLS in operation: turning it on without a stop, new certificates, long replies.

use crate::cluster::{kv_args, kvctl, peers};
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{CTRLER, KV, KVCTL, Running, Server, bare, say};
use crate::secured::{PATIENCE, Secured, Visitor, files};
use std::fs;

#[test]
fn a_running_cluster_turns_tls_on_and_renews_its_certificates() {
    let _turn = turn();
    let (ports, dir) = (Ports::find(), TempDir::new());
    let certs = dir.path().join("certs");
    let file = |name: &str| certs.join(name).display().to_string();
    let address = |n: u16| format!("127.0.0.1:{}", ports.base + n);
    let (ctrler, members) = (address(0), [1, 2, 3].map(address));
    let ctl = |args: &[&str]| kvctl(&ctrler, args, b"");
    let certify = |args: &[&str]| ctl(&[&["certs"], args, &["--dir", &file("")]].concat());
    certify(&["init"]).ok();
    certify(&["init"]).fails(1, "an authority is here already");
    // As Windows PowerShell saves a copy of the authority.
    for path in ["ca.crt", "ca.key"].map(file) {
        let text = format!("\u{feff}{}", std::fs::read_to_string(&path).expect("text"));
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        std::fs::write(path, utf16).expect("a file");
    }

    let everywhere = format!("--listen=0.0.0.0:{}", ports.base);
    let flags = [
        "--id=1".to_owned(),
        format!("--peers=1={ctrler}"),
        everywhere,
    ];
    let mut servers = vec![Server::new(dir.path(), "c", CTRLER, flags.into())];
    certify(&["issue", "c", "--group=0", "--address", &ctrler]).ok();
    for (own, id) in members.iter().zip(1..) {
        let name = format!("m{id}");
        // As other authorities do: a host, and nothing else.
        certify(&["issue", &name, "--host=127.0.0.1"]).ok();
        let args = kv_args(1, id, &peers(&members), &ctrler, own);
        servers.push(Server::new(dir.path(), &name, KV, args));
    }
    servers.iter_mut().for_each(Server::start);
    ctl(&["join", &format!("1={}", members.join(",")), "--timeout=30"]).ok();
    assert!(servers[0].said().contains("TLS is off"));
    assert!(
        !servers[1].said().contains("TLS is off"),
        "it is on loopback"
    );

    let ca = format!("--tls-ca={}", file("ca.crt"));
    let check = |server: &Server, flag| {
        let mut command = server.command();
        command.arg(flag);
        say(command, b"")
    };
    let mut appended = 0;
    for (mode, client) in [("prefer", "--timeout=30"), ("require", &ca)] {
        for server in &mut servers {
            server.stop();
            server.args.retain(|flag| !flag.starts_with("--tls"));
            server.args.extend([
                ca.clone(),
                format!("--tls-cert={}.crt", file(&server.name)),
                format!("--tls-key={}.key", file(&server.name)),
                format!("--tls-mode={mode}"),
            ]);
            server.start();
            until("it is ready", PATIENCE, || {
                (check(server, "--ready").code == Some(0)).then_some(())
            });
            appended += 1;
            let length = ctl(&["append", "k", "x", client]).ok();
            assert_eq!(length, format!("{appended}\n"));
        }
    }
    ctl(&["get", "k"]).fails(1, "takes only connections with TLS");

    let (mut archiver, archive) = (bare(KVCTL), dir.path().join("archive"));
    archiver.args(["--ctrlers", &ctrler, &ca, "archive", "run", "--plain"]);
    archiver.arg("--every=200ms").arg(&archive);
    let mut archiver = Running::start(archiver);
    archiver.says("archiving: cut");

    // A file that is wrong changes nothing. Then all get another authority, without a restart.
    let (crt, key) = (file("m1.crt"), file("m1.key"));
    let good = fs::read(&crt).expect("a certificate");
    fs::copy(file("m2.crt"), &crt).expect("a copy");
    let says = |server: &Server, part| until(part, PATIENCE, || server.said().find(part));
    says(&servers[1], "the old certificates stay in use");
    assert!(
        servers[1]
            .said()
            .contains(&format!("{key}: this is not the key of"))
    );
    ctl(&["status", &ca]).ok();
    fs::write(&crt, good).expect("the certificate");
    let (old, next) = (dir.path().join("old.crt"), dir.path().join("next"));
    fs::copy(file("ca.crt"), &old).expect("a copy");
    ctl(&["certs", "init", "--dir", next.to_str().expect("a path")]).ok();
    for name in ["ca.crt", "ca.key"] {
        fs::rename(next.join(name), file(name)).expect("a move");
    }
    certify(&["renew"]).ok();
    for server in &servers {
        says(server, "new certificates are in use");
    }
    assert_eq!(ctl(&["get", "k", &ca]).ok(), "xxxxxxxx\n");
    let trusts_old = ctl(&["get", "k", "--tls-ca", old.to_str().expect("a path")]);
    trusts_old.fails(1, "is of another authority");

    // The archiver has to connect again, and so needs the new authority.
    servers.iter_mut().for_each(|server| _ = server.stop());
    servers.iter_mut().for_each(Server::start);
    let cuts = || fs::read_dir(archive.join("cuts")).expect("cuts").count();
    let under_way = cuts() + 1;
    until("the archiver goes on", PATIENCE, || {
        (cuts() > under_way).then_some(())
    });

    // A server does not start with another's certificate.
    servers[1].stop();
    servers[1].args.retain(|flag| !flag.contains("m1."));
    let others = [("cert", "c.crt"), ("key", "c.key")];
    let others = others.map(|(flag, name)| format!("--tls-{flag}={}", file(name)));
    servers[1].args.extend(others);
    check(&servers[1], "--memory=1G").fails(1, "is for group 0, not for group 1");
}

/// The socket is full long before the replies end, and TLS must not keep the last bytes back.
#[test]
fn long_replies_reach_a_client_that_reads_late() {
    let _turn = turn();
    let cluster = Secured::start(1, 1, "require");
    let add = ["user", "add", "default", "--grant=write", "--no-password"];
    cluster.admin(&add, "").ok();
    let value: String = (0..200_000).map(|n| format!("{n:07},")).collect();
    cluster.admin(&["put", "k", "-"], &value).ok();
    let visitor = Visitor {
        files: Some(files(&cluster.certs, &cluster.certs, None)),
        login: None,
    };
    let mut redis = visitor.connect(cluster.up.ports.base + 2011);
    until("clients get in without a login", PATIENCE, || {
        redis.redis("ping").ok()
    });
    let pipeline = "get k\r\n".repeat(12) + "quit\r\n";
    redis.send(pipeline.as_bytes()).expect("the server reads");
    std::thread::sleep(std::time::Duration::from_millis(500));
    for _ in 0..12 {
        assert!(redis.reply() == Ok(value.clone()));
    }
    assert_eq!(redis.reply(), Ok("OK".to_owned()));
}
