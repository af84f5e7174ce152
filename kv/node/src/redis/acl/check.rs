//! Whether a user's rules allow a request. Pure.

use crate::redis::errors::noperm;
use crate::redis::names::{RECONFIGURED, SWITCH};
use bytes::Bytes;
use ctrler::access::Rights;
use ctrler_client::users::rules::Line;
use ctrler_client::users::{Right, User};
use kv_redis::channels::{KEYEVENT, Kind, subject};
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action, AllKeys, Command, Local, Pubsub, Remote};
use kv_redis::{Reply, Words, database};
use world::glob;
use world::net::credentials::DENIED;

/// The channel on which a client of RESP2 gets its invalidations.
pub(in crate::redis) const INVALIDATE: &[u8] = b"__redis__:invalidate";

/// The end of the error for a [`Denial::Sort`], which begins with `ERR` and not with `NOPERM`.
pub(in crate::redis) const SORT_DENIED: &str =
    "option of SORT denied due to insufficient ACL permissions.";

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Denial {
    Command(&'static str),
    Key(Bytes),
    Channel(Bytes),
    /// This option of `SORT` has a pattern, which needs the right to read all keys.
    Sort(&'static str),
    /// A grant is lacking, for this reason.
    Grant(String),
    Login,
}

impl Denial {
    /// Its reason and its object, as `ACL LOG` shows them.
    pub(super) fn parts(&self) -> (&'static str, &[u8]) {
        match self {
            Denial::Command(name) => ("command", name.as_bytes()),
            Denial::Key(name) => ("key", name),
            Denial::Channel(name) => ("channel", name),
            Denial::Sort(_) => ("key", b"*"),
            Denial::Grant(why) => ("command", why.trim_start_matches(DENIED).as_bytes()),
            Denial::Login => ("auth", b"AUTH"),
        }
    }

    /// In full, for those who may see all names.
    pub(in crate::redis) fn text(&self, user: &str) -> String {
        let (reason, object) = self.parts();
        match self {
            Denial::Command(name) => {
                format!("User {user} has no permissions to run the '{name}' command")
            }
            Denial::Grant(why) => why.trim_start_matches(DENIED).to_owned(),
            Denial::Sort(option) => format!("{option} {SORT_DENIED}"),
            _ => format!(
                "User {user} has no permissions to access the '{}' {reason}",
                object.escape_ascii()
            ),
        }
    }

    /// Without the name of a key or a channel.
    pub(in crate::redis) fn brief(&self, rights: &Rights) -> String {
        match self {
            Denial::Key(_) | Denial::Channel(_) => {
                format!("No permissions to access a {}", self.parts().0)
            }
            _ => self.text(rights.user().map_or("", |(name, _)| name)),
        }
    }

    pub(in crate::redis) fn reply(&self, rights: &Rights) -> Reply {
        match self {
            Denial::Sort(_) => Reply::error(self.brief(rights)),
            _ => noperm(self.brief(rights)),
        }
    }
}

/// What a command needs besides the rights on its keys, which are checked when they are known.
pub(crate) fn needs(command: &Command) -> Option<Right> {
    match command.action {
        Action::Remote(Remote::AllKeys(
            AllKeys::Flush | AllKeys::FlushDatabase | AllKeys::Swap,
        )) => Some(Right::Write),
        // Other users run this code.
        Action::Remote(Remote::Library(asked))
            if command.has("write") || asked == table::Library::ScriptFlush =>
        {
            Some(Right::Write)
        }
        Action::Remote(Remote::AllKeys(AllKeys::Random)) => Some(Right::Read),
        // Clients send these by themselves, and they show nothing of other users.
        Action::Answer(_)
        | Action::Local(Local::ConfigGet)
        | Action::Remote(Remote::Cluster(_)) => None,
        _ => command.has("admin").then_some(Right::Admin),
    }
}

/// Checks a request with a number of arguments that its command takes. A user without rules passes:
/// its grants are checked with the operation.
pub(crate) fn check(rights: &Rights, command: &Command, request: &[Bytes]) -> Result<(), Denial> {
    let Some((user, rules)) = rights
        .user()
        .and_then(|(_, user)| Some((user, user.rules()?)))
    else {
        return Ok(());
    };
    let mut denial = Denial::Command(command.name);
    for (at, line) in rules.selectors().enumerate() {
        if line.allows(command.name, command.categories) || command.has("no_auth") {
            // Its grants belong to its own line.
            match lacking((at == 0).then_some(user), line, command, request) {
                Some(lacks) => denial = lacks,
                None => return Ok(()),
            }
        }
    }
    Err(denial)
}

/// The first key or channel of a request that neither a line nor the grants of a `user` allow.
fn lacking(
    user: Option<&User>,
    line: Line<'_>,
    command: &Command,
    request: &[Bytes],
) -> Option<Denial> {
    let is_granted = |right, name: &[u8]| user.is_some_and(|user| user.is_granted(right, name));
    let channel = |name: &Bytes| Denial::Channel(name.clone());
    match command.action {
        Action::Remote(Remote::Pubsub(Pubsub::Subscribe(kind))) => request[1..]
            .iter()
            .find(|name| !listens(user, line, kind, name))
            .map(channel),
        Action::Parse(_) if command.group == "pubsub" => Some(&request[1])
            .filter(|name| !has_channel(line, name) && !is_granted(Right::Write, name))
            .map(channel),
        _ if command.group == "pubsub" => None,
        _ if roams(command, request)
            && !line.gives(Right::Read, b"")
            && !is_granted(Right::Read, b"") =>
        {
            Some(Denial::Sort(option_with_pattern(request)))
        }
        _ => command
            .keys_of(request)
            .into_iter()
            .find_map(|(key, flags)| {
                let has = |names: &[&str]| flags.split(' ').any(|flag| names.contains(&flag));
                let (name, needed) = (
                    database::name(key),
                    [has(&["access"]), has(&["insert", "update", "delete"])],
                );
                // As without rules. The calls of a script are judged one by one.
                let writes = command.has("write") && !matches!(command.action, Action::Script(..));
                let right = if writes { Right::Write } else { Right::Read };
                (!line.has_key(name, needed) && !is_granted(right, name))
                    .then(|| Denial::Key(key.slice_ref(name)))
            }),
    }
}

/// Whether a user has a right on all keys that begin like this, for a command that it may run.
pub(crate) fn has_prefix(rights: &Rights, command: &Command, right: Right, prefix: &[u8]) -> bool {
    let Some((user, rules)) = (rights.user()).and_then(|(_, user)| Some((user, user.rules()?)))
    else {
        return rights.may(right, prefix);
    };
    rules.selectors().enumerate().any(|(at, line)| {
        let has = match right {
            Right::Read => line.has_prefix(prefix),
            _ => line.writes_prefix(prefix),
        };
        line.allows(command.name, command.categories)
            && (has || at == 0 && user.is_granted(right, prefix))
    })
}

/// Whether it may read any key, like `SORT … GET *`.
fn roams(command: &Command, request: &[Bytes]) -> bool {
    let Action::Parse(parser) = command.action else {
        return false;
    };
    let op = || parser.parse(request, Clock { unix_ms: 0 });
    command.has("movablekeys") && op().is_ok_and(|op| op.words().is_some_and(Words::roams))
}

/// The first option that has a pattern, in a `SORT` that [`roams`].
fn option_with_pattern(request: &[Bytes]) -> &'static str {
    let named = |[word, value]: &[Bytes; 2]| {
        let is_named = |option: &&str| word.eq_ignore_ascii_case(option.as_bytes());
        ["BY", "GET"]
            .into_iter()
            .find(is_named)
            .filter(|_| value.contains(&b'*'))
    };
    request[2..].array_windows().find_map(named).unwrap_or("BY")
}

fn has_channel(line: Line<'_>, name: &[u8]) -> bool {
    line.channels()
        .any(|pattern| glob::matches(pattern, name, false))
}

/// With grants, a filter that takes many keys or channels needs no right: each message is judged.
fn is_granted(user: &User, kind: Kind, name: &[u8]) -> bool {
    let is_wide = kind == Kind::Pattern || name.starts_with(KEYEVENT);
    is_wide && (user.rules().is_none() || user.plain_grants().next().is_some())
        || user.is_granted(Right::Read, subject(name))
}

fn listens(user: Option<&User>, line: Line<'_>, kind: Kind, name: &[u8]) -> bool {
    user.is_some_and(|user| is_granted(user, kind, name))
        || match kind {
            Kind::Pattern => line
                .channels()
                .any(|pattern| pattern == b"*" || pattern == name),
            _ => is_servers_own(kind, name) || has_channel(line, name),
        }
}

fn is_servers_own(kind: Kind, name: &[u8]) -> bool {
    kind == Kind::Channel && [SWITCH, RECONFIGURED, INVALIDATE].contains(&name)
}

/// Checks that a user may have a subscription.
pub(crate) fn may_listen(rights: &Rights, kind: Kind, name: &[u8]) -> Result<(), Reply> {
    match rights
        .user()
        .and_then(|(_, user)| Some((user, user.rules()?)))
    {
        Some((user, rules))
            if rules
                .selectors()
                .any(|line| listens(Some(user), line, kind, name)) =>
        {
            Ok(())
        }
        Some(_) => Err(Denial::Channel(Bytes::new()).reply(rights)),
        None if kind == Kind::Pattern
            || name.starts_with(KEYEVENT)
            || is_servers_own(kind, name) =>
        {
            Ok(())
        }
        None => rights.check(Right::Read, subject(name)).map_err(noperm),
    }
}

/// Whether a user may have a message of a channel, which is about a key or about that channel.
pub(crate) fn may_hear(rights: &Rights, channel: &[u8], subject: &[u8]) -> bool {
    match rights
        .user()
        .and_then(|(_, user)| Some((user, user.rules()?)))
    {
        Some((user, rules)) => {
            user.is_granted(Right::Read, subject)
                || rules.selectors().any(|line| has_channel(line, channel))
        }
        None => rights.may(Right::Read, subject),
    }
}

/// The server's own port knows no commands. There, a user with rules needs all those of a category,
/// except the `dangerous` ones unless the request is such a one.
pub(crate) fn check_native(rights: &Rights, category: &str, dangerous: bool) -> Result<(), String> {
    let Some(own_line) = rights.rules().map(|rules| rules.own()) else {
        return Ok(());
    };
    let is_in = |row: &Command, name| row.categories.split(' ').any(|word| word == name);
    // Only the Redis ports have indexes.
    let mut needed = table::rows()
        .filter(|row| !is_in(row, "search"))
        .filter(|row| is_in(row, category) && (dangerous || !is_in(row, "dangerous")));
    match needed.find(|row| !own_line.allows(row.name, row.categories)) {
        Some(row) => Err(format!(
            "{DENIED}outside of the Redis ports a user needs all commands of @{category}, and its ACL denies '{}'",
            row.name
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_client::users::Users;

    /// The rights of a user who has these grants, after these ACL rules were applied.
    fn rights(grants: &[&str], rules: &[&str]) -> Rights {
        let user = User::new(None, grants.iter().map(|one| one.parse().expect("a grant")));
        let rules = Vec::from_iter(rules.iter().map(|rule| Vec::from(*rule)));
        let user = super::super::edit::apply(Some(user), false, &rules).expect("valid rules");
        let mut users = Users::default();
        users.by_name.insert("ann".into(), user);
        Rights::of_user(users.into(), "ann")
    }

    fn allows(rights: &Rights, line: &str) -> bool {
        let request = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
        check(rights, table::named(&request).expect("a command"), &request).is_ok()
    }

    #[test]
    fn a_first_rule_leaves_what_a_grant_allows_as_it_was() {
        let reader = rights(&["read"], &["-keys"]);
        assert!(allows(&reader, "eval return 1 a") && allows(&reader, "sort_ro a get b*"));
        assert!(
            !allows(&reader, "xreadgroup group g c streams a >") && !allows(&reader, "set a 1")
        );
    }

    #[test]
    fn every_user_may_hear_of_a_new_master_as_go_redis_asks() {
        let asked = "subscribe +switch-master +replica-reconf-done";
        assert!(allows(&rights(&["write=a"], &["-keys"]), asked));
    }

    #[test]
    fn a_denied_sort_names_the_option_that_has_a_pattern() {
        let narrow = rights(&[], &["reset", "~a*", "+sort"]);
        for (line, option) in [
            ("sort a by b* get c*", "BY"),
            ("sort a by no get b*", "GET"),
        ] {
            let request = Vec::from_iter(line.split(' ').map(Bytes::from));
            let denial = check(
                &narrow,
                table::named(&request).expect("a command"),
                &request,
            );
            assert_eq!(
                denial.map_err(|denial| denial.reply(&narrow)),
                Err(Reply::error(format_args!("{option} {SORT_DENIED}")))
            );
        }
    }

    #[test]
    fn the_selector_that_allows_a_sort_must_have_all_keys_for_its_patterns() {
        let narrow = rights(&[], &["reset", "%R~*", "+get", "(~a* +sort)"]);
        assert!(allows(&narrow, "sort a") && !allows(&narrow, "sort a get b*"));
        let wide = rights(&[], &["reset", "~a*", "+get", "(~* +@all)"]);
        assert!(allows(&wide, "sort a by b*") && wide.check_all_keys(Right::Write).is_ok());
        assert!(wide.may_by_any_rule(Right::Read, b"b") && !wide.may(Right::Read, b"b"));
    }
}
