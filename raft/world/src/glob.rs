//! Patterns of `KEYS`, `SCAN MATCH` and `CONFIG GET`: `*`, `?`, `[abc]`, `[^a-z]`, `\` before a
//! character that stands for itself.

/// Whether a text matches a pattern. Takes at most the product of their lengths.
pub fn matches(pattern: &[u8], text: &[u8], ignore_case: bool) -> bool {
    let (mut p, mut t) = (0, 0);
    // Behind the last `*`, and the first character of the text that it does not stand for.
    let mut retry: Option<(usize, usize)> = None;
    while t < text.len() {
        match pattern.get(p) {
            Some(b'*') => {
                p += 1;
                retry = Some((p, t));
                continue;
            }
            Some(_) => {
                let (len, matched) = one(&pattern[p..], text[t], ignore_case);
                if matched {
                    p += len;
                    t += 1;
                    continue;
                }
            }
            None => {}
        }
        let Some((after_star, from)) = retry else {
            return false;
        };
        // The star stands for one character more.
        retry = Some((after_star, from + 1));
        (p, t) = (after_star, from + 1);
    }
    pattern[p..].iter().all(|byte| *byte == b'*')
}

/// Length of the first element of a pattern, and whether a character matches it.
fn one(pattern: &[u8], found: u8, ignore_case: bool) -> (usize, bool) {
    let fold = |byte: u8| {
        if ignore_case {
            byte.to_ascii_lowercase()
        } else {
            byte
        }
    };
    let found = fold(found);
    match pattern {
        [b'?', ..] => (1, true),
        [b'[', rest @ ..] => {
            let (len, matched) = class(rest, found, fold);
            (1 + len, matched)
        }
        [b'\\', escaped, ..] => (2, fold(*escaped) == found),
        [byte, ..] => (1, fold(*byte) == found),
        [] => (0, false),
    }
}

/// Length of the text between brackets, the closing one included, and whether a character is in it.
/// A class that is not closed ends with the pattern.
fn class(pattern: &[u8], found: u8, fold: impl Fn(u8) -> u8) -> (usize, bool) {
    let (inverted, mut rest) = match pattern {
        [b'^', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    let mut matched = false;
    loop {
        rest = match rest {
            [] => break,
            [b'\\', escaped, rest @ ..] => {
                matched |= fold(*escaped) == found;
                rest
            }
            [b']', tail @ ..] => {
                rest = tail;
                break;
            }
            [start, b'-', end, rest @ ..] => {
                let (start, end) = (fold(*start.min(end)), fold(*start.max(end)));
                matched |= (start..=end).contains(&found);
                rest
            }
            [byte, rest @ ..] => {
                matched |= fold(*byte) == found;
                rest
            }
        };
    }
    (pattern.len() - rest.len(), matched != inverted)
}

/// The pattern that matches every text with this prefix.
pub fn of_prefix(prefix: &[u8]) -> Vec<u8> {
    let escaped = |byte: &u8| {
        b"*?[]\\"
            .contains(byte)
            .then_some(b'\\')
            .into_iter()
            .chain([*byte])
    };
    prefix.iter().flat_map(escaped).chain(*b"*").collect()
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("*", "anything", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("a*b*c", "axxbxxbc", true),
            ("a*b*c", "axxbxxb", false),
            ("\\*", "*", true),
            ("\\*", "x", false),
            ("[\\]]", "]", true),
            ("[ab", "b", true),
            ("user:*:name", "user:1000:name", true),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
        ] {
            assert_eq!(
                matches(pattern.as_bytes(), text.as_bytes(), false),
                expected,
                "{pattern} {text}"
            );
        }
        assert!(matches(b"MaxMemory*", b"maxmemory-policy", true));
    }

    #[test]
    fn a_hostile_pattern_ends_soon() {
        let pattern = "a*".repeat(5000);
        let text = "a".repeat(20_000) + "b";
        assert!(matches(pattern.as_bytes(), text.as_bytes(), false));
        let pattern = pattern + "c";
        assert!(!matches(pattern.as_bytes(), text.as_bytes(), false));
    }
}
