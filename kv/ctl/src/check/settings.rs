//! The settings of a Redis, and those that match them here. No secret is repeated.

use super::{Finding, Weight};
use crate::Failure;
use crate::data::shown_bytes;
use std::collections::BTreeMap;
use std::path::Path;

/// Settings with a match, in which `#` stands for their value; and the value that needs none.
const MATCHES: [(&str, &str, &str); 15] = [
    (
        "aclfile",
        "send each line of that file as `ACL SETUSER`",
        "",
    ),
    ("dir", "kv --data, with an empty directory beside #", "./"),
    (
        "latency-monitor-threshold",
        "CONFIG SET latency-monitor-threshold #, on each server after each start",
        "0",
    ),
    ("maxclients", "kv --max-clients #", "10000"),
    (
        "notify-keyspace-events",
        "CONFIG SET notify-keyspace-events #",
        "",
    ),
    ("requirepass", "ACL SETUSER default on >PASSWORD", ""),
    (
        "slowlog-log-slower-than",
        "CONFIG SET slowlog-log-slower-than #, on each server after each start",
        "10000",
    ),
    (
        "slowlog-max-len",
        "CONFIG SET slowlog-max-len #, on each server after each start",
        "128",
    ),
    ("timeout", "kv --idle-timeout #", "0"),
    ("tls-ca-cert-file", "kv --tls-ca #", ""),
    ("tls-cert-file", "kv --tls-cert #", ""),
    ("tls-key-file", "kv --tls-key #", ""),
    (
        "tracking-table-max-keys",
        "CONFIG SET tracking-table-max-keys #, on each server after each start",
        "1000000",
    ),
    ("unixsocket", "kv --redis-socket #", ""),
    (
        "user",
        "send each line `user NAME …` as `ACL SETUSER NAME …`",
        "",
    ),
];

/// Parts of the names of settings that need no match, by the reason.
const NEEDLESS: [(&str, &[&str]); 3] = [
    (
        "every write is synced on a majority",
        &["save", "append", "aof", "rdb", "dbfilename"],
    ),
    (
        "groups and shards replace replication and Redis Cluster",
        &["repl", "slave", "master", "primary", "cluster"],
    ),
    (
        "data are kept on disk, in other forms",
        &[
            "listpack",
            "ziplist",
            "intset",
            "compress",
            "hll-",
            "stream-node",
            "lazyfree",
            "active",
            "jemalloc",
            "hz",
        ],
    ),
];

/// Those that are judged together, or by their values.
const SPECIAL: [&str; 10] = [
    "bind",
    "databases",
    "loadmodule",
    "maxmemory",
    "maxmemory-policy",
    "port",
    "protected-mode",
    "rename-command",
    "tls-port",
    "unixsocketperm",
];

/// Files that one configuration may include.
const MAX_FILES: usize = 100;

pub(super) fn of_file(path: &Path) -> Result<Vec<Finding>, Failure> {
    let (mut settings, mut findings) = (BTreeMap::new(), Vec::new());
    read(path, &mut settings, &mut 0, &mut findings)?;
    findings.push(Weight::Setting.of("port", address(&settings)));
    findings.extend(matches(&settings));
    findings.extend(others(&settings));
    Ok(findings)
}

/// Where the proxy port should listen: nowhere else than the source does.
fn address(settings: &BTreeMap<String, String>) -> String {
    let get = |name: &str, usual| settings.get(name).map_or(usual, String::as_str);
    let ports = [get("tls-port", "0"), get("port", "6379")];
    let Some(port) = ports.into_iter().find(|port| *port != "0") else {
        return "kv --redis-proxy 127.0.0.1:6379. The source has no port, and here a socket needs one: \
                set a password if other users of this machine must not get in"
            .into();
    };
    let has_password = ["requirepass", "aclfile", "user"]
        .iter()
        .any(|name| !get(name, "").is_empty());
    let hosts = get("bind", "*")
        .split(' ')
        .map(|host| host.trim_start_matches('-'));
    let (near, far): (Vec<_>, Vec<_>) =
        hosts.partition(|host| host.starts_with("127.") || matches!(*host, "::1" | "localhost"));
    let is_protected = get("protected-mode", "yes").eq_ignore_ascii_case("yes") && !has_password;
    let is_any = |host: &&str| matches!(*host, "*" | "0.0.0.0" | "::*" | "::");
    let (host, more) = match (far.iter().copied().find(is_any), &far[..]) {
        (_, []) if near.contains(&"127.0.0.1") && near.contains(&"::1") => (
            "127.0.0.1",
            format!(" (localhost:{} includes ::1)", quoted(port)),
        ),
        (_, []) => (near[0], String::new()),
        _ if is_protected => (
            "127.0.0.1",
            ", since protected mode lets no other machine in".into(),
        ),
        (Some(any), _) => (
            match any {
                "*" => "",
                "::*" => "::",
                _ => any,
            },
            ", which is every interface. A new cluster has no passwords, so set one first".into(),
        ),
        (None, [only]) if near.is_empty() => (*only, String::new()),
        (None, [first, ..]) => (
            *first,
            format!(", or one other of {}", quoted(get("bind", ""))),
        ),
    };
    let address = match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    format!("kv --redis-proxy {}{more}", quoted(&address))
}

/// The last value of each setting counts, as in Redis. `files`: how many were read.
fn read(
    path: &Path,
    settings: &mut BTreeMap<String, String>,
    files: &mut usize,
    findings: &mut Vec<Finding>,
) -> Result<(), Failure> {
    let text = std::fs::read(path)
        .map_err(|error| Failure::no(format!("cannot read {}: {error}", path.display())))?;
    *files += 1;
    let text = world::text::or_bytes(&text);
    for (line, number) in text
        .split(|byte| *byte == b'\n')
        .map(<[u8]>::trim_ascii)
        .zip(1..)
    {
        if matches!(line, [] | [b'#', ..]) {
            continue;
        }
        let words = kv_redis::request::words(line).unwrap_or_default();
        let words = Vec::from_iter(words.iter().map(|word| String::from_utf8_lossy(word)));
        let is_name = |name: &str| {
            name.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        let Some((name, value)) = words
            .split_first()
            .filter(|(name, value)| is_name(name) && !value.is_empty())
        else {
            return Err(Failure::no(format!(
                "{}, line {number}: expected a setting of Redis and its value",
                path.display()
            )));
        };
        let (name, value) = (name.to_ascii_lowercase(), value.join(" "));
        match &name[..] {
            "include" if *files < MAX_FILES && Path::new(&value).is_file() => {
                read(value.as_ref(), settings, files, findings)?
            }
            "include" => findings.push(Weight::Note.of(
                "include",
                format!("{} is not read: check it by itself", quoted(&value)),
            )),
            _ => _ = settings.insert(name, value),
        }
    }
    Ok(())
}

/// A value as one word for a shell, and for `redis-cli`.
fn quoted(value: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    match value.bytes().all(is_plain) {
        true => value.to_owned(),
        false => format!("'{}'", shown_bytes(value.as_bytes()).replace('\'', r"'\''")),
    }
}

/// What the cluster needs to behave like a server with these settings.
pub(super) fn matches(settings: &BTreeMap<String, String>) -> Vec<Finding> {
    let mut all = Vec::new();
    for (name, matching, usual) in MATCHES {
        let value = settings.get(name).filter(|value| *value != usual);
        all.extend(
            value.map(|value| Weight::Setting.of(name, matching.replace('#', &quoted(value)))),
        );
    }
    if settings
        .get("unixsocket")
        .is_some_and(|path| !path.is_empty())
    {
        // Without a mode, the usual umask lets only the owner connect to the socket of a Redis.
        let mode = settings.get("unixsocketperm");
        let mode = mode.and_then(|mode| u32::from_str_radix(mode, 8).ok());
        let flag = format!(
            "kv --redis-socket-mode {:o}",
            (mode.unwrap_or(0) & 0o777) | 0o600
        );
        all.push(Weight::Setting.of("unixsocketperm", flag));
    }
    let policy = settings
        .get("maxmemory-policy")
        .filter(|policy| *policy != "noeviction");
    match (settings.get("maxmemory").filter(|bytes| *bytes != "0"), policy) {
        (Some(bytes), Some(policy)) => all.push(Weight::Setting.of("maxmemory", format!(
            "CONFIG SET maxmemory {} maxmemory-policy {}, in each database that may lose keys; the size is that database's alone",
            quoted(bytes), quoted(policy)
        ))),
        (Some(bytes), None) => all.push(Weight::Setting.of("maxmemory", format!(
            "CONFIG SET maxmemory {}, in each database whose writes shall get OOM at that size; without it, the disks limit the data",
            quoted(bytes)
        ))),
        (None, _) => {}
    }
    all
}

/// About the settings without a match.
fn others(settings: &BTreeMap<String, String>) -> Vec<Finding> {
    let mut all = Vec::new();
    if settings
        .get("databases")
        .and_then(|count| count.parse().ok())
        .is_some_and(|count: u64| count > kv_redis::database::COUNT.into())
    {
        all.push(Weight::Problem.of("databases", "databases: Holdfast has 16"));
    }
    for (name, text) in [
        ("loadmodule", "Holdfast has no modules"),
        (
            "rename-command",
            "commands keep their names, and ACL rules can deny them; `follow` needs --rename-command",
        ),
    ] {
        all.extend(
            settings
                .contains_key(name)
                .then(|| Weight::Problem.of(name, format!("{name}: {text}"))),
        );
    }
    let is_judged = |name: &str| SPECIAL.contains(&name) || MATCHES.iter().any(|one| one.0 == name);
    let mut rest = Vec::from_iter(
        settings
            .keys()
            .map(String::as_str)
            .filter(|name| !is_judged(name)),
    );
    for (why, parts) in NEEDLESS {
        let names = Vec::from_iter(
            rest.extract_if(.., |name| parts.iter().any(|part| name.contains(part))),
        );
        all.extend((!names.is_empty()).then(|| {
            Weight::Note.of(
                "needless",
                format!("not needed, because {why}: {}", names.join(", ")),
            )
        }));
    }
    all.extend(
        (!rest.is_empty())
            .then(|| Weight::Note.of("unmatched", format!("without a match: {}", rest.join(", ")))),
    );
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_wider_address_is_advised_than_the_source_has() {
        for (lines, expected) in [
            (
                "port 0;unixsocket /s",
                "127.0.0.1:6379. The source has no port",
            ),
            (
                "bind ::1 127.0.0.1",
                "127.0.0.1:6379 (localhost:6379 includes ::1)",
            ),
            ("port 7", "127.0.0.1:7, since protected"),
            (
                "bind * -::*;requirepass p",
                ":6379, which is every interface",
            ),
            (
                "bind 127.0.0.1 10.0.0.5;protected-mode no",
                "10.0.0.5:6379, or one other",
            ),
            ("bind -fd00::5;aclfile f;tls-port 8", "'[fd00::5]:8'"),
        ] {
            let pairs = lines.split(';').filter_map(|line| line.split_once(' '));
            let said = address(
                &pairs
                    .map(|(name, value)| (name.into(), value.into()))
                    .collect(),
            );
            assert!(
                said.starts_with(&format!("kv --redis-proxy {expected}")),
                "{said}"
            );
        }
    }

    #[test]
    fn a_socket_keeps_its_permissions() {
        for (mode, expected) in [(Some("770"), "770"), (Some("0"), "600"), (None, "600")] {
            let mut settings = BTreeMap::from([("unixsocket".to_owned(), "/s".to_owned())]);
            settings.extend(mode.map(|mode| ("unixsocketperm".to_owned(), mode.to_owned())));
            let flag = format!("kv --redis-socket-mode {expected}");
            assert!(matches(&settings).iter().any(|one| one.text == flag));
            assert!(others(&settings).is_empty());
        }
    }

    #[test]
    fn every_setting_is_matched_or_named_and_no_secret_is_repeated() {
        let directory =
            crate::temporary::Directory::new(&std::env::temp_dir()).expect("a directory");
        let path = directory.0.join("redis.conf");
        let text = "# Ours\r\nPort 6380\nbind 127.0.0.1 -::1\nrequirepass secret\nmasterauth secret\ndir \"/my data\"\ntimeout 0\n\
                    maxmemory 1gb\nmaxmemory-policy allkeys-lru\ndatabases 64\ntcp-backlog 511\n";
        std::fs::write(&path, text).expect("a file");
        let all = of_file(&path).expect("it is valid");
        let said = Vec::from_iter(all.iter().map(|one| &one.text[..])).join("\n");
        for part in [
            "--redis-proxy 127.0.0.1:6380",
            "beside '/my data'",
            "maxmemory 1gb maxmemory-policy allkeys-lru",
            "has 16",
            "Cluster: masterauth",
            "match: tcp-backlog",
            ">PASSWORD",
        ] {
            assert!(said.contains(part), "{part} in {said}");
        }
        assert!(
            !said.contains("secret") && !said.contains("timeout"),
            "{said}"
        );
        let marked = format!("\u{feff}{text}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [Vec::from(marked), utf16] {
            std::fs::write(&path, file).expect("a file");
            let again = of_file(&path).expect("it is valid");
            let texts = Vec::from_iter(again.iter().map(|one| &one.text[..]));
            assert_eq!(texts.join("\n"), said);
        }
        std::fs::write(&path, "port 1\n{\"a\": 1}").expect("a file");
        assert!(of_file(&path).is_err_and(|failure| failure.message.contains("line 2")));
    }
}
