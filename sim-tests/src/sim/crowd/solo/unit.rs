//! Commands in a wrapping, their form on the wire, and when two replies to one are the same.

use crate::sim::redis::{command, parse};
use bytes::{Bytes, BytesMut};
use kv_redis::table::{self, Command as Row};
use kv_redis::{Protocol, Reply};

/// Carries out the commands in its arguments, each behind the number of its words.
const SCRIPT: &str = "local all, at = {}, 1 while at <= #ARGV do local n = tonumber(ARGV[at]) \
    all[#all + 1] = redis.pcall(unpack(ARGV, at + 1, at + n)) at = at + n + 1 end return all";
/// A number from here on is a deadline. Other numbers that depend on the time are ages.
const DEADLINE: i64 = 500_000;

#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) words: Vec<Bytes>,
    /// Its numbers or its order depend on the time or on chance.
    pub(super) is_blurred: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wrapping {
    /// One command.
    Plain,
    Multi,
    /// A script that declares so many of its keys.
    Script(usize),
    /// One without any, in a `MULTI`.
    ScriptInMulti,
}

/// Commands that take effect together.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    pub(super) wrapping: Wrapping,
    pub(super) protocol: Protocol,
    pub(super) commands: Vec<Command>,
}

impl Command {
    /// One whose words are separated by spaces.
    pub(super) fn of(line: &str) -> Command {
        Command {
            words: line.split(' ').map(|word| word.to_owned().into()).collect(),
            is_blurred: line.starts_with("pttl"),
        }
    }

    pub(super) fn row(&self) -> &'static Row {
        table::named(&self.words).expect("it is of a pattern")
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let keys = self.row().keys_of(&self.words).into_iter();
        keys.map(|(key, _)| key)
    }

    pub(super) fn is_message(&self) -> bool {
        self.row().group == "pubsub"
    }
}

pub(super) fn on_the_wire(words: &[Bytes]) -> Bytes {
    command(&Vec::from_iter(words.iter().map(|word| &word[..])))
}

impl Unit {
    pub(super) fn may_write(&self) -> bool {
        (self.commands.iter()).any(|it| it.row().has("write") || it.is_message())
    }

    pub(super) fn has_messages(&self) -> bool {
        self.commands.iter().any(Command::is_message)
    }

    pub(super) fn is_script(&self) -> bool {
        matches!(self.wrapping, Wrapping::Script(_) | Wrapping::ScriptInMulti)
    }

    /// That in which its commands answer.
    pub(super) fn inner_protocol(&self) -> Protocol {
        if self.is_script() {
            Protocol::V2
        } else {
            self.protocol
        }
    }

    /// Its requests. The reply to the last has those to its commands.
    pub(super) fn requests(&self) -> Vec<Bytes> {
        let each = || self.commands.iter().map(|it| on_the_wire(&it.words));
        let script = |declared| {
            let keys = Vec::from_iter(self.commands.iter().flat_map(Command::keys).take(declared));
            let mut words = vec!["eval".into(), SCRIPT.into(), keys.len().to_string().into()];
            words.extend(keys.into_iter().cloned());
            for Command { words: own, .. } in &self.commands {
                words.extend(
                    [own.len().to_string().into()]
                        .into_iter()
                        .chain(own.clone()),
                );
            }
            on_the_wire(&words)
        };
        let (multi, exec) = (command(&[b"multi"]), command(&[b"exec"]));
        match self.wrapping {
            Wrapping::Plain => each().collect(),
            Wrapping::Multi => [multi].into_iter().chain(each()).chain([exec]).collect(),
            Wrapping::Script(declared) => vec![script(declared)],
            Wrapping::ScriptInMulti => vec![multi, script(0), exec],
        }
    }

    /// The first command whose reply is not that of the model, with both replies.
    pub(super) fn differs(&self, model: &[Reply], reply: &Reply) -> Option<String> {
        let replies = match (self.wrapping, reply) {
            (Wrapping::Plain, _) => std::slice::from_ref(reply),
            (Wrapping::ScriptInMulti, Reply::Array(one)) => match &one[..] {
                [Reply::Array(all)] => all,
                _ => &[][..],
            },
            (_, Reply::Array(all)) => all,
            _ => &[],
        };
        if replies.len() != model.len() {
            return Some(format!("{self:.300?} is answered {reply:?}"));
        }
        let mut each = self.commands.iter().zip(model.iter().zip(replies));
        let (command, (model, reply)) = each.find(|(command, (model, reply))| {
            let mut bytes = BytesMut::new();
            model.write(self.inner_protocol(), &mut bytes);
            let (model, _) = parse(&bytes).expect("a whole reply");
            // Lua has one kind of nothing, and a command that blocks has one for each wrapping.
            let is_lax = self.is_script() || command.row().has("blocking");
            !is_same(&model, reply, command.is_blurred, is_lax)
        })?;
        let (words, wrapping) = (&command.words, self.wrapping);
        Some(format!(
            "{words:?} in {wrapping:?} is answered {reply:?}, and not {model:?}"
        ))
    }
}

fn is_same(model: &Reply, reply: &Reply, is_blurred: bool, is_lax: bool) -> bool {
    use Reply::*;
    let same = |(a, b): (&Reply, &Reply)| is_same(a, b, is_blurred, is_lax);
    let all = |a: &[Reply], b: &[Reply]| a.len() == b.len() && a.iter().zip(b).all(same);
    let in_any_order = |a: &[Reply], b: &[Reply]| {
        a.len() == b.len() && a.iter().all(|one| b.iter().any(|other| same((one, other))))
    };
    match (model, reply) {
        (Integer(a @ DEADLINE..), Integer(b)) if is_blurred => a.abs_diff(*b) < *a as u64 / 10,
        (Integer(0..), Integer(0..)) if is_blurred => true,
        (Integer(a), Integer(b)) if is_lax => *a as f64 == *b as f64,
        (Null | NullArray, Null | NullArray) if is_lax => true,
        (Array(a), Array(b)) | (Set(a), Set(b)) => {
            let is_drawn = is_blurred && !a.iter().any(|one| matches!(one, Integer(_)));
            all(a, b) || is_drawn && in_any_order(a, b)
        }
        (Map(a), Map(b)) => {
            let mut pairs = a.iter().zip(b);
            a.len() == b.len() && pairs.all(|(a, b)| a.0 == b.0 && same((&a.1, &b.1)))
        }
        _ => model == reply,
    }
}
