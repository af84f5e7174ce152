//! MONITOR: connections that are sent a line for each command of the port.
//!
//! No command waits for a monitor. One that falls behind is closed, because it could not tell which
//! lines it has missed.

use super::words::abridged;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use world::account::{Account, Charge, Use};
use world::clock::unix_ms;
use world::sync::lock;

/// Monitors of one port. Beyond it, MONITOR is refused.
const MAX_MONITORS: usize = 16;
/// Bytes of lines that wait for one monitor. Beyond it, or beyond what the account has left for
/// messages, it is closed. Monitors share the lines, but each is charged for them.
const MAX_BEHIND: usize = 4 << 20;
/// Bytes charged for a line besides its text.
const OVERHEAD: usize = 48;
/// Words of a line beyond which they are abridged.
const LINE_WORDS: usize = 512;
/// Bytes of all words of a line beyond which they are abridged.
const LINE_BYTES: usize = 64 << 10;

/// The monitors of a port, by the ids of their connections.
#[derive(Default)]
pub(in crate::redis) struct Monitors {
    any: AtomicBool,
    feeds: Mutex<BTreeMap<u64, Feed>>,
}

/// The lines for one monitor. Clones share them.
#[derive(Clone)]
pub(in crate::redis) struct Feed(Arc<Mutex<Lines>>);

struct Lines {
    waiting: VecDeque<Arc<str>>,
    /// Their bytes.
    bytes: usize,
    memory: Charge,
    has_missed: bool,
    waker: Option<Waker>,
}

impl Lines {
    fn settle(&mut self) {
        if self.waiting.is_empty() {
            (self.waiting, self.bytes) = Default::default();
        }
        self.memory.set(self.bytes + OVERHEAD * self.waiting.len());
    }
}

impl Monitors {
    /// The error says why there is no room.
    pub(in crate::redis) fn add(&self, id: u64, account: &Account) -> Result<Feed, String> {
        let mut feeds = lock(&self.feeds);
        if feeds.len() >= MAX_MONITORS && !feeds.contains_key(&id) {
            return Err(format!("a port has at most {MAX_MONITORS} monitors"));
        }
        self.any.store(true, Ordering::Relaxed);
        let feed = feeds.entry(id).or_insert_with(|| Feed::new(account));
        Ok(feed.clone())
    }

    pub(in crate::redis) fn remove(&self, id: u64) {
        let mut feeds = lock(&self.feeds);
        feeds.remove(&id);
        self.any.store(!feeds.is_empty(), Ordering::Relaxed);
    }

    pub(in crate::redis) fn any(&self) -> bool {
        self.any.load(Ordering::Relaxed)
    }

    /// Shows a command of the client at `peer` to all of them.
    pub(in crate::redis) fn show(&self, database: u8, peer: &str, words: &[Bytes]) {
        let line: Arc<str> = line(unix_ms(), database, peer, words).into();
        for feed in lock(&self.feeds).values() {
            feed.push(&line);
        }
    }
}

impl Feed {
    fn new(account: &Account) -> Feed {
        Feed(Arc::new(Mutex::new(Lines {
            waiting: VecDeque::new(),
            bytes: 0,
            memory: account.charge(Use::Messages),
            has_missed: false,
            waker: None,
        })))
    }

    fn push(&self, line: &Arc<str>) {
        let mut lines = lock(&self.0);
        let left = lines.memory.account().left_for_messages(0).unwrap_or(0);
        lines.has_missed |= lines.bytes > left || lines.bytes + line.len() > MAX_BEHIND;
        lines.bytes += line.len();
        match lines.has_missed {
            true => lines.waiting.clear(),
            false => lines.waiting.push_back(line.clone()),
        }
        lines.settle();
        if let Some(waker) = lines.waker.take() {
            waker.wake();
        }
    }

    /// Takes lines until they have `most` bytes. `Ready(None)`: the monitor has fallen behind. The
    /// task is woken by the next line in any case.
    pub(in crate::redis) fn poll(
        &self,
        most: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Vec<Arc<str>>>> {
        let mut lines = lock(&self.0);
        if lines.has_missed {
            return Poll::Ready(None);
        }
        lines.waker = Some(cx.waker().clone());
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < most
            && let Some(line) = lines.waiting.pop_front()
        {
            bytes += line.len();
            taken.push(line);
        }
        lines.bytes -= bytes;
        lines.settle();
        match taken.is_empty() {
            true => Poll::Pending,
            false => Poll::Ready(Some(taken)),
        }
    }
}

/// A line as Redis writes it: each word in quotes, and all but printable ASCII escaped.
fn line(unix_ms: i64, database: u8, peer: &str, words: &[Bytes]) -> String {
    let mut line = format!(
        "{}.{:03}000 [{database} {peer}]",
        unix_ms / 1000,
        unix_ms % 1000
    );
    let fits = words.iter().map(Bytes::len).sum::<usize>() <= LINE_BYTES;
    let longest = if fits {
        LINE_BYTES
    } else {
        LINE_BYTES / words.len().min(LINE_WORDS)
    };
    for word in abridged(words, LINE_WORDS, longest) {
        line.push_str(" \"");
        for byte in word {
            match byte {
                b'"' | b'\\' => line.extend(['\\', byte.into()]),
                b'\n' => line.push_str("\\n"),
                b'\r' => line.push_str("\\r"),
                b'\t' => line.push_str("\\t"),
                0x07 => line.push_str("\\a"),
                0x08 => line.push_str("\\b"),
                b' '..=b'~' => line.push(byte.into()),
                _ => {
                    let _ = write!(line, "\\x{byte:02x}");
                }
            }
        }
        line.push('"');
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_charged_and_a_monitor_is_closed_when_the_account_has_no_more() {
        let (account, line) = (Account::new(1 << 20), Arc::from("x".repeat(1000)));
        let [quick, slow] = [(); 2].map(|()| Feed::new(&account));
        let (cx, mut most) = (&mut Context::from_waker(Waker::noop()), 0);
        for _ in 0..1000 {
            [&quick, &slow].iter().for_each(|feed| feed.push(&line));
            most = most.max(account.used());
            assert_eq!(quick.poll(1, cx), Poll::Ready(Some(vec![line.clone()])));
        }
        assert!((200_000..1 << 19).contains(&most), "{most}");
        assert_eq!((slow.poll(1, cx), account.used()), (Poll::Ready(None), 0));
    }

    #[test]
    fn a_value_cannot_forge_a_line() {
        let words = [&b"set"[..], b"a\"\\", b"\r\n+1\xff\x07"].map(Bytes::from_static);
        let expected = r#"12.034000 [0 a:1] "set" "a\"\\" "\r\n+1\xff\a""#;
        assert_eq!(line(12_034, 0, "a:1", &words), expected);
    }

    #[test]
    fn a_line_is_bounded() {
        let long = vec![Bytes::from(vec![0; 1 << 20]); 3];
        assert!(line(0, 0, "a:1", &long).len() < 5 * LINE_BYTES);
        let many = vec![Bytes::from(vec![0; 200]); 10_000];
        assert!(line(0, 0, "a:1", &many).len() < 5 * LINE_BYTES);
    }
}
