//! A TCP port at all addresses of a name.

use super::names::Names;
use super::socket::lengthen_backlog;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use tokio::net::{TcpListener, TcpStream};
use tracing::info;

/// Listens at every address of a name that this machine has.
pub struct Listener {
    /// Not empty.
    sockets: Vec<TcpListener>,
    addr: SocketAddr,
    /// Counts the calls of `accept`. Each begins with the next socket, so none is starved.
    turn: AtomicUsize,
}

impl Listener {
    /// Listens on `addr` ("host:port"). The error names the address.
    pub async fn bind(addr: &str) -> io::Result<Listener> {
        let bound = match Names::system().find(addr).await {
            Ok(found) => Listener::bind_all(found.list).await,
            Err(why) => Err(io::Error::other(why)),
        };
        bound.map_err(|e| io::Error::new(e.kind(), format!("cannot listen on {addr}: {e}")))
    }

    /// Leaves out the addresses that cannot be bound, such as `::1` on a machine without IPv6. But
    /// a port that is in use at one of them is an error: some clients would reach another program.
    async fn bind_all(mut addresses: Vec<SocketAddr>) -> io::Result<Listener> {
        addresses.sort_by_key(|address| address.ip().to_canonical().is_loopback());
        let (mut sockets, mut left_out) = (Vec::new(), Vec::new());
        let mut first: Option<SocketAddr> = None;
        for mut address in addresses {
            // For port 0, all get the port that the system has chosen for the first.
            address.set_port(first.unwrap_or(address).port());
            match TcpListener::bind(address).await {
                Ok(socket) => {
                    lengthen_backlog(&socket)?;
                    first = first.or(Some(socket.local_addr()?));
                    sockets.push(socket);
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(error),
                Err(error) => left_out.push((address, error)),
            }
        }
        let Some(addr) = first else {
            let error = left_out.into_iter().next().map(|(_, error)| error);
            return Err(error.unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()));
        };
        for (address, error) in left_out {
            info!("listening on {addr}, but not on {address} of the same name: {error}");
        }
        Ok(Listener {
            sockets,
            addr,
            turn: AtomicUsize::new(0),
        })
    }

    /// One of its addresses, with the actual port when port 0 was asked for. It is a loopback
    /// address only if all are.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// The next connection at any of its addresses, and the peer.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut waits = Vec::new();
        for socket in &self.sockets {
            waits.push(Box::pin(socket.accept()));
        }
        waits.rotate_left(self.turn.fetch_add(1, Ordering::Relaxed) % self.sockets.len());
        poll_fn(|cx| {
            let mut polled = waits.iter_mut().map(|wait| wait.as_mut().poll(cx));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

// Other systems have only one loopback address of IPv4.
#[cfg(all(test, target_os = "linux", not(madsim)))]
mod tests {
    use super::*;
    use crate::testing::block_on_test;

    fn at(hosts: &[&str], port: u16) -> Vec<SocketAddr> {
        let address = |host: &&str| SocketAddr::new(host.parse().unwrap(), port);
        hosts.iter().map(address).collect()
    }

    /// Reserved for documentation, so no machine has it.
    const FOREIGN: &str = "2001:db8::1";

    #[test]
    fn every_address_that_the_machine_has_takes_connections() {
        block_on_test(async {
            let all = at(&[FOREIGN, "127.0.0.1", "127.0.0.2"], 0);
            let listener = Listener::bind_all(all).await.unwrap();
            for address in at(&["127.0.0.2", "127.0.0.1"], listener.local_addr().port()) {
                let _client = TcpStream::connect(address).await.unwrap();
                let (accepted, _) = listener.accept().await.unwrap();
                assert_eq!(accepted.local_addr().unwrap(), address);
            }
            assert!(Listener::bind_all(at(&[FOREIGN], 0)).await.is_err());
        });
    }

    #[test]
    fn a_port_that_is_in_use_at_one_address_is_an_error() {
        block_on_test(async {
            let other = Listener::bind("127.0.0.2:0").await.unwrap();
            let all = at(&["127.0.0.1", "127.0.0.2"], other.local_addr().port());
            let error = Listener::bind_all(all).await.err().unwrap();
            assert_eq!(error.kind(), ErrorKind::AddrInUse);
        });
    }
}
