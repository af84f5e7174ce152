//! Links whose names are slow, dead or changing, on real sockets.

use super::*;
use crate::clock::sleep;
use crate::net::{BoxFuture, CallError, Hello, Limits, Link, Server, Service};
use crate::testing::block_on_test;
use bytes::Bytes;
use std::sync::Condvar;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const LONG: Duration = Duration::from_secs(20);

/// Answers every call with its number.
struct Numbered(u8);

impl Service for Numbered {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        Ok(Hello::client())
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, _: &Hello, _: u8, _: Duration, _: Bytes) -> BoxFuture<Bytes> {
        Box::pin(std::future::ready(vec![self.0].into()))
    }
}

async fn server(number: u8) -> SocketAddr {
    let server = Server::bind("127.0.0.1:0", Limits::default()).await;
    let server = server.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve(Arc::new(Numbered(number))));
    address
}

/// A name service. While it has no answer, lookups hang. An empty answer is a failure.
#[derive(Default)]
struct Dns {
    answer: Mutex<Option<Vec<SocketAddr>>>,
    changed: Condvar,
    lookups: Mutex<usize>,
}

impl Dns {
    fn start() -> (Arc<Dns>, Arc<Names>) {
        let dns = Arc::<Dns>::default();
        let asked = dns.clone();
        let resolver = move |_: &str| {
            *lock(&asked.lookups) += 1;
            let answer = asked
                .changed
                .wait_while(lock(&asked.answer), |a| a.is_none());
            let found = answer.unwrap().clone().filter(|found| !found.is_empty());
            found.ok_or_else(|| io::Error::other("the resolver is down"))
        };
        (dns, Names::new(Box::new(resolver)))
    }

    fn set(&self, answer: Option<&[SocketAddr]>) {
        *lock(&self.answer) = answer.map(<[_]>::to_vec);
        self.changed.notify_all();
    }
}

fn link(names: &Arc<Names>, connect_timeout: Duration) -> Link {
    let limits = Limits {
        connect_timeout,
        ..Limits::default()
    };
    let (hello, check) = (Arc::new(Hello::client), Arc::new(|_: &Hello| Ok(())));
    Link::with_names("db:1".into(), limits, hello, check, names.clone())
}

async fn ask(link: &Link, deadline: Duration) -> Result<u8, CallError> {
    Ok(link.call(0, Bytes::new(), deadline).await?[0])
}

/// Waits until a new link reaches the server with this number.
async fn leads_to(names: &Arc<Names>, number: u8) {
    let tries = async {
        while ask(&link(names, LONG), LONG).await != Ok(number) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, tries).await.expect("the server is reached");
}

#[test]
fn a_lookup_may_take_longer_than_a_connection() {
    block_on_test(async {
        let ((dns, names), address) = (Dns::start(), server(1).await);
        let limit = Duration::from_secs(1);
        tokio::spawn(async move {
            sleep(2 * limit).await;
            dns.set(Some(&[address]));
        });
        assert_eq!(ask(&link(&names, limit), LONG).await, Ok(1));
    });
}

#[test]
fn a_single_call_can_wait_for_the_lookup_before_its_deadline_begins() {
    block_on_test(async {
        let ((dns, names), address) = (Dns::start(), server(1).await);
        let (link, late) = (link(&names, LONG), dns.clone());
        tokio::spawn(async move {
            sleep(Duration::from_millis(100)).await;
            late.set(Some(&[address]));
        });
        link.look_up(LONG).await;
        dns.set(None);
        assert_eq!(ask(&link, LONG).await, Ok(1));
    });
}

#[test]
fn callers_that_give_up_leave_one_lookup_whose_result_counts() {
    block_on_test(async {
        let ((dns, names), address) = (Dns::start(), server(1).await);
        for _ in 0..20 {
            let asked = ask(&link(&names, LONG), Duration::from_millis(5)).await;
            assert!(matches!(asked, Err(CallError::NotSent { .. })), "{asked:?}");
        }
        dns.set(Some(&[address]));
        while lock(&names.state).threads > 0 {
            sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(*lock(&dns.lookups), 1);
        dns.set(None);
        assert_eq!(ask(&link(&names, LONG), LONG).await, Ok(1));
    });
}

#[test]
fn a_name_is_remembered_while_the_resolver_is_down_and_followed_when_it_changes() {
    block_on_test(async {
        let (dns, names) = Dns::start();
        dns.set(Some(&[]));
        let error = ask(&link(&names, LONG), LONG).await.unwrap_err();
        assert!(error.to_string().contains("resolver is down"), "{error}");
        dns.set(Some(&[server(1).await]));
        leads_to(&names, 1).await;
        dns.set(Some(&[]));
        leads_to(&names, 1).await;
        // The first server still runs.
        dns.set(Some(&[server(2).await]));
        leads_to(&names, 2).await;
    });
}

#[test]
fn silent_addresses_do_not_hold_up_a_good_one_which_is_first_from_then_on() {
    block_on_test(async {
        let (dns, names) = Dns::start();
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (silent, good) = (silent.local_addr().unwrap(), server(1).await);
        dns.set(Some(&[silent, good]));
        assert_eq!(ask(&link(&names, 10 * LONG), LONG).await, Ok(1));
        assert_eq!(names.find("db:1").await.unwrap().list, [good, silent]);
    });
}

#[test]
fn hanging_lookups_take_a_limited_number_of_threads() {
    block_on_test(async {
        let (dns, names) = Dns::start();
        let all = (0..2 * MAX_LOOKUPS).map(|n| names.start(&format!("db{n}:1")).0);
        let all: Vec<_> = all.collect();
        assert_eq!(lock(&names.state).threads, MAX_LOOKUPS);
        dns.set(Some(&[]));
        for mut ended in all {
            timeout(LONG, ended.changed()).await.unwrap().unwrap_err();
        }
    });
}

#[test]
fn the_families_take_turns() {
    let [a, b, x, y] = ["[::1]:1", "[::1]:2", "127.0.0.1:1", "127.0.0.1:2"];
    let [a, b, x, y] = [a, b, x, y].map(|text| text.parse().unwrap());
    assert_eq!(in_order(vec![a, b, a, x, y], None), [a, x, b, y]);
    assert_eq!(in_order(vec![a, b, x, y], Some(y)), [y, a, x, b]);
}

/// Redis looks for the end of a line only as far as the first zero byte, which a hello has early.
#[test]
fn a_port_of_redis_is_recognised_although_it_does_not_answer_a_hello() {
    block_on_test(async {
        let (dns, names) = Dns::start();
        let redis = TcpListener::bind("127.0.0.1:0").await.unwrap();
        dns.set(Some(&[redis.local_addr().unwrap()]));
        tokio::spawn(async move {
            while let Ok((stream, _)) = redis.accept().await {
                tokio::spawn(async move {
                    let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
                    while let Ok(1..) = stream.read_until(b'\n', &mut line).await {
                        if !line.contains(&0) {
                            let _ = stream.write_all(b"-ERR unknown command\r\n").await;
                        }
                    }
                });
            }
        });
        let error = ask(&link(&names, 10 * LONG), LONG).await.unwrap_err();
        assert!(matches!(error, CallError::Refused { .. }), "{error}");
        assert!(error.to_string().contains("clients of Redis"), "{error}");
    });
}
