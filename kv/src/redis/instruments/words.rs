//! A request as others may see it: without its secrets, and not too long.

use bytes::Bytes;
use kv_redis::table::Command;

const REDACTED: Bytes = Bytes::from_static(b"(redacted)");

/// The words of a request, with `(redacted)` for those that may be names of users or passwords.
pub(super) fn redacted(command: &Command, request: &[Bytes]) -> Vec<Bytes> {
    let is_secret = |at: usize| match command.name {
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
    let shown = |(at, word): (usize, &Bytes)| match is_secret(at) {
        true => REDACTED,
        false => word.clone(),
    };
    request.iter().enumerate().map(shown).collect()
}

/// A copy of at most `most` words with at most `longest` bytes of each. What is left out is counted
/// in Redis's way.
pub(super) fn abridged(words: &[Bytes], most: usize, longest: usize) -> Vec<Bytes> {
    let kept = if words.len() > most {
        most - 1
    } else {
        words.len()
    };
    let cut = |word: &Bytes| {
        let mut copy = word[..word.len().min(longest)].to_vec();
        if word.len() > longest {
            copy.extend(format!("... ({} more bytes)", word.len() - longest).bytes());
        }
        Bytes::from(copy)
    };
    let more = words.len() - kept;
    let rest = (more > 0).then(|| format!("... ({more} more arguments)").into());
    words[..kept].iter().map(cut).chain(rest).collect()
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
            assert_eq!(redacted(command, &request), shown);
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
