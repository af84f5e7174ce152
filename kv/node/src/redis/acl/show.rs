//! The subcommands of `ACL` that only show something. Hashes of passwords are left out.

use super::edit::{CATEGORIES, as_patterns, lines_of};
use crate::redis::errors::not_an_integer;
use bytes::Bytes;
use ctrler::access::password;
use ctrler_client::users::{DEFAULT, Grant, Right, User, Users};
use kv_redis::{Reply, number, table};

/// The table as Redis has it: without users, there is a default one that may do everything.
pub(in crate::redis) fn with_default(users: &Users) -> Users {
    let mut users = users.clone();
    if users.by_name.is_empty() {
        users.by_name.insert(
            DEFAULT.to_owned(),
            User::new(None, [Grant::new(Right::Admin, "")]),
        );
    }
    users
}

/// The [`parts`] of a user who has only grants.
fn summary(user: &User) -> [String; 3] {
    let escaped = |byte: &u8| match byte {
        b'*' | b'?' | b'[' | b']' => format!("\\{}", char::from(*byte)),
        b' ' => "\\x20".into(),
        _ => byte.escape_ascii().to_string(),
    };
    let pattern = |grant: &Grant| {
        let sign = if grant.right == Right::Read {
            "%R~"
        } else {
            "~"
        };
        format!(
            "{sign}{}*",
            String::from_iter(grant.prefix.iter().map(escaped))
        )
    };
    let keys = Vec::from_iter(user.plain_grants().map(pattern)).join(" ");
    let commands = if user.may(Right::Admin, b"") {
        "+@all"
    } else {
        "+@all -@admin"
    };
    [keys, String::new(), commands.into()]
}

/// The keys, the channels and the commands of a user, and then those of each selector.
fn parts(user: &User) -> Vec<[String; 3]> {
    if user.rules().is_none() {
        return vec![summary(user)];
    }
    let mut lines = lines_of(user).split_off(1);
    lines[0].splice(..0, as_patterns(user));
    let texts = |mut line: Vec<Vec<u8>>| {
        if !line.iter().any(|word| word == b"+@all") {
            line.insert(0, "-@all".into());
        }
        [&b"~%"[..], b"&", b"+-"].map(|firsts| {
            let words = line.iter().filter(|word| firsts.contains(&word[0]));
            let mut words =
                Vec::from_iter(words.map(|word| {
                    String::from_utf8_lossy(word).replace(char::is_whitespace, "\\x20")
                }));
            words.dedup();
            words.join(" ")
        })
    };
    lines.into_iter().map(texts).collect()
}

fn flags(user: &User) -> Vec<&'static str> {
    let has = |flag| user.rules().map(|rules| rules.has(flag));
    let on = if has("on") == Some(false) {
        "off"
    } else {
        "on"
    };
    [on].into_iter()
        .chain((user.hash.is_none() || has("nopass") == Some(true)).then_some("nopass"))
        // `RESTORE` checks the payloads of all users.
        .chain(["sanitize-payload"])
        .collect()
}

/// `ACL LIST`.
pub(in crate::redis) fn list(users: &Users) -> Reply {
    let line = |(name, user): (&String, &User)| {
        let mut words = vec![format!("user {name} {}", flags(user).join(" "))];
        for (at, [keys, channels, commands]) in parts(user).into_iter().enumerate() {
            let reset = if channels == "&*" || user.rules().is_none() {
                ""
            } else {
                "resetchannels"
            };
            let selector = Vec::from_iter(
                [&keys, reset, &channels, &commands]
                    .into_iter()
                    .filter(|part| !part.is_empty()),
            )
            .join(" ");
            words.push(if at == 0 {
                selector
            } else {
                format!("({selector})")
            });
        }
        Reply::bulk(words.join(" "))
    };
    Reply::Array(users.by_name.iter().map(line).collect())
}

/// `ACL GETUSER`.
pub(in crate::redis) fn describe(user: &User) -> Reply {
    let pair = |(name, value): (&str, Reply)| (Reply::bulk(name), value);
    let pairs = |[keys, channels, commands]: [String; 3]| {
        [
            ("commands", commands),
            ("keys", keys),
            ("channels", channels),
        ]
        .map(|(name, text)| pair((name, Reply::bulk(text))))
    };
    let mut parts = parts(user).into_iter().map(pairs);
    let flags = Reply::Set(flags(user).into_iter().map(Reply::bulk).collect());
    let mut all = Vec::from([("flags", flags), ("passwords", Reply::Array(Vec::new()))].map(pair));
    all.extend(parts.next().into_iter().flatten());
    all.push(pair((
        "selectors",
        Reply::Array(parts.map(|selector| Reply::Map(selector.into())).collect()),
    )));
    Reply::Map(all)
}

/// `ACL CAT`.
pub(in crate::redis) fn categories(name: Option<&Bytes>) -> Reply {
    let mut all = CATEGORIES.split(' ');
    let Some(name) = name else {
        return Reply::Array(all.map(Reply::bulk).collect());
    };
    let Some(name) = all.find(|category| name.eq_ignore_ascii_case(category.as_bytes())) else {
        return Reply::error(format_args!(
            "Unknown category '{}'",
            name[..name.len().min(128)].escape_ascii()
        ));
    };
    let rows =
        table::rows().filter(|row| row.categories.split(' ').any(|category| category == name));
    let rows = rows.filter(|row| !table::is_for_sentinels(row));
    Reply::Array(rows.map(|row| Reply::bulk(row.name)).collect())
}

/// `ACL GENPASS`.
pub(in crate::redis) fn genpass(bits: Option<&Bytes>) -> Reply {
    let bits = bits.map_or(Some(256), |bits| number::integer(bits));
    match (bits, password::random::<512>()) {
        (None, _) => not_an_integer(),
        (Some(bits @ 1..=4096), Ok(bytes)) => {
            let digits = String::from_iter(bytes.map(|byte| format!("{byte:02x}")));
            Reply::bulk(&digits[..(bits as usize).div_ceil(4)])
        }
        (_, Err(why)) => Reply::error(why),
        _ => Reply::error(
            "ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_a_user_are_a_set_as_in_redis() {
        let users = with_default(&Users::default());
        let Reply::Map(fields) = describe(&users.by_name[DEFAULT]) else {
            panic!("a user is a map");
        };
        let flags = ["on", "nopass", "sanitize-payload"].map(Reply::bulk);
        assert_eq!(fields[0], (Reply::bulk("flags"), Reply::Set(flags.into())));
    }
}
