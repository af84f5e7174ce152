//! A connection with [our own TLS](super::tls), for the commands of the `redis` package. That takes
//! only certificates as the public web has them.

use super::tls::explained;
use redis::{ConnectionLike, ErrorKind, Parser, RedisConnectionInfo, RedisResult, Value, cmd};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Secure {
    stream: StreamOwned<ClientConnection, TcpStream>,
    parser: Parser,
    database: i64,
}

impl Secure {
    pub fn connect(
        (host, port): (&str, u16),
        tls: Arc<ClientConfig>,
        login: &RedisConnectionInfo,
        timeout: Duration,
    ) -> RedisResult<Secure> {
        let mut socket = Err(io::ErrorKind::NotFound.into());
        for address in (host, port).to_socket_addrs()? {
            socket = socket.or_else(|_: io::Error| TcpStream::connect_timeout(&address, timeout));
        }
        let mut socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session = ClientConnection::new(tls, name).map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket).map_err(explained)?;
        }
        let mut own = Secure {
            stream: StreamOwned::new(session, socket),
            parser: Parser::new(),
            database: login.db(),
        };
        if let Some(password) = login.password() {
            match cmd("AUTH")
                .arg(login.username())
                .arg(password)
                .exec(&mut own)
            {
                Err(error) if error.code().is_some() => {
                    return Err((ErrorKind::AuthenticationFailed, "the login is refused").into());
                }
                other => other?,
            }
        }
        if login.db() != 0 {
            cmd("SELECT").arg(login.db()).exec(&mut own)?;
        }
        Ok(own)
    }
}

impl ConnectionLike for Secure {
    fn req_packed_command(&mut self, command: &[u8]) -> RedisResult<Value> {
        Ok(self.req_packed_commands(command, 0, 1)?.remove(0))
    }

    fn req_packed_commands(
        &mut self,
        commands: &[u8],
        skipped: usize,
        count: usize,
    ) -> RedisResult<Vec<Value>> {
        self.stream.write_all(commands)?;
        self.stream.flush()?;
        let all = (0..skipped + count).map(|_| self.parser.parse_value(&mut self.stream));
        Ok(all.collect::<RedisResult<Vec<_>>>()?.split_off(skipped))
    }

    fn get_db(&self) -> i64 {
        self.database
    }

    fn check_connection(&mut self) -> bool {
        cmd("PING").exec(self).is_ok()
    }

    fn is_open(&self) -> bool {
        true
    }
}
