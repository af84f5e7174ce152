//! A connection to a server that speaks Redis: commands out, the bytes of each reply in.

use bytes::Bytes;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

pub struct Wire {
    stream: TcpStream,
    /// What arrived behind the last reply.
    buffer: Vec<u8>,
}

impl Wire {
    pub fn connect(address: &str) -> Wire {
        let stream = TcpStream::connect(address).expect("a server listens there");
        let timeout = Some(Duration::from_secs(60));
        stream.set_read_timeout(timeout).expect("a timeout");
        Wire {
            stream,
            buffer: Vec::new(),
        }
    }

    /// Sends commands at once and reads as many replies.
    pub fn ask(&mut self, commands: &[Vec<Bytes>]) -> Vec<Vec<u8>> {
        self.send_commands(commands);
        let replies: Option<Vec<_>> = commands.iter().map(|_| self.reply()).collect();
        replies.expect("the server answers each command")
    }

    pub fn send_commands(&mut self, commands: &[Vec<Bytes>]) {
        let mut out = Vec::new();
        for command in commands {
            out.extend(format!("*{}\r\n", command.len()).bytes());
            for argument in command {
                out.extend(format!("${}\r\n", argument.len()).bytes());
                out.extend_from_slice(argument);
                out.extend_from_slice(b"\r\n");
            }
        }
        self.send(&out);
    }

    pub fn send(&mut self, bytes: &[u8]) {
        // A server that has closed the connection answers nothing more: `reply` says so.
        let _ = self.stream.write_all(bytes);
    }

    /// The next reply; `None` when the server closed the connection.
    pub fn reply(&mut self) -> Option<Vec<u8>> {
        let mut chunk = vec![0; 64 << 10];
        loop {
            if let Some(end) = end(&self.buffer, 0) {
                let rest = self.buffer.split_off(end);
                return Some(std::mem::replace(&mut self.buffer, rest));
            }
            // A server that closes with bytes unread resets the connection.
            match self.stream.read(&mut chunk) {
                Ok(0) => return None,
                Ok(read) => self.buffer.extend_from_slice(&chunk[..read]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return None,
                Err(error) => panic!("no reply: {error}"),
            }
        }
    }
}

/// Bytes as text of bounded length.
pub fn shown(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string().chars().take(300).collect()
}

/// A reply without the size and the limit that Holdfast adds to Redis's refusal of too much.
pub fn without_size(reply: &[u8]) -> Vec<u8> {
    let cut = || {
        let (line, rest) = std::str::from_utf8(reply).ok()?.split_once("\r\n")?;
        let (words, figures) = line.strip_prefix('-')?.rsplit_once(": ")?;
        let (size, limit) = figures.split_once(" bytes, and the limit is ")?;
        (size.parse::<u64>().ok()? > limit.parse().ok()?).then(|| format!("-{words}\r\n{rest}"))
    };
    cut().map_or_else(|| reply.to_vec(), String::into_bytes)
}

/// Reports a difference.
pub fn print(command: &str, redis: &[u8], other: &[u8]) {
    println!(
        "{}\n  redis: {}\n  other: {}",
        command.chars().take(300).collect::<String>(),
        shown(redis),
        shown(other)
    );
}

/// Where the reply that begins here ends, when all of it has arrived.
fn end(bytes: &[u8], start: usize) -> Option<usize> {
    let line = bytes[start..].windows(2).position(|two| two == b"\r\n")? + start;
    let next = line + 2;
    let count = || {
        let text = std::str::from_utf8(&bytes[start + 1..line]).ok()?;
        text.parse::<i64>().ok()
    };
    match bytes[start] {
        b'$' | b'=' => match count()? {
            -1 => Some(next),
            len => (bytes.len() >= next + len as usize + 2).then_some(next + len as usize + 2),
        },
        kind @ (b'*' | b'~' | b'%' | b'>') => {
            let elements = if kind == b'%' { 2 * count()? } else { count()? };
            (0..elements.max(0)).try_fold(next, |at, _| {
                if at < bytes.len() {
                    end(bytes, at)
                } else {
                    None
                }
            })
        }
        _ => Some(next),
    }
}
