//! Finds the end of a pipeline's replies in RESP2. It builds no reply, and reads no value.

use super::turn::Errors;

/// What a connection still has to receive.
#[derive(Default)]
pub struct Replies {
    /// The replies, and the elements of arrays, that have not begun.
    owed: usize,
    /// The bytes that remain of a string.
    skipped: usize,
}

impl Replies {
    pub fn expect(&mut self, count: usize) {
        self.owed += count;
    }

    pub fn are_complete(&self) -> bool {
        self.owed == 0 && self.skipped == 0
    }

    /// Passes over as much of `input` as it can, and returns that number of bytes. The next input
    /// has to begin with the rest.
    pub fn scan(&mut self, input: &[u8], errors: &mut Errors) -> usize {
        let mut rest = input;
        loop {
            let skipped = self.skipped.min(rest.len());
            (self.skipped, rest) = (self.skipped - skipped, &rest[skipped..]);
            let end = rest.iter().position(|byte| *byte == b'\n');
            let Some(end) = end.filter(|_| self.owed > 0) else {
                return input.len() - rest.len();
            };
            self.owed -= 1;
            match &rest[..end] {
                [b'$' | b'*', b'-', ..] => {}
                [b'$', digits @ .., b'\r'] => self.skipped = number(digits) + 2,
                [b'*', digits @ .., b'\r'] => self.owed += number(digits),
                [b'-', text @ .., b'\r'] => errors.note(String::from_utf8_lossy(text)),
                _ => {}
            }
            rest = &rest[end + 1..];
        }
    }
}

fn number(digits: &[u8]) -> usize {
    let add = |number: usize, digit: &u8| 10 * number + usize::from(digit & 0xf);
    digits.iter().fold(0, add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_end_with_their_last_byte_however_they_are_split() {
        let all = b"+OK\r\n$-1\r\n*-1\r\n*0\r\n-ERR one\r\n\
            *3\r\n:1\r\n*2\r\n-ERR two\r\n$0\r\n\r\n$12\r\n-no\r\n*9\r\nend\r\n";
        for size in 1..=all.len() {
            let (mut replies, mut errors) = (Replies::default(), Errors::default());
            let mut input = Vec::new();
            replies.expect(6);
            for piece in all.chunks(size) {
                assert!(!replies.are_complete(), "pieces of {size}");
                input.extend_from_slice(piece);
                let used = replies.scan(&input, &mut errors);
                input.drain(..used);
            }
            assert!(replies.are_complete() && input.is_empty(), "{size}");
            assert_eq!(errors.count, 2);
            assert_eq!(errors.first.as_deref(), Some("ERR one"));
        }
    }

    #[test]
    fn what_follows_the_replies_is_left() {
        let mut replies = Replies::default();
        replies.expect(1);
        assert_eq!(replies.scan(b":1\r\n:2\r\n", &mut Errors::default()), 4);
    }
}
