//! The table of attempts that a cluster with TLS and users refuses, on every port.

use crate::machine::{TempDir, text_of, turn, until};
use crate::secured::{Line, PATIENCE, Secured, Visitor, files};
use bytes::Bytes;
use ctrler_client::api as ctrler;
use ctrler_client::config::Group;
use kv_client::api::{self, GROUP_CHANNEL};
use kv_ctl::certs::{Authority, Holder, Validity};
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use raft_api::Seq;
use rcgen::{CertificateParams, Issuer, KeyPair};
use tokio::runtime::Runtime;
use world::codec::{decode, encode};
use world::net::{Hello, Link};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Port {
    Controller,
    Member,
    Forwarding,
    Redis,
    Proxy,
    Http,
    ControllerHttp,
}

use Port::*;
const PORTS: [Port; 7] = [
    Controller,
    Member,
    Forwarding,
    Redis,
    Proxy,
    Http,
    ControllerHttp,
];

/// An open connection to one of the ports.
enum Open {
    Native(Port, Link),
    Redis(Line),
    Http(Line, Option<(&'static str, &'static str)>),
}

struct Site {
    cluster: Secured,
    runtime: Runtime,
}

impl Site {
    fn start(groups: u16, replicas: u16, mode: &str) -> Site {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build();
        Site {
            cluster: Secured::start(groups, replicas, mode),
            runtime: runtime.expect("a runtime"),
        }
    }

    fn port(&self, port: Port) -> u16 {
        let above = match port {
            Controller => 0,
            Member | Forwarding => 11,
            Redis => 1011,
            Proxy => 2011,
            Http => 3011,
            ControllerHttp => 3000,
        };
        self.cluster.up.ports.base + above
    }

    fn open(&self, visitor: &Visitor, port: Port) -> Result<Open, String> {
        let number = self.port(port);
        Ok(match port {
            Controller | Member | Forwarding => {
                Open::Native(port, visitor.link(number, Hello::client()))
            }
            Redis | Proxy => Open::Redis(visitor.redis(number)?),
            Http | ControllerHttp => Open::Http(visitor.connect(number), visitor.login),
        })
    }

    fn call(&self, link: &Link, channel: u8, body: Bytes) -> Result<Bytes, String> {
        let answer = self.runtime.block_on(link.call(channel, body, PATIENCE));
        answer.map_err(|error| error.to_string())
    }

    fn ask_controller(&self, link: &Link, request: &ctrler::Request) -> Result<(), String> {
        match decode(&self.call(link, ctrler::CHANNEL, encode(request))?) {
            Some(ctrler::Response::Invalid(why)) => Err(why),
            Some(ctrler::Response::Busy) | None => Err("no answer".to_owned()),
            Some(_) => Ok(()),
        }
    }

    /// Reads `key`, or what else the port has. At a controller, a key but "a" stands for a change.
    fn read(&self, open: &mut Open, key: &'static str) -> Result<(), String> {
        match open {
            Open::Native(Controller, link) => match key {
                "a" => self.ask_controller(link, &ctrler::Request::Query(None)),
                _ => self.ask_controller(link, &ctrler::Request::Transfer(None)),
            },
            Open::Native(port, link) => {
                let shard = kv_client::slot::shard_of(kv_client::slot::slot(key.as_bytes()), 10);
                let key = Bytes::from(key);
                let channel = match port {
                    Forwarding => api::FORWARD_CHANNEL,
                    _ => api::CHANNEL,
                };
                match decode(&self.call(
                    link,
                    channel,
                    encode(&api::Request::Get { shard, key }),
                )?) {
                    Some(api::Response::Value(_)) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            }
            Open::Redis(line) => line.redis(&format!("get {key}")).map(drop),
            Open::Http(line, login) => line.get("/metrics", *login).map(drop),
        }
    }

    fn attempt(&self, visitor: &Visitor, port: Port, key: &'static str) -> Result<(), String> {
        self.read(&mut self.open(visitor, port)?, key)
    }
}

#[track_caller]
fn is_refused<T: std::fmt::Debug>(what: &str, result: Result<T, String>, with: &str) {
    let error = result.expect_err(what);
    assert!(error.contains(with), "{what}: no {with:?} in {error:?}");
}

#[test]
fn strangers_are_refused_on_every_port_and_told_why() {
    let _turn = turn();
    let site = Site::start(1, 1, "mutual");
    let (cluster, certs) = (&site.cluster, &site.cluster.certs);
    let add = ["user", "add", "ann", "--grant=read=a"];
    cluster.admin(&add, "right-word\n").ok();
    let ann = Some(("ann", "right-word"));
    let good = cluster.visitor(Some("client"), ann);
    for port in PORTS {
        until("ann gets in", PATIENCE, || {
            site.attempt(&good, port, "a").ok()
        });
    }

    let (foreign, nobody, day) = (TempDir::new(), Holder::default(), Validity::days(1));
    let other = Authority::create(foreign.path(), day).expect("an authority");
    other.issue("client", &nobody, day).expect("a certificate");
    let (from, until_then) = (day.from - 60, day.from);
    let past = Validity {
        from,
        until: until_then,
    };
    let own = Authority::open(certs).expect("the authority");
    own.issue("old", &nobody, past).expect("a certificate");
    let with = |files| Visitor { files, login: ann };
    let login = |login| cluster.visitor(Some("client"), login);
    let wrong = ["wrong user name or password", "WRONGPASS", "401"];
    // What is said on a server's own port, on a Redis port, and by HTTP.
    #[rustfmt::skip]
    let table = [
        ("plain text", with(None), "a",
            ["takes only connections with TLS", "use rediss://", "use https://"]),
        ("no certificate", cluster.visitor(None, ann), "a",
            ["only clients with a certificate", "CertificateRequired", "CertificateRequired"]),
        ("another authority's", with(Some(files(certs, foreign.path(), Some("client")))), "a",
            ["an authority that the other end does not trust", "UnknownCA", "UnknownCA"]),
        ("an expired one", cluster.visitor(Some("old"), ann), "a",
            ["it has expired", "CertificateExpired", "CertificateExpired"]),
        ("no login", login(None), "a", ["only users who log in", "NOAUTH", "401"]),
        ("a wrong password", login(Some(("ann", "wrong-word"))), "a", wrong),
        ("an unknown user", login(Some(("bob", "right-word"))), "a", wrong),
        ("without the right", good.clone(), "b", ["the user ann lacks the right", "NOPERM", ""]),
    ];
    let column = |port| match port {
        Controller | Member | Forwarding => 0,
        Redis | Proxy => 1,
        Http | ControllerHttp => 2,
    };
    for (what, visitor, key, said) in table {
        // HTTP has nothing that needs more than a login.
        for port in PORTS.into_iter().filter(|p| !said[column(*p)].is_empty()) {
            let result = site.attempt(&visitor, port, key);
            is_refused(&format!("{what} at {port:?}"), result, said[column(port)]);
        }
    }
    let probe = login(None).connect(site.port(Http)).get("/readyz", None);
    assert_eq!(probe, Ok("ok\n".to_owned()));

    let mut opened = PORTS.map(|port| site.open(&good, port).expect("a connection"));
    for open in &mut opened {
        assert_eq!(site.read(open, "a"), Ok(()));
    }
    cluster.admin(&["user", "remove", "ann"], "").ok();
    for (port, open) in PORTS.into_iter().zip(&mut opened) {
        let error = until("a removed user is refused", PATIENCE, || {
            let error = site.read(open, "a").err();
            // A request may cross the end of its connection, on the wire or still in the queue.
            let crossed = ["no answer", "not sent: closed"];
            error.filter(|error| !crossed.iter().any(|text| error.contains(text)))
        });
        let reasons: &[&str] = match port {
            // They end at once, unless a command comes first.
            Redis | Proxy => &["closed", "reset", "Broken pipe", "has been removed"],
            _ => &["has been removed", "wrong user name or password"],
        };
        assert!(
            reasons.iter().any(|r| error.contains(r)),
            "{port:?}: {error}"
        );
    }

    let log = |name| text_of(&cluster.up.data().join(format!("{name}.log")));
    let logs = log("ctrler-1") + &log("kv-1-1") + &cluster.up.said();
    let admin = text_of(&cluster.up.data().join("admin.password"));
    for secret in ["right-word", "wrong-word", admin.trim(), "argon2"] {
        assert!(!logs.contains(secret), "{secret} in {logs}");
    }
    let removed = logs.lines().find(|line| line.contains("user ann: removed"));
    assert!(
        removed.is_some_and(|line| line.contains("the user admin")),
        "{logs}"
    );
    assert!(logs.contains("a login has failed"), "{logs}");
}

#[test]
fn a_hello_is_believed_only_as_far_as_its_certificate_goes() {
    let _turn = turn();
    let site = Site::start(2, 3, "require");
    let (cluster, base) = (&site.cluster, site.cluster.up.ports.base);
    let member = |group, node, port: u16| Hello {
        group: Some(group),
        node,
        disk: 7,
        boot: 99,
        address: format!("127.0.0.1:{}", base + port),
        ..Hello::client()
    };
    let link = |name, port, hello| cluster.visitor(name, None).link(base + port, hello);
    // Other authorities, such as cert-manager's, name only hosts.
    let authority = Authority::open(&cluster.certs).expect("the authority");
    let elsewhere = Holder::server(None, &[], &["127.0.0.2".to_owned()]);
    let issued = authority.issue("elsewhere", &elsewhere, Validity::days(1));
    issued.expect("a certificate");
    let from_elsewhere = Hello {
        address: "127.0.0.2:1".to_owned(),
        ..member(1, 2, 12)
    };
    // Plain openssl makes such a one: a host, and no usages.
    let read = |name| text_of(&cluster.certs.join(name));
    let key = KeyPair::from_pem(&read("ca.key")).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), key).expect("the authority");
    let key = KeyPair::generate().expect("a key");
    let bare = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a host");
    let bare = bare.signed_by(&key, &issuer).expect("a certificate");
    for (name, text) in [("bare.crt", bare.pem()), ("bare.key", key.serialize_pem())] {
        std::fs::write(cluster.certs.join(name), text).expect("a file");
    }
    #[rustfmt::skip]
    let forged = [
        (Some("bare"), Hello::client(), "only users who log in"),
        (None, member(1, 2, 12), "has shown no certificate"),
        (None, Hello::server(), "has shown no certificate"),
        (Some("client"), member(1, 2, 12), "is a client's"),
        (Some("client"), Hello::server(), "is a client's"),
        (Some("kv-2-2"), member(1, 2, 22), "is for group 2, not for group 1"),
        (Some("kv-1-3"), member(1, 2, 12), "is for port"),
        (Some("kv-1-3"), member(1, 2, 13), "says that it is node 2 of group 1, but"),
        (Some("elsewhere"), member(1, 2, 12), "is for the hosts"),
        (Some("elsewhere"), from_elsewhere, "says that it is node 2 of group 1, but"),
    ];
    for (name, hello, said) in forged {
        let status = encode(&api::Request::Status);
        let answer = site.call(&link(name, 11, hello), api::CHANNEL, status);
        is_refused(&format!("a hello with {name:?}"), answer, said);
    }
    let log = text_of(&cluster.up.data().join("kv-1-1.log"));
    assert!(!log.contains("has started again"), "{log}");

    // Even those with all rights do not speak for a group.
    let others = [
        (Some("up"), Hello::operator()),
        (Some("ctrler-1"), Hello::server()),
        (Some("kv-2-1"), member(2, 1, 21)),
    ];
    for (name, hello) in others {
        let group = |group| GroupRef { group, uid: 1 };
        let request = MoveRequest::Size { shard: 0 };
        let call = MoveCall {
            from: group(3),
            to: group(1),
            num: 9,
            request,
        };
        let answer = site.call(
            &link(name, 11, hello.clone()),
            GROUP_CHANNEL,
            call.to_bytes(),
        );
        let answer = format!("{:?}", MoveReply::from_bytes(&answer.expect("an answer")));
        assert!(answer.contains("only a member of group 3"), "{answer}");

        let settled = ctrler::Change::Settled {
            group: 1,
            info: Group {
                servers: vec!["127.0.0.1:1".into()],
                uid: 1,
            },
            through: 9,
            holds: false,
        };
        let seq = Seq {
            session: 1,
            seq: 1,
            acked: 0,
        };
        let request = ctrler::Request::Write(seq, settled);
        let answer = site.ask_controller(&link(name, 0, hello), &request);
        is_refused("a settle record", answer, "only a member of group 1");
    }

    // The true ones are believed.
    cluster.admin(&["put", "k", "v"], "").ok();
    cluster.admin(&["leave", "1"], "").ok();
    assert_eq!(cluster.admin(&["get", "k"], "").ok(), "v\n");
}
