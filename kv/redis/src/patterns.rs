//! Random requests for tests, from the patterns that stand in the rows of the commands.
//!
//! A pattern is the arguments behind the name. Semicolons separate the patterns of a row.
//!
//! | in a pattern | is |
//! |---|---|
//! | `T` `H` `L` `S` `Z` `X` `J` | a string, hash, list, set, sorted set, stream or JSON key |
//! | `K` | one of those |
//! | `N` `G` `O` `P` `U` | one for equal scores, places, a list, a HyperLogLog, a short string |
//! | `C` | a channel |
//! | `m` `i` `f` `d` `p` `b` | a member, integer, score, stream id, place, or payload of `DUMP` |
//! | `o` `v` `q` | a JSON document, any JSON value, a path |
//! | `r` `n` | an end of a range of scores, of names |
//! | `e` `j` | a TTL in seconds, in milliseconds. It is long, and far from all others |
//! | `t` `w` | a Unix time in seconds, in milliseconds. It is long past, or later than any TTL |
//! | `F` `D` | `FIELDS`, or `IDS`, with some |
//! | `a\|b` `a,b` | either; both |
//! | `a?` `a+` | perhaps; once or more |
//! | `a~` | an option that is given up to twice, in any order with its like |
//!
//! Any other word stands for itself. Tags and a colon may come first. `7` and `8`: Redis 7.4, or
//! 8.8, gives the same reply. `~`: its numbers or its order depend on the time or on chance.

use crate::memory::Memory;
use crate::table::{self, Command};
use crate::{Protocol, Reply};
use bytes::Bytes;
use world::rng::Rng;

/// One form of a command.
#[derive(Clone, Copy, Debug)]
pub struct Pattern {
    /// The command.
    pub row: &'static Command,
    /// Its tags.
    pub tags: &'static str,
    arguments: &'static str,
}

impl Pattern {
    /// Whether it names a key of this kind, such as `L`.
    pub fn names(&self, kind: char) -> bool {
        self.arguments.contains(kind)
    }
}

/// Those of all commands.
pub fn all() -> impl Iterator<Item = Pattern> {
    table::rows().flat_map(|row| {
        row.patterns.split_terminator(';').map(move |text| {
            let (tags, arguments) = text.trim().split_once(": ").unwrap_or(("", text.trim()));
            Pattern {
                row,
                tags,
                arguments,
            }
        })
    })
}

/// Makes requests on a few keys. Most are valid.
#[derive(Clone, Debug)]
pub struct Author {
    /// What all keys and channels begin with.
    pub prefix: String,
    /// The kinds that `K` stands for.
    pub kinds: String,
    /// Now and then a key gets or loses so many elements, and one has a hundred times as many
    /// bytes. With 400, keys cross every size at which Redis or Holdfast changes their form.
    pub most: u64,
    /// Counts the TTLs.
    pub lifetimes: u64,
}

fn any<'a>(rng: &mut Rng, choices: &'a str) -> &'a str {
    rng.pick(&Vec::from_iter(choices.split('|')))
}

impl Author {
    /// A request, with its name.
    pub fn request(&mut self, rng: &mut Rng, pattern: Pattern) -> Vec<Bytes> {
        // Where the options begin that may change places.
        let (mut parts, mut options) = (Vec::new(), 0);
        for part in pattern.arguments.split(' ') {
            let Some(option) = part.strip_suffix('~') else {
                parts.push(part);
                options = parts.len();
                continue;
            };
            for _ in 0..rng.pick(&[0, 0, 1, 1, 2]) {
                parts.insert(options + rng.index(parts.len() - options + 1), option);
            }
        }
        let mut words = Vec::from_iter(pattern.row.name.split('|').map(Bytes::from));
        for part in parts {
            let (part, times) = match part.split_at(part.len() - 1) {
                ("", _) => (part, 1),
                (part, "?") => (part, rng.below(2)),
                (part, "+") if rng.one_in(6) => (part, 1 + rng.below(self.most)),
                (part, "+") => (part, 1 + rng.below(3)),
                _ => (part, 1),
            };
            for _ in 0..times {
                for token in any(rng, part).split(',') {
                    if token == "b" {
                        words.push(self.payload(rng));
                    } else {
                        words.extend(
                            self.word(rng, token)
                                .split(' ')
                                .map(|w| w.to_owned().into()),
                        );
                    }
                }
            }
        }
        words
    }

    fn payload(&mut self, rng: &mut Rng) -> Bytes {
        let (mut memory, words) = (Memory::default(), |line: &str| {
            Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())))
        });
        let fill = any(rng, "set k|rpush k 1|hset k 1|sadd k 1|zadd k 1");
        memory.run(
            &words(&format!("{fill} {}", self.word(rng, "m"))),
            Protocol::V2,
        );
        match memory.run(&words("dump k"), Protocol::V2) {
            Reply::Bulk(payload) => payload,
            _ => Bytes::new(),
        }
    }

    fn word(&mut self, rng: &mut Rng, token: &str) -> String {
        let most = rng.pick(&[4, 12, 700]);
        let (number, prefix) = (rng.below(most), &self.prefix);
        match token {
            "K" => {
                let kind = rng.pick(self.kinds.as_bytes());
                format!("{prefix}{}{}", char::from(kind), number % 2)
            }
            "H" | "L" | "S" | "Z" | "X" | "J" if rng.one_in(40) => format!("{prefix}mixed"),
            "H" | "L" | "S" | "Z" | "X" | "J" | "N" | "G" | "T" | "P" | "U" | "C" => {
                format!("{prefix}{token}{}", number % 2)
            }
            // No command replaces it by a set, whose order in Redis is random.
            "O" => format!("{prefix}ordered"),
            "m" => match number % 100 {
                7 => format!("{number:0300}"),
                8..40 => format!("{number:040}"),
                99 if number == 99 => "x".repeat(100 * self.most as usize),
                _ => number.to_string(),
            },
            "i" if rng.one_in(30) => any(rng, "x|9223372036854775807|-9223372036854775807").into(),
            "i" => (number as i64 * rng.pick(&[1, 1, -1])).to_string(),
            "f" if rng.one_in(500) => any(rng, "nan|x|1e400").into(),
            "f" if rng.one_in(20) => any(rng, "inf|-inf|1e30|-2.5e-9").into(),
            "f" => (number as f64 / 10.0 - 0.5).to_string(),
            "r" => any(rng, "|(").to_owned() + &self.word(rng, "f"),
            "n" if rng.one_in(4) => any(rng, "-|+|x").into(),
            "n" => any(rng, "[|(").to_owned() + &self.word(rng, "m"),
            "o" => {
                let [a, b] = [(); 2].map(|()| self.word(rng, "v"));
                format!(r#"{{"a":{a},"b":[1,{b},[]],"c":{{"a":"s","b":true,"n":{number}}}}}"#)
            }
            "v" if rng.one_in(3) => format!("\"{}\"", self.word(rng, "m")),
            "v" => any(rng, r#"1|2.5|true|null|[]|[1,[2]]|{}|{"a":null,"n":[1]}|{"#).into(),
            "q" => any(rng, "$|.|a|.b|c.a|c.b|c.n|$.a|$.b|$.c|$.d|$..a|$..*|$.*|$.b[-1]|$.b[1:]|$.c.*|$..[?@>1]").into(),
            "d" => format!("5-{}", number % 60),
            // A thousand in a row differ.
            "e" => {
                self.lifetimes += 1;
                format!("{}000000", 1 + self.lifetimes * 617 % 1009)
            }
            "j" => self.word(rng, "e") + "000",
            "t" => any(rng, "1|4000000000|4000000001|4000000002").into(),
            "w" => self.word(rng, "t") + "000",
            "F" | "D" => {
                let (name, token) = [("ids", "d"), ("fields", "m")][usize::from(token == "F")];
                let all = Vec::from_iter((0..1 + number % 4).map(|_| self.word(rng, token)));
                format!("{name} {} {}", all.len(), all.join(" "))
            }
            "p" => [180.0, 80.0]
                .map(|limit| (limit * (rng.below(1 << 20) as f64 / 524_288.0 - 1.0)).to_string())
                .join(" "),
            literal => literal.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Action;

    #[test]
    fn every_command_on_keys_has_a_pattern() {
        for row in table::rows().filter(|row| matches!(row.action, Action::Parse(_))) {
            assert!(!row.patterns.is_empty(), "{} needs `.like(…)`", row.name);
        }
    }

    #[test]
    fn every_pattern_makes_requests_that_are_carried_out() {
        let (all, mut rng) = (Vec::from_iter(all()), Rng::new(1));
        let mut author = Author {
            prefix: String::new(),
            kinds: "THLSZXJ".into(),
            most: 12,
            lifetimes: 0,
        };
        let mut refused = vec![true; all.len()];
        for _ in 0..20 {
            let mut memory = Memory::default();
            memory.unix_ms = 1_700_000_000_000;
            for place in Vec::from_iter((0..2000).map(|_| rng.index(all.len()))) {
                let reply = memory.run(&author.request(&mut rng, all[place]), Protocol::V2);
                refused[place] &= matches!(reply, Reply::Error(_));
            }
        }
        let never = all.iter().zip(refused).filter(|(_, refused)| *refused);
        let never = Vec::from_iter(never.map(|(it, _)| (it.row.name, it.arguments)));
        assert_eq!(never, []);
    }
}
