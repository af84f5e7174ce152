//! What `ACL SETUSER` adds to a user, from feature level 4 on.
//!
//! The rules are one [`Grant`] of the user: `read` on a prefix that no key has. So programs of
//! earlier releases read the table, and keep the rules when they change it or back it up. Behind a
//! mark, that prefix has lines of words:
//!
//! ```text
//!  on nopass $argon2id$…      whether and how the user logs in
//!  ~cart:* &news +@read -keys   keys, channels and commands, as Redis writes them
//!  %R~price:* +get              any further line is a selector: another way to be allowed a request
//! ```

use super::{Grant, Right, User};
use world::glob;

/// 96 random bits.
const MARK: &[u8; 12] = b"\xfd\x8b\x17\xc2\xe9\x05\xb4\x9a\xd1\x1c\xf3\x86";

/// The rules of a user.
#[derive(Clone, Copy)]
pub struct Rules<'a>(&'a [u8]);

/// One line of them.
#[derive(Clone, Copy)]
pub struct Line<'a>(&'a [u8]);

impl<'a> Rules<'a> {
    /// Those in a grant, if it is no ordinary one.
    pub fn of(grant: &'a Grant) -> Option<Rules<'a>> {
        grant.prefix.strip_prefix(MARK).map(Rules)
    }

    /// The grant with these lines of words, which have no white space.
    pub fn grant(lines: &[Vec<Vec<u8>>]) -> Grant {
        let lines = Vec::from_iter(lines.iter().map(|words| words.join(&b' ')));
        Grant::new(Right::Read, [&MARK[..], &lines.join(&b'\n')].concat())
    }

    fn lines(self) -> impl Iterator<Item = Line<'a>> {
        self.0.split(|byte| *byte == b'\n').map(Line)
    }

    /// What [`Rules::grant`] makes them of.
    pub fn to_lines(self) -> Vec<Vec<Vec<u8>>> {
        let mut lines = Vec::from_iter(
            self.lines()
                .map(|line| line.words().map(Vec::from).collect()),
        );
        lines.resize(lines.len().max(2), Vec::new());
        lines
    }

    /// The user's own keys, channels and commands, and then its selectors.
    pub fn selectors(self) -> impl Iterator<Item = Line<'a>> {
        self.lines().skip(1)
    }

    /// The first of those. Outside of the Redis ports, only it counts.
    pub fn own(self) -> Line<'a> {
        self.selectors().next().unwrap_or(Line(b""))
    }

    fn login(self) -> impl Iterator<Item = &'a [u8]> {
        self.lines().take(1).flat_map(Line::words)
    }

    /// Whether it has `on` or `nopass`.
    pub fn has(self, flag: &str) -> bool {
        self.login().any(|word| word == flag.as_bytes())
    }

    /// The Argon2id hashes of its passwords. Each is that of a password's SHA-256, in hexadecimal.
    pub fn hashes(self) -> impl Iterator<Item = &'a str> {
        self.login()
            .filter(|word| word.starts_with(b"$"))
            .filter_map(|word| str::from_utf8(word).ok())
    }

    /// Who may change users can give itself every right.
    pub(super) fn make_admin(self) -> bool {
        self.has("on") && self.own().allows("acl|setuser", "admin slow dangerous")
    }
}

/// Without the hashes.
impl std::fmt::Display for Rules<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.has("on") { "on" } else { "off" })?;
        if self.has("nopass") {
            f.write_str(" nopass")?;
        }
        for (at, Line(line)) in self.selectors().enumerate() {
            match at {
                0 if line.is_empty() => {}
                0 => write!(f, " {}", line.escape_ascii())?,
                _ => write!(f, " ({})", line.escape_ascii())?,
            }
        }
        Ok(())
    }
}

impl<'a> Line<'a> {
    /// Its words.
    pub fn words(self) -> impl DoubleEndedIterator<Item = &'a [u8]> {
        self.0
            .split(|byte| *byte == b' ')
            .filter(|word| !word.is_empty())
    }

    /// Whether it allows a command, such as `config|get`, that is in these categories.
    pub fn allows(self, command: &str, categories: &str) -> bool {
        let decides = |word: &[u8]| {
            let [sign @ (b'+' | b'-'), name @ ..] = word else {
                return None;
            };
            let is_about = match name {
                b"@all" => true,
                [b'@', name @ ..] => categories.split(' ').any(|own| own.as_bytes() == name),
                _ => matches!(command.as_bytes().strip_prefix(name), Some([] | [b'|', ..])),
            };
            is_about.then_some(*sign == b'+')
        };
        self.words().rev().find_map(decides).unwrap_or(false)
    }

    /// Its patterns of keys, each with whether it lets read and write them.
    pub fn keys(self) -> impl Iterator<Item = (&'a [u8], [bool; 2])> {
        self.words().filter_map(|word| match word {
            [b'~', pattern @ ..] => Some((pattern, [true, true])),
            [b'%', which, b'~', pattern @ ..] => Some((pattern, [*which == b'R', *which == b'W'])),
            _ => None,
        })
    }

    /// Whether one pattern gives what is `needed` of a key: to read it, and to write it.
    pub fn has_key(self, key: &[u8], needed: [bool; 2]) -> bool {
        let gives = |has: [bool; 2]| has[0] >= needed[0] && has[1] >= needed[1];
        self.keys()
            .any(|(pattern, has)| gives(has) && glob::matches(pattern, key, false))
    }

    /// Whether it lets read all keys that begin like this.
    pub fn has_prefix(self, prefix: &[u8]) -> bool {
        self.opens_prefix(prefix, |[reads, _]| reads)
    }

    /// The same for reading and writing.
    pub fn writes_prefix(self, prefix: &[u8]) -> bool {
        self.opens_prefix(prefix, |[reads, writes]| reads && writes)
    }

    fn opens_prefix(self, prefix: &[u8], allows: fn([bool; 2]) -> bool) -> bool {
        // Behind a bracket or a backslash, a star may be no wildcard.
        let is_open = |pattern: &[u8]| match pattern {
            [.., b'\\', b'*'] => false,
            [before @ .., b'*'] => !before.contains(&b'['),
            _ => false,
        };
        self.keys().any(|(pattern, uses)| {
            allows(uses) && is_open(pattern) && glob::matches(pattern, prefix, false)
        })
    }

    /// Its patterns of channels.
    pub fn channels(self) -> impl Iterator<Item = &'a [u8]> {
        self.words().filter_map(|word| word.strip_prefix(b"&"))
    }

    /// Like [`User::may`].
    pub fn gives(self, right: Right, key: &[u8]) -> bool {
        let needed = [true, right > Right::Read];
        match key {
            [] => self
                .keys()
                .any(|(pattern, has)| pattern == b"*" && has[0] && has[1] >= needed[1]),
            _ => self.has_key(key, needed),
        }
    }
}

impl User {
    /// Its rules, if `ACL SETUSER` has made or changed it.
    #[doc(hidden)]
    pub fn rules(&self) -> Option<Rules<'_>> {
        self.grants.iter().find_map(Rules::of)
    }

    /// Its other grants.
    #[doc(hidden)]
    pub fn plain_grants(&self) -> impl Iterator<Item = &Grant> {
        self.grants
            .iter()
            .filter(|grant| Rules::of(grant).is_none())
    }

    /// Replaces its rules.
    #[doc(hidden)]
    pub fn set_rules(&mut self, lines: &[Vec<Vec<u8>>]) {
        self.grants.retain(|grant| Rules::of(grant).is_none());
        self.grants.insert(Rules::grant(lines));
    }

    /// Gives it this password, and no other.
    #[doc(hidden)]
    pub fn set_password(&mut self, hash: Option<String>) {
        self.hash = hash;
        if let Some(mut lines) = self.rules().map(Rules::to_lines) {
            lines[0].retain(|word| word == b"on");
            self.set_rules(&lines);
        }
    }

    /// Like [`User::may`], with its selectors.
    #[doc(hidden)]
    pub fn may_by_any_rule(&self, right: Right, key: &[u8]) -> bool {
        let mut lines = self.rules().into_iter().flat_map(Rules::selectors);
        self.may(right, key) || right != Right::Admin && lines.any(|line| line.gives(right, key))
    }

    /// Takes the commands of an admin out of its rules.
    #[doc(hidden)]
    pub fn revoke_admin(&mut self) {
        if let Some(mut lines) = self.rules().map(Rules::to_lines) {
            for line in &mut lines[1..] {
                line.push("-@admin".into());
            }
            self.set_rules(&lines);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(line: &str) -> User {
        let words = |line: &str| line.split(' ').map(Vec::from).collect();
        User::new(
            None,
            [Rules::grant(&[
                words("on $hash"),
                words(line),
                words("~* +@all"),
            ])],
        )
    }

    #[test]
    fn the_last_rule_about_a_command_decides() {
        let user = user("+@all -@write +set -config +config|get");
        let allows = |name, categories| {
            user.rules()
                .is_some_and(|rules| rules.own().allows(name, categories))
        };
        assert!(allows("get", "read") && allows("set", "write") && allows("config|get", "admin"));
        assert!(!allows("setex", "write") && !allows("config|set", "admin"));
        assert!(user.may(Right::Admin, b"") && !user.rights().contains("hash"));
    }

    #[test]
    fn a_pattern_gives_no_more_than_it_matches() {
        let user = user("~a? %R~b* %W~c* ~d\\* ~ +get");
        let may =
            |key: &str| [Right::Read, Right::Write].map(|right| user.may(right, key.as_bytes()));
        assert_eq!(
            ["ab", "b1", "c1", "abc", ""].map(may),
            [[true; 2], [true, false], [false; 2], [false; 2], [false; 2]]
        );
        let own = user.rules().expect("it has some").own();
        assert_eq!(
            ["ab", "b1", "d*"].map(|prefix| own.has_prefix(prefix.as_bytes())),
            [false, true, false]
        );
        assert!(!user.may(Right::Admin, b""));
    }
}
