//! Makes spans of the commands of a Redis connection.

use super::log::Log;
use crate::campaign::span::{KEY_BYTES, Kind, Span, key_name};
use crate::history::short;
use bytes::Bytes;
use kv_redis::Reply;
use std::collections::VecDeque;
use world::observe;

/// Characters of a command that reports show, and of each of its words.
const COMMAND: usize = 120;
const WORD: usize = 32;

/// The commands of a connection that have no reply yet.
#[derive(Default)]
pub struct Commands(VecDeque<Unanswered>);

struct Unanswered {
    span: observe::Span,
    /// Its first word.
    name: Bytes,
    /// How many replies it still gets.
    replies: usize,
}

/// One command, or all from a `MULTI` to its `EXEC`, for the server at an address.
pub(super) struct Sent(String, Vec<Vec<Bytes>>);

/// The words of an encoded command, as far as it is well formed.
fn words(command: &Bytes) -> Vec<Bytes> {
    let line = |at: usize| {
        let rest = command.get(at..)?;
        let len = rest.iter().position(|byte| *byte == b'\r')?;
        let number = str::from_utf8(rest.get(1..len)?)
            .ok()?
            .parse::<u32>()
            .ok()?;
        Some((at + len + 2, number as usize))
    };
    let (mut words, mut at) = (Vec::new(), line(0).map_or(command.len(), |(end, _)| end));
    while let Some((from, len)) = line(at).filter(|(from, len)| from + len <= command.len()) {
        words.push(command.slice(from..from + len));
        at = from + len + 2;
    }
    words
}

fn is(command: &[Bytes], name: &str) -> bool {
    (command.first()).is_some_and(|own| own.eq_ignore_ascii_case(name.as_bytes()))
}

impl Commands {
    /// Notes commands that are sent in one piece.
    pub fn sent(&mut self, address: &str, commands: &[Bytes]) {
        if !observe::is_recording() {
            return;
        }
        let mut all = Vec::from_iter(commands.iter().map(words)).into_iter();
        while let Some(first) = all.as_slice().first() {
            let exec = all.as_slice().iter().position(|one| is(one, "EXEC"));
            let replies = 1 + exec.filter(|_| is(first, "MULTI")).unwrap_or(0);
            let name = first.first().cloned().unwrap_or_default();
            let sent = Sent(address.into(), all.by_ref().take(replies).collect());
            self.0.push_back(Unanswered {
                span: world::span!(&sent),
                name,
                replies,
            });
        }
    }

    /// Notes what has come from the server, which need not be a reply.
    pub fn answered(&mut self, reply: &Reply, is_push: bool) {
        let Some(next) = self.0.front_mut() else {
            return;
        };
        let kind: &[u8] = match reply {
            Reply::Array(parts) => match &parts[..] {
                [Reply::Bulk(kind), _, _, ..] => kind,
                _ => b"",
            },
            _ => b"",
        };
        let is_news = is_push || kind.ends_with(b"message") || kind.ends_with(b"subscribe");
        if is_news && !next.name.eq_ignore_ascii_case(kind) {
            return;
        }
        next.replies -= 1;
        if next.replies == 0
            && let Some(Unanswered { span, .. }) = self.0.pop_front()
        {
            span.end(&match reply {
                Reply::Simple(text) | Reply::Error(text) => key_name(text.as_bytes()),
                other => short(other).chars().take(2 * WORD).collect(),
            });
        }
    }
}

pub(super) fn span(log: &Log, Sent(address, commands): &Sent) -> Span {
    let mut text = String::new();
    for (place, word) in commands.iter().flat_map(|words| words.iter().enumerate()) {
        if text.len() > COMMAND {
            text += " …";
            break;
        }
        text += match (text.is_empty(), place) {
            (true, _) => "",
            (false, 0) => "; ",
            (false, _) => " ",
        };
        text += &key_name(&word[..word.len().min(WORD)]);
        text.extend((word.len() > WORD).then_some('…'));
    }
    let arguments = commands.iter().flat_map(|words| words.iter().skip(1));
    let keys = arguments.filter(|word| word.len() <= KEY_BYTES);
    Span {
        server: log.server(address),
        keys: keys.map(|word| key_name(word)).collect(),
        ..log.here(Kind::Command, text)
    }
}
