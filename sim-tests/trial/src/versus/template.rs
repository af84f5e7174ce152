//! The requests of one operation. They are encoded once, and each use only overwrites some digits.
//!
//! An operation is written as words with spaces between them:
//!
//! | written | meaning |
//! |---|---|
//! | `;` | The next command follows in the same pipeline. |
//! | `&` | The commands that follow are sent on another connection. |
//! | `[10 a b ]` | The words `a b` are repeated ten times. |
//! | `VALUE` | A [constant] replaces the word. |
//! | `#` in a word | A random number, which is the same throughout the operation. |
//! | `?` in a word | A random number of its own. |
//! | `^` in a word | The next of the numbers from 0 on. |

use super::loads::{Data, constant};
use kv_client::slot;
use std::ops::Range;
use world::random::random_u64;
use world::rng::Rng;

/// Every number is written with so many digits.
const DIGITS: usize = 6;
const PLACEHOLDERS: [char; 3] = ['#', '?', '^'];

/// An operation, with the numbers that were drawn last.
pub struct Template {
    bytes: Vec<u8>,
    /// The place of each number in `bytes`, with its placeholder.
    numbers: Vec<(usize, char)>,
    /// The places of the words of each command.
    commands: Vec<Vec<Range<usize>>>,
    data: Data,
    rng: Rng,
    next_serial: u64,
    pub parts: Vec<Part>,
    /// Whether a command may change something.
    pub writes: bool,
    /// Whether the keys of each part are in one slot, as the cluster port requires.
    pub is_routable: bool,
}

/// What has to go to one server: a command, or a transaction.
pub struct Part {
    place: Range<usize>,
    first_key: Option<Range<usize>>,
    /// The number of its commands.
    pub count: usize,
    /// Which of a client's connections to that server sends it.
    pub lane: usize,
}

struct Word<'a> {
    written: &'a str,
    place: Range<usize>,
}

impl AsRef<[u8]> for Word<'_> {
    fn as_ref(&self) -> &[u8] {
        self.written.as_bytes()
    }
}

/// The words of a text, with the repetitions written out.
fn words(text: &str) -> Vec<&str> {
    let (mut all, mut rest) = (Vec::new(), text.split(' '));
    while let Some(word) = rest.next() {
        match word.strip_prefix('[').map(str::parse) {
            Some(Ok(times)) => {
                let repeated = rest.by_ref().take_while(|word| *word != "]");
                all.extend(Vec::from_iter(repeated).repeat(times));
            }
            _ => all.push(word),
        }
    }
    all
}

/// Whether two keys, as they are written, are in one slot whatever their numbers are.
fn share_slot(one: &Word, other: &Word) -> bool {
    let tag = slot::hashed(one.as_ref());
    tag == slot::hashed(other.as_ref()) && !tag.iter().any(|byte| b"?^".contains(byte))
}

impl Template {
    pub fn new(text: &str, data: Data) -> Template {
        assert!(data.keys.max(data.values) <= 10_u64.pow(DIGITS as u32));
        let mut template = Template {
            bytes: Vec::new(),
            numbers: Vec::new(),
            commands: Vec::new(),
            data,
            rng: Rng::new(random_u64()),
            next_serial: 0,
            parts: Vec::new(),
            writes: false,
            is_routable: true,
        };
        for (lane, words) in words(text).split(|word| *word == "&").enumerate() {
            let commands = Vec::from_iter(words.split(|word| *word == ";"));
            let mut rest = &commands[..];
            while let Some(first) = rest.first() {
                let exec = rest.iter().position(|command| *command == ["EXEC"]);
                let last = exec.filter(|_| *first == ["MULTI"]).unwrap_or(0);
                template.add_part(&rest[..=last], lane);
                rest = &rest[last + 1..];
            }
        }
        template
    }

    fn add_part(&mut self, commands: &[&[&str]], lane: usize) {
        let start = self.bytes.len();
        let commands = Vec::from_iter(commands.iter().map(|words| self.add_command(words)));
        let mut keys = Vec::new();
        for words in &commands {
            let row = kv_redis::table::find_any_case(words[0].as_ref());
            let row = row.expect("the loads have only known commands");
            self.writes |= !row.flags.contains("readonly");
            keys.extend(row.keys_of(words).into_iter().map(|(key, _)| key));
        }
        self.is_routable &= keys.windows(2).all(|pair| share_slot(pair[0], pair[1]));
        self.parts.push(Part {
            place: start..self.bytes.len(),
            first_key: keys.first().map(|key| key.place.clone()),
            count: commands.len(),
            lane,
        });
    }

    fn add_command<'a>(&mut self, words: &[&'a str]) -> Vec<Word<'a>> {
        self.bytes.extend(format!("*{}\r\n", words.len()).bytes());
        let words = Vec::from_iter(words.iter().map(|word| self.add_word(word)));
        let places = words.iter().map(|word| word.place.clone());
        self.commands.push(places.collect());
        words
    }

    fn add_word<'a>(&mut self, written: &'a str) -> Word<'a> {
        let zeros = || written.replace(PLACEHOLDERS, &"0".repeat(DIGITS));
        let text = constant(written).unwrap_or_else(zeros);
        self.bytes.extend(format!("${}\r\n", text.len()).bytes());
        let start = self.bytes.len();
        let placeholders = written.char_indices();
        let placeholders = placeholders.filter(|(_, sign)| PLACEHOLDERS.contains(sign));
        for (earlier, (at, sign)) in placeholders.enumerate() {
            let place = start + at + earlier * (DIGITS - 1);
            self.numbers.push((place, sign));
        }
        self.bytes.extend(text.bytes().chain(*b"\r\n"));
        let place = start..start + text.len();
        Word { written, place }
    }

    /// Makes this the next operation.
    pub fn draw(&mut self) {
        let key = self.rng.below(self.data.keys);
        for (place, sign) in &self.numbers {
            let mut number = match sign {
                '#' => key,
                '?' => self.rng.below(self.data.values),
                _ => {
                    self.next_serial += 1;
                    (self.next_serial - 1) % self.data.keys
                }
            };
            for digit in self.bytes[*place..][..DIGITS].iter_mut().rev() {
                *digit = b'0' + (number % 10) as u8;
                number /= 10;
            }
        }
    }

    /// After how many operations `^` has had every value. Without a `^`, that is one.
    pub fn period(&self) -> usize {
        match self.numbers.iter().filter(|(_, sign)| *sign == '^').count() {
            0 => 1,
            serials => (self.data.keys as usize).div_ceil(serials),
        }
    }

    /// The encoded commands of a part.
    pub fn requests(&self, part: &Part) -> &[u8] {
        &self.bytes[part.place.clone()]
    }

    /// The slot of a part. One without keys counts as having slot 0.
    pub fn slot(&self, part: &Part) -> u32 {
        let key = part.first_key.clone();
        key.map_or(0, |key| slot::slot(&self.bytes[key]))
    }

    /// The words of each command.
    pub fn commands(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        let word = |place: &Range<usize>| &self.bytes[place.clone()];
        let words = move |places: &Vec<Range<usize>>| places.iter().map(word).collect();
        self.commands.iter().map(words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus::loads::keys;

    fn next(template: &mut Template) -> Vec<String> {
        template.draw();
        let line = |words: Vec<&[u8]>| String::from_utf8(words.join(&b' ')).unwrap();
        template.commands().map(line).collect()
    }

    #[test]
    fn requests_are_encoded_with_their_numbers() {
        let mut template = Template::new("SET a:^-^ b", keys(10));
        template.draw();
        assert_eq!(
            template.requests(&template.parts[0]),
            b"*3\r\n$3\r\nSET\r\n$15\r\na:000000-000001\r\n$1\r\nb\r\n"
        );
    }

    #[test]
    fn a_fill_names_each_key_once() {
        let mut template = Template::new("SADD s [2 m^ ] last", keys(4));
        assert_eq!(template.period(), 2);
        assert_eq!(next(&mut template), ["SADD s m000000 m000001 last"]);
        assert_eq!(next(&mut template), ["SADD s m000002 m000003 last"]);
        assert_eq!(Template::new("FLUSHALL", keys(4)).period(), 1);
    }

    #[test]
    fn an_operation_has_one_key_and_numbers_within_their_bounds() {
        let mut template = Template::new("GET # ; GET # ; GET ?", keys(1000).values(1));
        let all = Vec::from_iter((0..20).map(|_| next(&mut template)));
        for lines in &all {
            assert!(lines[0] == lines[1] && lines[0].starts_with("GET 000"));
            assert_eq!(lines[2], "GET 000000");
        }
        assert!(all.iter().any(|lines| *lines != all[0]));
    }

    #[test]
    fn a_transaction_is_one_part_with_the_slot_of_its_first_key() {
        let text = "GET a ; MULTI ; INCR b ; EXEC & EVAL LIMITER 1 c";
        let template = Template::new(text, keys(1));
        let shape = |part: &Part| (part.count, part.lane, template.slot(part));
        let (a, b, c) = (slot::slot(b"a"), slot::slot(b"b"), slot::slot(b"c"));
        let shapes = Vec::from_iter(template.parts.iter().map(shape));
        assert_eq!(shapes, [(1, 0, a), (3, 0, b), (1, 1, c)]);
    }

    #[test]
    fn only_parts_within_one_slot_are_routable() {
        for (text, is_routable) in [
            ("GET a:? ; SET b:? c", true),
            ("MULTI ; INCR {#}a ; SET {#}b ? ; EXEC", true),
            ("PUBLISH a b", true),
            ("MGET [2 a:? ]", false),
            ("MULTI ; INCR a:# ; INCR b:# ; EXEC", false),
            ("EVAL WORKER 2 {?}a {?}b", false),
        ] {
            let template = Template::new(text, keys(9));
            assert_eq!(template.is_routable, is_routable, "{text}");
        }
    }

    #[test]
    fn an_operation_writes_unless_all_its_commands_only_read() {
        let texts = ["GET a ; ZRANK b c", "GET a ; DEL a", "PUBLISH a b"];
        let writes = texts.map(|text| Template::new(text, keys(1)).writes);
        assert_eq!(writes, [false, true, true]);
    }
}
