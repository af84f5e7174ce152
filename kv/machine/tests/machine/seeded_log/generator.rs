//! Random requests from templates, in the notation that `phases.txt` explains.
//!
//! The recorded lines depend on every number that is drawn here, and on the order of the draws.

use bytes::Bytes;

/// The wall-clock time at which the log begins.
pub const NOON: u64 = 1_800_000_000_000;
/// The hash tags of the shards 0, 1 and 2 of three. The first is drawn most often.
const TAGS: [&str; 8] = ["{b}", "{b}", "{b}", "{b}", "{b}", "{b}", "{c}", "{a}"];

/// The output function of SplitMix64 (Steele and others, 2014).
fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

pub fn number(text: &str) -> u64 {
    text.parse()
        .unwrap_or_else(|_| panic!("{text} is no number"))
}

/// The number of a range such as `3-8` that `random` stands for.
fn in_range(range: &str, random: u64) -> u64 {
    let (least, most) = range.split_once('-').unwrap_or((range, range));
    number(least) + random % (number(most) - number(least) + 1)
}

/// SplitMix64, and what the placeholders of templates remember.
pub struct Generator {
    state: u64,
    /// The last value of `<next>`.
    counter: u64,
    /// The value of `<tag>`.
    tag: &'static str,
    /// The time since the log began.
    pub elapsed_ms: u64,
}

impl Generator {
    pub fn new(seed: u64) -> Generator {
        Generator {
            state: seed,
            counter: 0,
            tag: TAGS[0],
            elapsed_ms: 0,
        }
    }

    pub fn unix_ms(&self) -> u64 {
        NOON + self.elapsed_ms
    }

    pub fn random(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.state)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.random() % end
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// A number of a range such as `3-8`, whose ends are included.
    pub fn within(&mut self, range: &str) -> u64 {
        in_range(range, self.random())
    }

    pub fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }

    /// Draws the hash tag of the next requests.
    pub fn draw_tag(&mut self) {
        self.tag = self.choose(&TAGS);
    }

    /// The words of a request.
    pub fn request(&mut self, template: &str) -> Vec<Bytes> {
        let mut words = Vec::new();
        for part in template.split(' ') {
            let (times, part) = part.split_once('@').unwrap_or(("1", part));
            let choices: Vec<&str> = part.split('|').collect();
            for _ in 0..self.within(times) {
                let choice = self.choose(&choices);
                for word in choice.split(',').filter(|word| !word.is_empty()) {
                    words.push(self.word(word));
                }
            }
        }
        words
    }

    fn word(&mut self, template: &str) -> Bytes {
        let mut word = Vec::new();
        for (at, part) in template.split(['<', '>']).enumerate() {
            match at % 2 {
                0 => word.extend(part.bytes().map(|byte| match byte {
                    b'%' => b',',
                    byte => byte,
                })),
                _ => word.extend(self.placeholder(part)),
            }
        }
        word.into()
    }

    fn placeholder(&mut self, text: &str) -> Vec<u8> {
        let decimal = |number: u64| number.to_string().into_bytes();
        match text.split_once(':').unwrap_or((text, "")) {
            ("tag", _) => self.tag.as_bytes().to_vec(),
            ("new", _) => b">".to_vec(),
            ("next", _) => {
                self.counter += 1;
                decimal(self.counter)
            }
            ("back", range) => {
                let back = self.within(range);
                decimal(self.counter.saturating_sub(back))
            }
            ("now", range) => decimal(self.within(range) + self.unix_ms()),
            ("bytes", range) => {
                let len = self.within(range);
                (0..len).map(|_| self.random() as u8).collect()
            }
            ("hex", digits) => (0..digits.len() / 2)
                .map(|at| u8::from_str_radix(&digits[2 * at..][..2], 16).expect("hexadecimal"))
                .collect(),
            (range, "") => decimal(self.within(range)),
            (range, lengths) => {
                let number = self.within(range);
                let mut element = decimal(number);
                let len = element.len() + in_range(lengths, mix(number)) as usize;
                element.resize(len, b'a' + (number % 26) as u8);
                element
            }
        }
    }
}
