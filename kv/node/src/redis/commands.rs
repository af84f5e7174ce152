//! The COMMAND command: what the table of commands says.

use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{self, COMMANDS, Command, KeySpec, Movable, Query};
use world::glob;

/// Names that COMMAND INFO and DOCS take: a reply is some hundred times as long as a name. More are
/// refused.
const MAX_NAMES: usize = 512;

/// Answers a subcommand of `COMMAND`. `args` are the words after the subcommand's name. `has`
/// says which commands the port has.
pub(super) fn answer(query: Query, args: &[Bytes], has: impl Fn(&Command) -> bool) -> Reply {
    let all = || COMMANDS.iter().filter(|command| has(command));
    let find = |name: &Bytes| find(name).filter(|command| has(command));
    let names = |filter: &dyn Fn(&Command) -> bool| names(|c| has(c) && filter(c));
    match (query, args) {
        (Query::All, _) | (Query::Info, []) => Reply::Array(all().map(info).collect()),
        (Query::Count, _) => Reply::count(all().count()),
        (Query::Info | Query::Docs, names) if names.len() > MAX_NAMES => Reply::error(
            format_args!("more than {MAX_NAMES} names of commands: {}", names.len()),
        ),
        (Query::Info, names) => {
            let info = |name: &Bytes| find(name).map_or(Reply::Null, info);
            Reply::Array(names.iter().map(info).collect())
        }
        (Query::Docs, []) => Reply::Map(all().map(docs).collect()),
        (Query::Docs, names) => Reply::Map(names.iter().filter_map(find).map(docs).collect()),
        (Query::List, []) => names(&|_| true),
        (Query::List, [filter, kind, value]) if filter.eq_ignore_ascii_case(b"filterby") => {
            let named = |category: &str| value.eq_ignore_ascii_case(category.as_bytes());
            match &kind.to_ascii_lowercase()[..] {
                b"pattern" => names(&|c| glob::matches(value, c.name.as_bytes(), true)),
                b"aclcat" => names(&|c| c.categories.split(' ').any(named)),
                b"module" => names(&|c| match c.group {
                    "json" => named("ReJSON"),
                    group => group == "search" && named(group),
                }),
                _ => Reply::error("syntax error"),
            }
        }
        (Query::List, _) => Reply::error("syntax error"),
        (Query::GetKeys | Query::GetKeysAndFlags, [name, ..]) if find(name).is_none() => {
            Reply::error("Invalid command specified")
        }
        (Query::GetKeys, request) => keys(request, |key, _| key),
        (Query::GetKeysAndFlags, request) => keys(request, |key, flags| {
            Reply::Array(vec![key, Reply::Set(words(flags, ""))])
        }),
    }
}

/// The reply to a command's HELP, from the row of that subcommand.
pub(super) fn help(help: &Command) -> Reply {
    let name = help.name.trim_end_matches("|help");
    let subcommands = table::find(name.as_bytes()).map_or(&[][..], Command::subcommands);
    let name = name.to_uppercase();
    let title = format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    let names = subcommands.iter().map(|known| known.word().to_uppercase());
    Reply::Array(
        std::iter::once(title)
            .chain(names)
            .map(Reply::Simple)
            .collect(),
    )
}

/// A command by its name, or a subcommand by a name such as `client|list`.
fn find(name: &Bytes) -> Option<&'static Command> {
    let mut words = name.splitn(2, |byte| *byte == b'|');
    let command = table::find_any_case(words.next()?)?;
    words
        .next()
        .map_or(Some(command), |word| command.subcommand(word))
}

fn names(filter: impl Fn(&Command) -> bool) -> Reply {
    let family = |command: &'static Command| std::iter::once(command).chain(command.subcommands());
    let commands = COMMANDS
        .iter()
        .flat_map(family)
        .filter(|command| filter(command));
    Reply::Array(commands.map(|command| Reply::bulk(command.name)).collect())
}

fn words(text: &str, prefix: &str) -> Vec<Reply> {
    let words = text.split(' ').filter(|word| !word.is_empty());
    words
        .map(|word| Reply::Simple(format!("{prefix}{word}")))
        .collect()
}

fn info(command: &Command) -> Reply {
    let (first, last, step) = command.keys;
    let tips = command.tips.split_whitespace().map(Reply::bulk);
    Reply::Array(vec![
        Reply::bulk(command.name),
        Reply::Integer(command.arity.into()),
        Reply::Set(words(command.flags, "")),
        Reply::Integer(first.into()),
        Reply::Integer(last.into()),
        Reply::Integer(step.into()),
        Reply::Set(words(command.categories, "@")),
        Reply::Set(tips.collect()),
        Reply::Set(
            command
                .key_specs()
                .into_iter()
                .map(key_spec)
                .chain(
                    command
                        .movable
                        .map(|(flags, keys)| movable_spec(flags, keys)),
                )
                .collect(),
        ),
        match command.subcommands() {
            [] => Reply::Set(Vec::new()),
            subcommands => Reply::Array(subcommands.iter().map(info).collect()),
        },
    ])
}

fn map<const N: usize>(pairs: [(&str, Reply); N]) -> Reply {
    Reply::Map(pairs.map(|(name, value)| (Reply::bulk(name), value)).into())
}

fn search<const N: usize>(kind: &str, numbers: [(&str, i64); N]) -> Reply {
    let spec = map(numbers.map(|(name, number)| (name, Reply::Integer(number))));
    map([("type", Reply::bulk(kind)), ("spec", spec)])
}

fn range(last: i32, step: i32, limit: i64) -> Reply {
    search(
        "range",
        [
            ("lastkey", last.into()),
            ("keystep", step.into()),
            ("limit", limit),
        ],
    )
}

fn spec(flags: &str, begin: Reply, find: Reply) -> Reply {
    map([
        ("flags", Reply::Set(words(flags, ""))),
        ("begin_search", begin),
        ("find_keys", find),
    ])
}

fn key_spec(
    KeySpec {
        flags,
        first,
        last,
        step,
    }: KeySpec,
) -> Reply {
    // It counts from the first key, or from the end.
    let last = if last < 0 { last } else { last - first };
    spec(
        flags,
        search("index", [("index", first.into())]),
        range(last, step, 0),
    )
}

fn movable_spec(flags: &str, keys: Movable) -> Reply {
    match keys {
        Movable::Counted(at) | Movable::Pairs(at) => {
            let step = 1 + i64::from(keys == Movable::Pairs(at));
            let counted = search(
                "keynum",
                [("keynumidx", 0), ("firstkey", 1), ("keystep", step)],
            );
            spec(flags, search("index", [("index", at as i64)]), counted)
        }
        Movable::Streams(from) => {
            let keyword = map([
                ("keyword", Reply::bulk("STREAMS")),
                ("startfrom", Reply::count(from)),
            ]);
            spec(
                flags,
                map([("type", Reply::bulk("keyword")), ("spec", keyword)]),
                range(-1, 1, 2),
            )
        }
        Movable::Stored(_) => spec(flags, search("unknown", []), search("unknown", [])),
    }
}

fn docs(command: &Command) -> (Reply, Reply) {
    let pairs = [
        ("summary", command.summary),
        ("since", command.since),
        ("group", command.group),
    ];
    let pairs = pairs.into_iter().filter(|(_, text)| !text.is_empty());
    let pairs = pairs.map(|(name, text)| (Reply::bulk(name), Reply::bulk(text)));
    let mut pairs: Vec<_> = pairs.collect();
    let arguments = super::usage::arguments(command.name);
    pairs.extend(arguments.map(|arguments| (Reply::bulk("arguments"), arguments)));
    if let subcommands @ [_, ..] = command.subcommands() {
        let subcommands = Reply::Map(subcommands.iter().map(docs).collect());
        pairs.push((Reply::bulk("subcommands"), subcommands));
    }
    (Reply::bulk(command.name), Reply::Map(pairs))
}

/// The keys of a request, each as `show` makes it of the key and its flags.
fn keys(request: &[Bytes], show: impl Fn(Reply, &str) -> Reply) -> Reply {
    match table::named(request) {
        None => Reply::error("Invalid command specified"),
        Some(command) if command.uses.is_empty() && command.movable.is_none() => {
            Reply::error("The command has no key arguments")
        }
        Some(command) if !command.takes(request.len()) => {
            Reply::error("Invalid number of arguments specified for command")
        }
        Some(command) => {
            let keys = command.keys_of(request).into_iter();
            let keys = keys.map(|(key, flags)| show(Reply::Bulk(key.clone()), flags));
            Reply::Array(keys.collect())
        }
    }
}
