//! A request as others may see it: without its secrets.

use super::settings::is_known;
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
        "config|set" => at >= 3 && at % 2 == 1 && !is_known(&request[at - 1]),
        _ => false,
    };
    let shown = move |(at, word)| match is_secret(at) {
        true => &REDACTED,
        false => word,
    };
    request.iter().enumerate().map(shown)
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
}
