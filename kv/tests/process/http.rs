//! A client of the HTTP port.

use crate::cluster::Up;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The HTTP port of a server that `up` runs, by its name.
pub fn port(up: &Up, name: &str) -> u16 {
    let numbers: Vec<u16> = name.split('-').filter_map(|n| n.parse().ok()).collect();
    let place = match numbers[..] {
        [group, member] => 10 * group + member,
        _ => numbers[0] - 1,
    };
    up.ports.base + 3000 + place
}

/// Sends bytes, and returns all that comes back.
pub fn exchange(port: u16, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream
        .set_read_timeout(Some(Duration::from_secs(40)))
        .ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = Vec::new();
    // A server that refuses a request before its end resets the connection after its response.
    let _ = stream.read_to_end(&mut response);
    String::from_utf8(response).ok()
}

/// The status and the body; `None` if nothing answers.
pub fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let response = exchange(port, &format!("GET {path} HTTP/1.0\r\n\r\n"))?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// The text of `/metrics`.
pub struct Scrape(pub String);

impl Scrape {
    pub fn of(port: u16) -> Scrape {
        let (status, text) = get(port, "/metrics").expect("the port answers");
        assert_eq!(status, 200, "{text}");
        Scrape(text)
    }

    /// The sum of the series with this name whose labels include all of `labels`, written as
    /// `a=b c=d`. `None` if there is none.
    pub fn find(&self, name: &str, labels: &str) -> Option<f64> {
        let value = |line: &str| {
            let (has, value) = line
                .strip_prefix(name)?
                .strip_prefix('{')?
                .split_once("} ")?;
            let has = has.replace('"', "");
            let mut wanted = labels.split_whitespace();
            let fits = wanted.all(|label| has.split(',').any(|one| one == label));
            fits.then(|| value.parse::<f64>().expect("a number"))
        };
        self.0.lines().filter_map(value).reduce(|a, b| a + b)
    }

    /// The same, if there must be one.
    pub fn sum(&self, name: &str, labels: &str) -> f64 {
        let found = self.find(name, labels);
        found.unwrap_or_else(|| panic!("no {name} with {labels:?} in\n{}", self.0))
    }
}
