//! A request as others may see it: without its secrets, and not too long.

use bytes::Bytes;
use kv_redis::table::Command;

static REDACTED: Bytes = Bytes::from_static(b"(redacted)");

/// The words of a request, with `(redacted)` for those that may be names of users or passwords.
pub(super) fn redacted<'a>(
    command: &'a Command,
    request: &'a [Bytes],
) -> impl Iterator<Item = &'a Bytes> {
    let is_secret = move |at: usize| match command.name {
        "auth" => at >= 1,
        "hello" => {
            let before = &request[at.saturating_sub(2)..at];
            before.iter().any(|word| word.eq_ignore_ascii_case(b"auth"))
        }
        "acl|setuser" => at >= 2,
        // Such as `requirepass`, which is refused here.
        "config|set" => at >= 3 && at % 2 == 1 && !super::settings::is_known(&request[at - 1]),
        _ => false,
    };
    let shown = move |(at, word)| match is_secret(at) {
        true => &REDACTED,
        false => word,
    };
    request.iter().enumerate().map(shown)
}

/// A copy of the beginnings of the first words of a request.
#[derive(Default)]
pub(super) struct Abridged {
    /// The beginnings, one after the other.
    bytes: Vec<u8>,
    /// For each word, the bytes that are kept and those that are left out.
    lengths: Vec<(usize, usize)>,
    /// Words that are left out.
    more: usize,
}

impl Abridged {
    /// Replaces the contents by at most `most` words, with at most `longest` bytes of each.
    pub(super) fn fill<'a>(
        &mut self,
        mut words: impl Iterator<Item = &'a Bytes>,
        most: usize,
        longest: usize,
    ) {
        self.bytes.clear();
        self.lengths.clear();
        for word in words.by_ref().take(most) {
            let kept = word.len().min(longest);
            self.bytes.extend_from_slice(&word[..kept]);
            self.lengths.push((kept, word.len() - kept));
        }
        self.more = words.count();
        // Their number takes the place of a word.
        if self.more > 0 && self.lengths.pop().is_some() {
            self.more += 1;
        }
    }

    /// The words. What is left out is counted in Redis's way.
    pub(super) fn words(&self) -> Vec<Bytes> {
        let (mut at, more) = (0, self.more);
        let word = |&(kept, cut): &(usize, usize)| {
            let mut word = self.bytes[at..at + kept].to_vec();
            at += kept;
            if cut > 0 {
                word.extend(format!("... ({cut} more bytes)").bytes());
            }
            Bytes::from(word)
        };
        let rest = (more > 0).then(|| format!("... ({more} more arguments)").into());
        self.lengths.iter().map(word).chain(rest).collect()
    }
}

/// A copy of at most `most` words with at most `longest` bytes of each.
pub(super) fn abridged(words: &[Bytes], most: usize, longest: usize) -> Vec<Bytes> {
    let mut abridged = Abridged::default();
    abridged.fill(words.iter(), most, longest);
    abridged.words()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| word.to_owned().into()).collect()
    }

    #[test]
    fn secrets_are_redacted_wherever_they_stand() {
        for (request, shown) in [
            ("AUTH secret", "AUTH *"),
            ("auth ann secret", "auth * *"),
            (
                "HELLO 3 AUTH ann secret SETNAME me",
                "HELLO 3 AUTH * * SETNAME me",
            ),
            (
                "hello 3 setname auth auth ann secret",
                "hello 3 setname auth * * *",
            ),
            ("hello auth secret", "hello auth *"),
            (
                "config set requirepass secret slowlog-max-len 5",
                "config set requirepass * slowlog-max-len 5",
            ),
            ("set auth plain", "set auth plain"),
        ] {
            let request = words(request);
            let command = kv_redis::table::named(&request).expect("a command");
            let shown = words(&shown.replace('*', "(redacted)"));
            assert_eq!(Vec::from_iter(redacted(command, &request).cloned()), shown);
        }
    }

    #[test]
    fn what_is_left_out_is_counted() {
        let all = words("a bcdef g h");
        assert_eq!(abridged(&all, 4, 5), all);
        let expected = ["a", "bc... (3 more bytes)", "... (2 more arguments)"];
        assert_eq!(abridged(&all, 3, 2), expected);
    }
}
