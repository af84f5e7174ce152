//! The steps of the model as commands of Redis, and what their replies show.

use super::chance::pick;
use crate::keyspace::{Key, Kind, Put, Seen, Step, Token};
use crate::sim::cuts::Cut;
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_machine::record::Value;
use kv_redis::Reply;
use kv_redis::parse::{self, Clock};
use std::time::Duration;
use world::random::random_u64;

/// The words of a command.
pub(super) type Words = Vec<String>;

/// The keys of a round, as the store knows them.
#[derive(Debug)]
pub(super) struct Names {
    pub(super) prefix: String,
    pub(super) database: u8,
    /// A channel comes last.
    pub(super) kinds: Vec<Kind>,
    /// The hash tag of each key. Some share one.
    pub(super) tags: Vec<u64>,
    /// The channel is a shard channel.
    pub(super) is_sharded: bool,
    width: usize,
    /// The time of day at which the run began (µs).
    epoch: u64,
}

pub(super) fn words(line: &str) -> Words {
    line.split(' ').map(str::to_owned).collect()
}

/// All strings of a reply.
pub(super) fn strings(reply: &Reply) -> Vec<&Bytes> {
    match reply {
        Reply::Bulk(string) => vec![string],
        Reply::Array(all) | Reply::Set(all) => all.iter().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}

impl Names {
    pub(super) fn draw(prefix: String, database: u8, kinds: Vec<Kind>, width: usize) -> Names {
        let few = pick(&[1, 3, 20, 20]);
        let tags: Vec<u64> = (0..few).map(|_| random_u64() % 100).collect();
        let unix = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
        Names {
            prefix,
            database,
            tags: kinds.iter().map(|_| pick(&tags)).collect(),
            kinds,
            is_sharded: pick(&[false, false, true]),
            width,
            epoch: unix.as_micros() as u64 - now_us(),
        }
    }

    /// The keys, without the channel.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> + use<> {
        0..self.channel().unwrap_or(self.kinds.len())
    }

    pub(super) fn channel(&self) -> Option<Key> {
        self.kinds.iter().position(|kind| *kind == Kind::Channel)
    }

    pub(super) fn name(&self, key: Key) -> String {
        format!("{}{{{}}}{key}", self.prefix, self.tags[key])
    }

    /// A key beside this one, in its shard, that is in no history.
    pub(super) fn beside(&self, key: Key) -> String {
        format!("{}{{{}}}end", self.prefix, self.tags[key])
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<Key> {
        (0..self.kinds.len()).find(|key| self.name(*key).as_bytes() == name)
    }

    /// The key in the store's rows and backups.
    pub(super) fn stored(&self, key: Key) -> Bytes {
        kv_redis::database::key(self.database, &self.name(key).into())
    }

    pub(super) fn text(&self, token: Token) -> String {
        format!("t{token:0digits$}", digits = self.width - 1)
    }

    /// The tokens of a value.
    ///
    /// # Panics
    /// When it has anything else.
    pub(super) fn tokens(&self, value: &[u8]) -> Vec<Token> {
        let token = |text: &[u8]| {
            let digits = str::from_utf8(text.strip_prefix(b"t")?).ok()?;
            digits.parse().ok().filter(|_| text.len() == self.width)
        };
        let all: Option<Vec<Token>> = value.chunks(self.width).map(token).collect();
        let all = all.filter(|all| !all.is_empty());
        all.unwrap_or_else(|| panic!("I39: nobody has written {}", value.escape_ascii()))
    }

    /// The tokens in a reply. Names, ids and scores are left out.
    fn tokens_in(&self, reply: &Reply) -> Vec<Token> {
        let values = strings(reply).into_iter().filter(|s| s.starts_with(b"t"));
        values.flat_map(|value| self.tokens(value)).collect()
    }

    /// A time of day at a whole millisecond, as a time of the run, at most `ms` from now and a
    /// multiple of 50 ms. So keys share their dates.
    pub(super) fn date(&self, ms: u64) -> u64 {
        ((self.epoch + now_us() + 1000 * ms) / 50_000 * 50_000).saturating_sub(self.epoch)
    }

    /// The time until the next such date.
    pub(super) fn until_date(&self) -> Duration {
        Duration::from_micros(self.date(50) - now_us())
    }

    /// The command of a step. `ttl_ms`: the time to live, if it gives one.
    pub(super) fn command(&self, step: &Step, ttl_ms: u64) -> Words {
        let keys = step.keys();
        let names: Vec<String> = keys.iter().map(|key| self.name(*key)).collect();
        let (key, all) = (&names[0], names.join(" "));
        let by_kind = |lines: [&str; 6]| lines[self.kinds[keys[0]] as usize].replace('#', key);
        let unix_ms = |date: u64| (self.epoch + date) / 1000;
        words(&match *step {
            Step::Read(_) => by_kind([
                "GET #",
                "LRANGE # 0 -1",
                "XRANGE # - +",
                "HKEYS #",
                "SMEMBERS #",
                "ZRANGE # 0 -1",
            ]),
            Step::Len(_) => by_kind([
                "STRLEN #", "LLEN #", "XLEN #", "HLEN #", "SCARD #", "ZCARD #",
            ]),
            Step::Exists(_) => format!("EXISTS {key}"),
            Step::Ttl(_) => format!("PTTL {key}"),
            Step::Add(_, token) => by_kind([
                "APPEND # $",
                "RPUSH # $",
                "XADD # * f $",
                "HSET # $ v",
                "SADD # $",
                &format!("ZADD # {token} $"),
            ])
            .replace('$', &self.text(token)),
            Step::Put(_, token, put) => {
                let (condition, life) = match put {
                    Put::Always(life) => ("", life),
                    Put::IfAbsent(life) => (" NX", life),
                    Put::KeepLife => (" KEEPTTL", None),
                };
                let life = life.map_or(String::new(), |life| match life.date {
                    Some(date) => format!(" PXAT {}", unix_ms(date)),
                    None => format!(" PX {ttl_ms}"),
                });
                // Without GET it is the cheaper command, and tells less.
                let get = if condition == " NX" || token % 3 > 0 {
                    " GET"
                } else {
                    ""
                };
                format!("SET {key} {}{condition}{life}{get}", self.text(token))
            }
            Step::Take(_) => format!("GETDEL {key}"),
            Step::Delete(_) => format!("DEL {key}"),
            Step::Expire(_, life) => match life.date {
                Some(date) => format!("PEXPIREAT {key} {}", unix_ms(date)),
                None => format!("PEXPIRE {key} {ttl_ms}"),
            },
            Step::Persist(_) => format!("PERSIST {key}"),
            Step::Pop(_) => match (self.kinds[keys[0]], keys.len()) {
                (Kind::List, 1) => format!("LPOP {key}"),
                (Kind::List, count) => format!("LMPOP {count} {all} LEFT"),
                (_, 1) => format!("ZPOPMIN {key}"),
                (_, count) => format!("ZMPOP {count} {all} MIN"),
            },
            Step::Trim(_, kept) => match self.kinds[keys[0]] {
                Kind::List => format!("LTRIM {key} -{kept} -1"),
                _ => format!("XTRIM {key} MAXLEN {kept}"),
            },
            Step::Move(..) => format!("LMOVE {all} LEFT RIGHT"),
            Step::Rename(..) => format!("RENAME {all}"),
            Step::Copy(..) => format!("COPY {all} REPLACE"),
            Step::Publish(_, token) => {
                let verb = if self.is_sharded {
                    "SPUBLISH"
                } else {
                    "PUBLISH"
                };
                format!("{verb} {key} {}", self.text(token))
            }
            Step::Time(_) => "TIME".into(),
            Step::Lend(..) | Step::Return(..) => unreachable!("no client sends {step:?}"),
            Step::Watch(..) | Step::Guard(..) => unreachable!("{step:?} is no command of its own"),
        })
    }

    /// The command of a step that waits for up to `ms`, or with 0 for ever.
    pub(super) fn blocking(&self, step: &Step, ms: u64) -> Words {
        let (keys, seconds) = (step.keys(), ms as f64 / 1000.0);
        let all = Vec::from_iter(keys.iter().map(|key| self.name(*key))).join(" ");
        words(&match (step, self.kinds[keys[0]]) {
            (Step::Move(..), _) => format!("BLMOVE {all} LEFT RIGHT {seconds}"),
            (_, Kind::List) => format!("BLPOP {all} {seconds}"),
            (_, Kind::Stream) => format!("XREAD BLOCK {ms} STREAMS {all} 0"),
            _ => format!("BZPOPMIN {all} {seconds}"),
        })
    }

    /// What the reply to a step shows.
    ///
    /// # Panics
    /// When no state of the keys gives such a reply.
    pub(super) fn seen(&self, step: &Step, reply: &Reply) -> Seen {
        let keys = step.keys();
        let kind = self.kinds[keys[0]];
        let width = if kind == Kind::String {
            self.width as i64
        } else {
            1
        };
        match (step, reply) {
            (Step::Rename(..), Reply::Error(text)) if text.contains("no such key") => {
                Seen::Number(0)
            }
            (Step::Rename(..), Reply::Simple(_)) => Seen::Number(1),
            (Step::Put(..) | Step::Trim(..), Reply::Simple(_)) => Seen::Anything,
            (Step::Add(..), Reply::Bulk(_)) if kind == Kind::Stream => Seen::Anything,
            (Step::Add(..), Reply::Integer(1)) if kind.is_sorted() => Seen::Anything,
            (Step::Add(..) | Step::Len(_), Reply::Integer(len)) if len % width == 0 => {
                assert!(
                    *len > 0 || !step.writes(),
                    "I39: {step:?} has added nothing"
                );
                Seen::Number(len / width)
            }
            (Step::Add(..) | Step::Len(_), _) | (_, Reply::Error(_) | Reply::Simple(_)) => {
                panic!("I39: {step:?} was answered {reply:?}; {self:?}")
            }
            (_, Reply::Integer(number)) => Seen::Number(*number),
            (Step::Time(_), _) => {
                let number = |text: &Bytes| kv_redis::number::integer(text).expect("I39: a time");
                let parts = strings(reply).into_iter().map(number);
                Seen::Number(parts.fold(0, |sum, n| sum * 1_000_000 + n) - self.epoch as i64)
            }
            (Step::Pop(_) | Step::Move(..), _) => {
                let named = strings(reply).into_iter().find_map(|name| self.find(name));
                let tokens = self.tokens_in(reply);
                assert!(tokens.len() <= 1, "I39: {step:?} has popped {tokens:?}");
                Seen::Popped(tokens.first().map(|one| (named.unwrap_or(keys[0]), *one)))
            }
            _ => {
                let mut tokens = self.tokens_in(reply);
                if matches!(kind, Kind::Hash | Kind::Set) {
                    tokens.sort_unstable();
                }
                Seen::Tokens(tokens)
            }
        }
    }

    /// The tokens that a backup has of a key.
    pub(super) fn in_backup(&self, key: Key, cut: &Cut) -> Vec<Token> {
        let stored = self.stored(key);
        if let Some(Value::String(value)) = cut.keys.get(&stored).map(|record| &record.value) {
            return self.tokens(value);
        }
        let words = self.command(&Step::Read(key), 0);
        let mut request: Vec<Bytes> = words.iter().cloned().map(Bytes::from).collect();
        request[1] = stored;
        let op = parse::op(&words[0].to_lowercase(), &request, Clock { unix_ms: 0 });
        let op = op.and_then(Result::ok).expect("a valid read");
        let Ok(reply) = op.execute(&mut cut.collections.clone());
        match self.seen(&Step::Read(key), &reply) {
            Seen::Tokens(tokens) => tokens,
            other => unreachable!("a read shows {other:?}"),
        }
    }
}
