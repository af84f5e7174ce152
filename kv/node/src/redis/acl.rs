//! The users in the words of Redis's ACL. Hashes of passwords are left out.

use bytes::Bytes;
use ctrler_client::users::{DEFAULT, Grant, Right, User, Users};
use kv_redis::Reply;
use kv_redis::table::Acl;
use std::collections::BTreeMap;

/// Answers a subcommand of ACL on a connection of the user `own`.
pub(super) fn answer(asked: Acl, args: &[Bytes], users: &Users, own: &str) -> Reply {
    let everybody = User::new(None, [Grant::new(Right::Admin, "")]);
    let open = BTreeMap::from([(DEFAULT.to_owned(), everybody)]);
    let users = match users.by_name.is_empty() {
        true => &open,
        false => &users.by_name,
    };
    match asked {
        Acl::WhoAmI => Reply::bulk(own.to_owned()),
        Acl::Users => Reply::Array(users.keys().cloned().map(Reply::bulk).collect()),
        Acl::List => {
            let line = |(name, user): (&String, &User)| {
                let (flags, keys) = (flags(user).join(" "), keys(user));
                let parts = ["user", name, &flags, &keys, commands(user)];
                let parts: Vec<&str> = parts.into_iter().filter(|p| !p.is_empty()).collect();
                Reply::bulk(parts.join(" "))
            };
            Reply::Array(users.iter().map(line).collect())
        }
        Acl::GetUser => {
            let user = users.get(&*String::from_utf8_lossy(&args[0]));
            user.map_or(Reply::Null, describe)
        }
    }
}

fn describe(user: &User) -> Reply {
    let flags = flags(user).iter().copied().map(Reply::bulk).collect();
    let pairs = [
        ("flags", Reply::Array(flags)),
        ("passwords", Reply::Array(Vec::new())),
        ("commands", Reply::bulk(commands(user))),
        ("keys", Reply::bulk(keys(user))),
        ("channels", Reply::bulk("")),
        ("selectors", Reply::Array(Vec::new())),
    ];
    Reply::Map(pairs.map(|(name, value)| (Reply::bulk(name), value)).into())
}

fn flags(user: &User) -> &'static [&'static str] {
    match user.hash {
        Some(_) => &["on"],
        None => &["on", "nopass"],
    }
}

fn commands(user: &User) -> &'static str {
    match user.may(Right::Admin, b"") {
        true => "+@all",
        false => "+@all -@admin",
    }
}

/// A pattern for each grant.
fn keys(user: &User) -> String {
    let pattern = |grant: &Grant| {
        let mut pattern = String::from(if grant.right == Right::Read {
            "%R~"
        } else {
            "~"
        });
        for byte in &grant.prefix {
            match byte {
                b'*' | b'?' | b'[' | b']' => pattern.extend(['\\', char::from(*byte)]),
                b' ' => pattern.push_str("\\x20"),
                _ => pattern.extend(byte.escape_ascii().map(char::from)),
            }
        }
        pattern + "*"
    };
    let patterns: Vec<String> = user.grants.iter().map(pattern).collect();
    patterns.join(" ")
}
