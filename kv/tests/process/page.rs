//! The page on the HTTP ports of a real cluster. `kv/tests/page/check.py` tries it in a browser.

use crate::cluster::Up;
use crate::machine::{signal, turn, until};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// The head and the body of a response with status 200.
fn get(port: u16, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the HTTP port");
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("the request is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    assert!(head.contains(" 200 OK"), "{response}");
    (head.to_owned(), body.to_owned())
}

fn data(port: u16) -> Value {
    serde_json::from_str(&get(port, "/cluster.json").1).expect("JSON")
}

/// The requests in all steps of a plot.
fn total(data: &Value, plot: &str) -> f64 {
    let rates = data["plots"][plot].as_array().expect("a plot");
    rates.iter().filter_map(Value::as_f64).sum::<f64>() * 2.0
}

#[test]
fn every_server_shows_the_cluster_and_its_past() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let said = up.said();
    let address = said
        .split("http://127.0.0.1:")
        .nth(1)
        .expect("`up` names the page");
    let ctrler: u16 = address
        .split('/')
        .next()
        .and_then(|p| p.parse().ok())
        .expect("a port");
    let (member, other) = (ctrler + 11, ctrler + 21);

    // Before anybody looks: six writes and six reads, of which the proxy carries some elsewhere.
    up.settled();
    let mut proxy = TcpStream::connect(("127.0.0.1", up.ports.base + 2011)).expect("the proxy");
    for key in ["a", "b", "c", "d", "e", "f"] {
        for (command, reply) in [
            (format!("SET {key} 1"), "+OK\r\n"),
            (format!("GET {key}"), "$1\r\n1\r\n"),
        ] {
            write!(proxy, "{command}\r\n").expect("a command is sent");
            let mut got = vec![0; reply.len()];
            proxy.read_exact(&mut got).expect("a reply");
            assert_eq!(got, reply.as_bytes());
        }
    }
    for port in [ctrler, member] {
        let (head, document) = get(port, "/");
        assert!(
            head.contains("content-security-policy: default-src 'none'"),
            "{head}"
        );
        assert!(head.contains("text/html") && document.contains("<title>Holdfast"));
        let data = until("the plots have the requests", PATIENCE, || {
            Some(data(port)).filter(|data| total(data, "reads") >= 6.0)
        });
        // A loaded machine may make the proxy repeat one; to count at both ends would add more.
        assert!((6.0..9.0).contains(&total(&data, "writes")), "{data}");
        assert_eq!(data["groups"][2]["servers"][0]["role"], "leader", "{data}");
        assert_eq!(data["owners"].to_string(), "[[1,5],[2,5]]");
    }
    until("viewers share a survey", PATIENCE, || {
        (data(member) == data(member)).then_some(())
    });

    // Without controllers, a page knows the groups that it has seen, or else its own.
    signal("STOP", &[up.pids()["ctrler-1"]]);
    for (port, groups) in [(member, vec![0, 1, 2]), (other, vec![0, 2])] {
        let data = until("the controllers are missed", PATIENCE, || {
            Some(data(port)).filter(|data| data["groups"][0]["has_leader"] == false)
        });
        assert_eq!(data["findings"][0]["check"], "leader");
        let shown = data["groups"].as_array().expect("groups").iter();
        assert_eq!(
            shown.map(|group| &group["id"]).collect::<Vec<_>>(),
            groups.iter().collect::<Vec<_>>()
        );
    }
}
