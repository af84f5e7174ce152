//! A server, links and hand-made frames for the network tests, on loopback, real and simulated.
#![allow(dead_code)]

use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use world::clock::now;
use world::net::{
    BoxFuture, HEADER, Head, Hello, Kind, Limits, Link, PROTOCOL, Server, Service, header,
};

pub const SECOND: Duration = Duration::from_secs(1);
/// Any free port. Simulation needs a fixed one: its first free port could also be given to a
/// client.
pub const ANY: &str = if cfg!(madsim) {
    "127.0.0.1:7000"
} else {
    "127.0.0.1:0"
};
pub const MS: Duration = Duration::from_millis(1);

/// Answers with the body.
pub const ECHO: u8 = 0;
/// Answers with the body after as many milliseconds as it says.
pub const SLOW: u8 = 1;
/// Answers with the deadline that the service received, in milliseconds.
pub const DEADLINE: u8 = 2;
/// Answers with as many bytes as the body says.
pub const LARGE: u8 = 3;
/// Never answers.
pub const NEVER: u8 = 4;
/// Answers with the body at the second poll.
pub const YIELD: u8 = 5;
/// Answers with as many bytes as the body says, and counts when they are dropped.
pub const COUNTED: u8 = 6;

/// Mail is sent back, if the link takes any.
pub const BACK: u8 = 7;

pub fn hello(node: u64) -> Hello {
    Hello {
        protocol: PROTOCOL,
        cluster: None,
        group: Some(1),
        node,
        disk: 7,
        boot: 1,
        nonce: 2,
        to: None,
        before: Vec::new(),
        level: 1,
        address: String::new(),
        era: 0,
        next: 0,
        registered: false,
        ..Hello::client()
    }
}

/// A client's hello.
pub fn client() -> Hello {
    Hello {
        group: None,
        disk: 0,
        ..hello(0)
    }
}

#[derive(Default)]
pub struct Seen {
    pub mail: Vec<Bytes>,
    pub calls: Vec<Bytes>,
    /// Requests in service: now, and at most so far.
    pub running: usize,
    pub most_running: usize,
    /// Requests that were dropped unfinished.
    pub dropped: usize,
    /// Replies of [`COUNTED`] that were dropped.
    pub released: usize,
}

/// The bytes of a reply that reports when it is dropped.
struct Counted(Vec<u8>, Arc<Mutex<Seen>>);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.lock().unwrap().released += 1;
    }
}

/// The service of a test's server, and what it saw.
#[derive(Clone, Default)]
pub struct TestService {
    pub seen: Arc<Mutex<Seen>>,
    /// Refuses every hello for this reason.
    pub refuse: Option<String>,
}

/// Counts a request as ended when dropped. The second field says whether it was answered.
struct InService(Arc<Mutex<Seen>>, bool);

impl Drop for InService {
    fn drop(&mut self) {
        let mut seen = self.0.lock().unwrap();
        seen.running -= 1;
        seen.dropped += usize::from(!self.1);
    }
}

pub fn number(body: &[u8]) -> u64 {
    u64::from_le_bytes(body.try_into().unwrap())
}

pub fn bytes(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_le_bytes())
}

impl Service for TestService {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        match &self.refuse {
            None => Ok(hello(100)),
            Some(reason) => Err(reason.clone()),
        }
    }
    fn mail(&self, peer: &Hello, channel: u8, body: Bytes) {
        if channel == BACK && peer.origin.way_back.mail(channel, body.clone()) {
            return;
        }
        self.seen.lock().unwrap().mail.push(body);
    }
    fn call(&self, _: &Hello, channel: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        let seen = self.seen.clone();
        {
            let mut seen = seen.lock().unwrap();
            seen.calls.push(body.clone());
            seen.running += 1;
            seen.most_running = seen.most_running.max(seen.running);
        }
        let request = InService(seen, false);
        Box::pin(async move {
            let mut request = request;
            let answer = match channel {
                SLOW => {
                    sleep(MS * number(&body) as u32).await;
                    body
                }
                DEADLINE => bytes(deadline.as_millis() as u64),
                COUNTED => {
                    let seen = request.0.clone();
                    Bytes::from_owner(Counted(vec![7; number(&body) as usize], seen))
                }
                LARGE => Bytes::from(vec![7; number(&body) as usize]),
                YIELD => {
                    tokio::task::yield_now().await;
                    body
                }
                NEVER => std::future::pending().await,
                _ => body,
            };
            request.1 = true;
            answer
        })
    }
}

/// A running server. Stops when dropped.
pub struct Running {
    pub addr: SocketAddr,
    pub service: TestService,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub async fn serve_at(addr: &str, limits: Limits, service: TestService) -> Running {
    // The port of a server that just stopped is free again only when its tasks have been dropped.
    let started = now();
    let server = loop {
        match Server::bind(addr, limits.clone()).await {
            Ok(server) => break server,
            Err(e) if started.elapsed() < 10 * SECOND => drop(e),
            Err(e) => panic!("{e}"),
        }
        sleep(MS).await;
    };
    let addr = server.local_addr();
    let task = tokio::spawn(server.serve(Arc::new(service.clone())));
    Running {
        addr,
        service,
        task,
    }
}

pub async fn serve(limits: Limits) -> Running {
    serve_at(ANY, limits, TestService::default()).await
}

pub fn link_to(addr: SocketAddr, limits: Limits) -> Link {
    Link::new(
        addr.to_string(),
        limits,
        Arc::new(|| hello(1)),
        Arc::new(|_| Ok(())),
    )
}

/// Waits until `done`, for at most ten seconds. `what` completes "not within 10 s: …".
pub async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let started = now();
    while !done() {
        assert!(started.elapsed() < 10 * SECOND, "not within 10 s: {what}");
        sleep(MS).await;
    }
}

/// Waits for the end of a stream. False when it is still open after `time`.
pub async fn ends_within(stream: &mut TcpStream, time: Duration) -> bool {
    let mut rest = Vec::new();
    // An error, such as a reset, ends the stream too.
    tokio::time::timeout(time, stream.read_to_end(&mut rest))
        .await
        .is_ok()
}

/// Connects and exchanges hellos by hand, as node 1.
pub async fn raw(addr: SocketAddr) -> TcpStream {
    raw_as(addr, &hello(1)).await.expect("a hello")
}

/// Connects and exchanges hellos by hand. The error is the reason of a refusal, or empty when the
/// connection ended without one.
pub async fn raw_as(addr: SocketAddr, own: &Hello) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(addr).await.map_err(|_| String::new())?;
    greet(stream, own).await
}

/// Exchanges hellos by hand on an open stream.
pub async fn greet(mut stream: TcpStream, own: &Hello) -> Result<TcpStream, String> {
    let none = |_| String::new();
    send_raw(&mut stream, &frame(Kind::Hello, &own.to_bytes())).await;
    let mut header = [0; HEADER];
    stream.read_exact(&mut header).await.map_err(none)?;
    let mut body = vec![0; header[4] as usize];
    stream.read_exact(&mut body).await.map_err(none)?;
    if header[1] == Kind::Refused as u8 {
        return Err(String::from_utf8(body).unwrap());
    }
    assert_eq!(header[1], Kind::Hello as u8);
    assert_eq!(Hello::from_bytes(&body).unwrap(), hello(100));
    Ok(stream)
}

/// The bytes of a request.
pub fn request(channel: u8, id: u64, body: &[u8]) -> Vec<u8> {
    let head = Head {
        kind: Kind::Request,
        channel,
        id,
        deadline_ms: 60_000,
    };
    [&header(head, body)[..], body].concat()
}

/// The bytes of a frame without id and deadline.
pub fn frame(kind: Kind, body: &[u8]) -> Vec<u8> {
    [&header(Head::plain(kind, 0), body)[..], body].concat()
}

/// Sends bytes. Errors are ignored, because the peer may close the connection at the first wrong
/// byte.
pub async fn send_raw(stream: &mut TcpStream, bytes: &[u8]) {
    let _ = stream.write_all(bytes).await;
    let _ = stream.flush().await;
}
