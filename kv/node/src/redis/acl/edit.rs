//! What the arguments of `ACL SETUSER` make of a user. A rule that cannot be kept is refused.

use super::check::needs;

use bytes::Bytes;
use ctrler::access::password;
use ctrler_client::users::rules::Rules;
use ctrler_client::users::{Right, User};
use kv_redis::table;

type Word = Vec<u8>;

/// Most passwords of a user. A wrong login tries them all.
const MAX_PASSWORDS: usize = 8;
/// What Redis 8.8 or Valkey 9.1 has and this server has not, besides the commands of modules. Rules
/// about them are kept, and decide nothing.
const ABSENT: &str = "acl|load arcount ardel ardelrange arget argetrange argrep arinfo arinsert \
arlastitems arlen armget armset arnext arop arring arscan arseek arset client|import-source \
client|pause cluster|cancelslotmigrations cluster|count-failure-reports cluster|flushslot \
cluster|getslotmigrations cluster|migrateslots cluster|migration cluster|slot-stats \
cluster|syncslots clusterscan commandlog commandlog|get commandlog|help commandlog|len \
commandlog|reset failover hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop \
migrate module|load module|loadex module|unload pfdebug pfselftest psync replconf script|debug \
script|show sync trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange \
vrem vsetattr vsim xcfgset xidmprecord @array @timeseries @bloom @cuckoo @cms @topk \
@tdigest";
const SYNTAX: &str = "Syntax error";
pub(super) const CATEGORIES: &str = "keyspace read write set sortedset list hash string bitmap hyperloglog geo stream pubsub \
admin fast slow blocking dangerous connection transaction scripting json search";

/// The rules about keys and channels that come closest to a user's grants, and allow no more.
pub(super) fn as_patterns(user: &User) -> impl Iterator<Item = Vec<u8>> {
    user.plain_grants().flat_map(|grant| {
        let pattern = world::glob::of_prefix(&grant.prefix);
        let signs = if grant.right == Right::Read {
            &["%R~"][..]
        } else {
            &["~", "&"]
        };
        signs
            .iter()
            .map(move |sign| [sign.as_bytes(), &pattern].concat())
    })
}

/// The rules among the arguments. The words of a selector become one.
pub(super) fn parse(args: &[Bytes]) -> Result<Vec<Word>, String> {
    let (mut rules, mut rest) = (Vec::new(), args.iter());
    while let Some(first) = rest.next() {
        let mut rule = first.to_vec();
        while rule.starts_with(b"(") && !rule.ends_with(b")") {
            let open = || {
                format!(
                    "Unmatched parenthesis in acl selector starting at '{}'.",
                    first.escape_ascii()
                )
            };
            rule.extend([b" ", &rest.next().ok_or_else(open)?[..]].concat());
        }
        rules.push(rule);
    }
    Ok(rules)
}

/// The rules that allow a user without any what it may do already.
pub(super) fn lines_of(user: &User) -> Vec<Vec<Word>> {
    user.rules().map(Rules::to_lines).unwrap_or_else(|| {
        let mut commands = vec![Word::from("+@all")];
        if !user.may(Right::Admin, b"") {
            let is_left =
                |row: &&table::Command| row.categories.contains("admin") && needs(row).is_none();
            commands.push("-@admin".into());
            commands.extend(
                table::rows()
                    .filter(is_left)
                    .map(|row| format!("+{}", row.name).into()),
            );
            commands.extend(user.grants.is_empty().then(|| "-@scripting".into()));
        }
        vec![vec!["on".into()], commands]
    })
}

/// Changes a user, or makes one. Blocking: it hashes passwords.
pub(super) fn apply(user: Option<User>, is_default: bool, rules: &[Word]) -> Result<User, String> {
    let lines = user.as_ref().map_or(vec![Vec::new(); 2], lines_of);
    let mut edit = Edit {
        lines,
        is_open: user.as_ref().is_some_and(|user| user.hash.is_none()),
        user: user.unwrap_or_else(|| User::new(None, [])),
    };
    if edit.user.hash.is_none() {
        edit.drop_own_password();
    }
    edit.is_open |= edit.lines[0]
        .extract_if(.., |word| word == b"nopass")
        .count()
        > 0;
    for rule in rules {
        // A password must not come back in an error, which clients log.
        let shown = if matches!(rule.first(), Some(b'>' | b'<')) {
            &rule[..1]
        } else {
            &rule[..rule.len().min(256)]
        };
        edit.apply(rule).map_err(|why| {
            format!(
                "Error in ACL SETUSER modifier '{}': {why}",
                shown.escape_ascii()
            )
        })?;
    }
    let Edit {
        mut user,
        mut lines,
        is_open,
    } = edit;
    match (is_open, is_default) {
        (true, true) => user.hash = None,
        (true, false) => lines[0].push("nopass".into()),
        _ => {}
    }
    user.set_rules(&lines);
    Ok(user)
}

struct Edit {
    user: User,
    lines: Vec<Vec<Word>>,
    /// `nopass`.
    is_open: bool,
}

impl Edit {
    fn apply(&mut self, rule: &[u8]) -> Result<(), String> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"" | b"sanitize-payload" | b"skip-sanitize-payload", _) => {}
            (switch @ (b"on" | b"off"), _) => {
                self.lines[0].retain(|word| word != b"on");
                self.lines[0].splice(..0, (switch == b"on").then(|| switch.into()));
            }
            (which @ (b"nopass" | b"resetpass"), _) => {
                self.lines[0].retain(|word| word == b"on");
                self.drop_own_password();
                self.is_open = which == b"nopass";
            }
            (b"reset", _) => {
                (self.lines, self.is_open) = (vec![Vec::new(); 2], false);
                self.user.grants.clear();
                self.drop_own_password();
            }
            (b"clearselectors", _) => self.lines.truncate(2),
            (_, [b'>', password @ ..]) => self.add_password(&password::digest(password))?,
            (_, [b'#', digest @ ..]) => self.add_password(checked(digest)?)?,
            (_, [b'<', given @ ..])
                if self
                    .user
                    .hash
                    .as_ref()
                    .is_some_and(|hash| password::verify(hash, given)) =>
            {
                self.drop_own_password()
            }
            (_, [b'<', password @ ..]) => self.remove_password(&password::digest(password))?,
            (_, [b'!', digest @ ..]) => self.remove_password(checked(digest)?)?,
            (_, [b'(', words @ .., b')']) => {
                let mut line = Vec::new();
                words
                    .split(|byte| *byte == b' ')
                    .filter(|word| !word.is_empty())
                    .try_for_each(|word| change(&mut line, word))?;
                self.lines.push(line);
            }
            (lower, _) => {
                if matches!(lower, b"resetkeys" | b"resetchannels") {
                    // A grant is about both, and one of them must stay.
                    let patterns =
                        as_patterns(&self.user).filter(|word| !word.iter().any(is_blank));
                    self.lines[1].extend(patterns);
                    self.user.grants.clear();
                }
                change(&mut self.lines[1], rule)?;
            }
        }
        Ok(())
    }

    fn drop_own_password(&mut self) {
        if !self.user.hash.as_deref().is_some_and(password::is_unusable) {
            self.user.hash = Some(password::unusable(&self.user));
        }
    }

    /// All hashes in the rules of a user have one salt.
    fn hash(&self, digest: &str) -> Result<Word, String> {
        match self.lines[0].iter().find(|word| word.starts_with(b"$")) {
            Some(other) => password::hash_like(&String::from_utf8_lossy(other), digest.as_bytes()),
            None => password::hash(digest.as_bytes()),
        }
        .map(Word::from)
    }

    fn add_password(&mut self, digest: &str) -> Result<(), String> {
        let hash = self.hash(digest)?;
        self.lines[0].retain(|word| *word != hash);
        if self.lines[0]
            .iter()
            .filter(|word| word.starts_with(b"$"))
            .count()
            == MAX_PASSWORDS
        {
            return Err(format!("A user may have {MAX_PASSWORDS} passwords"));
        }
        self.lines[0].push(hash);
        self.is_open = false;
        Ok(())
    }

    fn remove_password(&mut self, digest: &str) -> Result<(), String> {
        let hash = self.hash(digest)?;
        match self.lines[0].extract_if(.., |word| *word == hash).count() {
            0 => Err("The password you are trying to remove from the user does not exist".into()),
            _ => Ok(()),
        }
    }
}

pub(super) fn is_blank(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b)
}

fn checked(digest: &[u8]) -> Result<&str, &'static str> {
    let is_digest = |text: &&str| {
        text.len() == 64
            && text
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    str::from_utf8(digest).ok().filter(is_digest).ok_or("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
}

/// Applies a rule about keys, channels or commands to a line.
fn change(line: &mut Vec<Word>, rule: &[u8]) -> Result<(), String> {
    let lower = rule.to_ascii_lowercase();
    let mut remove = |firsts: &[u8]| line.retain(|word| !firsts.contains(&word[0]));
    let word: Word = match (&lower[..], rule) {
        _ if rule.iter().any(is_blank) => return Err(SYNTAX.into()),
        (b"alldbs", _) => return Ok(()),
        (b"resetdbs" | [b'd', b'b', b'=', ..], _) => {
            return Err("Users cannot be limited to some databases".into());
        }
        (b"resetkeys", _) => {
            remove(b"~%");
            return Ok(());
        }
        (b"resetchannels", _) => {
            remove(b"&");
            return Ok(());
        }
        (b"nocommands" | b"-@all", _) => {
            remove(b"+-");
            return Ok(());
        }
        (b"allkeys" | b"~*", _) => {
            remove(b"~%");
            "~*".into()
        }
        (b"allchannels" | b"&*", _) => {
            remove(b"&");
            "&*".into()
        }
        (b"allcommands" | b"+@all", _) => {
            remove(b"+-");
            "+@all".into()
        }
        (_, [b'~' | b'%', ..]) => key_pattern(line, rule)?,
        (_, [b'&', ..]) if line.iter().any(|word| word == b"&*") => {
            return Err(too_late("allchannels", "resetchannels", "channels"));
        }
        (_, [b'&', ..]) => rule.into(),
        ([b'+' | b'-', name @ ..], _) if is_known(name) => {
            // The rule overrides those about the same name, and about its subcommands.
            let is_covered =
                |named: &[u8]| matches!(named.strip_prefix(name), Some([] | [b'|', ..]));
            line.retain(
                |word| !matches!(&word[..], [b'+' | b'-', named @ ..] if is_covered(named)),
            );
            lower
        }
        ([b'+', name @ .., b'|'], _) if is_known(name) => return Err(SYNTAX.into()),
        ([b'+', name @ ..], _) if is_argument_of_subcommand(name) => {
            return Err("Allowing first-arg of a subcommand is not supported".into());
        }
        ([b'+' | b'-', ..], _) => return Err("Unknown command or category name in ACL".into()),
        _ => return Err(SYNTAX.into()),
    };
    if !line.contains(&word) {
        line.push(word);
    }
    Ok(())
}

fn too_late(flag: &str, reset: &str, what: &str) -> String {
    format!(
        "Adding a pattern after the * pattern (or the '{flag}' flag) is not valid and does not have any effect. Try '{reset}' to start with an empty list of {what}"
    )
}

/// The word for a pattern of keys. It replaces one with the same pattern, and gives what both do.
fn key_pattern(line: &mut Vec<Word>, rule: &[u8]) -> Result<Word, String> {
    if line.iter().any(|word| word == b"~*") {
        return Err(too_late("allkeys", "resetkeys", "patterns"));
    }
    // As in Redis, `%R` alone has the empty pattern.
    let tilde = rule.iter().position(|byte| *byte == b'~');
    let (letters, pattern) = tilde.map_or((rule, &b"~"[..]), |at| rule.split_at(at));
    let [whole, read, write] =
        ["", "%R", "%W"].map(|letters| [letters.as_bytes(), pattern].concat());
    let has = |word: &Word| line.contains(word);
    let word = match &letters.to_ascii_uppercase()[..] {
        b"%R" if !has(&write) && !has(&whole) => return Ok(read),
        b"%W" if !has(&read) && !has(&whole) => return Ok(write),
        b"" | b"%R" | b"%W" | b"%RW" | b"%WR" => whole,
        _ => return Err(SYNTAX.into()),
    };
    line.retain(|existing| *existing != read && *existing != write);
    Ok(word)
}

/// Whether a name is like `config|get|timeout`.
fn is_argument_of_subcommand(name: &[u8]) -> bool {
    let last_bar = name.iter().rposition(|byte| *byte == b'|');
    last_bar.is_some_and(|at| name[..at].contains(&b'|') && is_known(&name[..at]))
}

fn is_known(name: &[u8]) -> bool {
    let mut absent = ABSENT.split_whitespace();
    absent.any(|known| known.as_bytes() == name)
        || matches!(name, [b'a'..=b'z' | b'_', ..]) && name.contains(&b'.')
        || match name {
            [b'@', name @ ..] => CATEGORIES.split(' ').any(|known| known.as_bytes() == name),
            _ => table::rows().any(|row| row.name.as_bytes() == name),
        }
}

#[cfg(test)]
mod tests {
    use super::super::check::{Denial, check};
    use super::*;
    use ctrler::access::Rights;

    fn words(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| word.to_owned().into()).collect()
    }

    fn set(user: Option<User>, rules: &str) -> Result<User, String> {
        apply(user, false, &parse(&words(rules))?)
    }

    fn denial(user: &User, line: &str) -> Option<Denial> {
        let request = words(line);
        let command = table::resolve(&request).expect("a command");
        check(&Rights::granted(user.grants.clone()), command, &request).err()
    }

    #[test]
    fn a_request_needs_its_command_keys_and_channels_in_one_selector() {
        let user = set(
            None,
            "on ~a* %R~r* %W~w* &n* +@all -@dangerous -del (+del ~tmp*)",
        )
        .expect("rules");
        for allowed in [
            "get r1",
            "set w1 v",
            "copy r1 w1",
            "del tmp1",
            "publish news m",
            "psubscribe n*",
            "exists w1",
        ] {
            assert_eq!(denial(&user, allowed), None, "{allowed}");
        }
        for (line, key) in [
            ("set r1 v", "r1"),
            ("set w1 v get", "w1"),
            ("del a1", "a1"),
            ("msetex 2 a x b y", "b"),
        ] {
            assert_eq!(denial(&user, line), Some(Denial::Key(key.into())), "{line}");
        }
        assert_eq!(denial(&user, "flushall"), Some(Denial::Command("flushall")));
        assert_eq!(
            denial(&user, "psubscribe ne*"),
            Some(Denial::Channel("ne*".into()))
        );
    }

    #[test]
    fn a_user_of_kvctl_loses_only_what_a_rule_takes() {
        let grants = ["write=a*", "read=b"].map(|text| text.parse().expect("a grant"));
        let user = set(Some(User::new(Some("hash".into()), grants)), "-keys").expect("rules");
        let is_denied = |user: &User| {
            [
                "set a*1 v",
                "get b",
                "publish a* m",
                "config get x",
                "keys *",
                "set ab v",
                "monitor",
            ]
            .map(|line| denial(user, line).is_some())
        };
        assert_eq!(
            is_denied(&user),
            [false, false, false, false, true, true, true]
        );
        let user = set(Some(user), "resetchannels").expect("rules");
        assert_eq!(
            is_denied(&user),
            [false, false, true, false, true, true, true]
        );
        assert_eq!(user.hash.as_deref(), Some("hash"));
    }

    #[test]
    fn rules_are_stored_as_redis_shows_them() {
        for (rules, stored) in [
            ("+config|get +acl|list +config -acl", "+config -acl"),
            ("+config -config|set", "+config -config|set"),
            ("+setex +set", "+setex +set"),
            ("%RW", "~"),
            ("%r", "%R~"),
        ] {
            let lines = lines_of(&set(None, rules).expect("rules"));
            assert_eq!(lines[1].join(&b' '), stored.as_bytes(), "{rules}");
        }
    }

    #[test]
    fn a_wrong_rule_has_the_error_of_redis() {
        for (rule, error) in [
            ("+config|get|timeout", "subcommand is not supported"),
            ("+config|", SYNTAX),
            ("+none|get|timeout", "category name in ACL"),
            ("%", SYNTAX),
            ("%Ra", SYNTAX),
        ] {
            assert!(
                set(None, rule).is_err_and(|why| why.ends_with(error)),
                "{rule}"
            );
        }
    }

    #[test]
    fn a_rule_that_cannot_be_kept_is_refused() {
        for wrong in [
            "-flushal",
            "+select|0",
            "+@none",
            "~* ~a",
            "%X~a",
            "(+get",
            "(on)",
            "#12",
            "~a\nb",
            "other",
            "db=0,1",
            "(resetdbs +get)",
        ] {
            assert!(set(None, wrong).is_err(), "{wrong}");
        }
        assert!(
            set(
                None,
                "alldbs -migrate -@bloom -ft.alter -commandlog|get (alldbs +vadd)"
            )
            .is_ok()
        );
    }
}
