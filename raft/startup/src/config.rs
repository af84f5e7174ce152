//! `--config FILE`: a server's flags in TOML. The keys are the names of the program's own flags,
//! and each value is judged by its flag's parser, so there is no second list of settings.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use std::error::Error;
use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};

/// The name of the flag that names the file.
const FLAG: &str = "config";
/// Longest file, bytes. A longer one is refused.
const MAX_FILE: u64 = 1 << 20;

/// One key of the file.
struct Setting<'a> {
    flag: &'a Arg,
    line: usize,
    /// As the file spells it.
    key: String,
    /// The same on a command line.
    words: Vec<String>,
}

/// The flags that the file adds to the command line `args`: those that neither a flag nor a
/// variable sets or rules out. `command` has all flags, `effective` ignores empty variables.
pub(crate) fn flags(
    mut command: Command,
    effective: Command,
    args: &[OsString],
) -> Result<Vec<OsString>, String> {
    // What is wrong with the command line is reported when it is parsed with these flags.
    let Ok(given) = effective.ignore_errors(true).try_get_matches_from(args) else {
        return Ok(Vec::new());
    };
    let Ok(Some(path)) = given.try_get_one::<PathBuf>(FLAG) else {
        return Ok(Vec::new());
    };
    command.build();
    let text = read(path).map_err(|why| format!("--{FLAG} {}: {why}", path.display()))?;
    let settings = settings(&command, &text).map_err(|why| format!("{}, {why}", path.display()))?;
    let wanted = |setting: &Setting<'_>| !is_overridden(&command, &given, setting.flag);
    let words = settings.into_iter().filter(wanted).flat_map(|s| s.words);
    Ok(words.map(OsString::from).collect())
}

fn is_overridden(command: &Command, given: &ArgMatches, flag: &Arg) -> bool {
    command.get_arguments().any(|other| {
        let source = given.value_source(other.get_id().as_str());
        source.is_some_and(|source| source != ValueSource::DefaultValue)
            && (other == flag || conflict(command, flag, other))
    })
}

fn conflict(command: &Command, one: &Arg, other: &Arg) -> bool {
    let excludes = |a, b| command.get_arg_conflicts_with(a).contains(&b);
    excludes(one, other) || excludes(other, one)
}

fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > MAX_FILE {
        return Err(format!("expected at most {MAX_FILE} bytes of TOML"));
    }
    let text = world::text::decode(&bytes).map_err(|error| error.to_string())?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn line_of(text: &[u8], offset: usize) -> usize {
    text[..offset.min(text.len())]
        .split(|b| *b == b'\n')
        .count()
}

/// All keys of the file, checked. An error begins with the line and the key.
fn settings<'a>(command: &'a Command, text: &str) -> Result<Vec<Setting<'a>>, String> {
    let table = DeTable::parse(text).map_err(|error| syntax(text, &error))?;
    let mut entries = Vec::new();
    flatten(command, text, "", table.get_ref(), &mut entries);
    entries.sort_by_key(|(line, ..)| *line);
    let mut settings: Vec<Setting<'a>> = Vec::new();
    for (line, key, value) in entries {
        let at = |why: String| format!("line {line}, key `{}`: {why}", key.escape_debug());
        let flag = find(command, &key).ok_or_else(|| at(unknown(command, &key)))?;
        let words = words(flag, value).map_err(at)?;
        if words.is_empty() {
            continue;
        }
        let clashes = |s: &&Setting<'_>| s.flag == flag || conflict(command, s.flag, flag);
        if let Some(Setting { key, line, .. }) = settings.iter().find(clashes) {
            return Err(at(format!(
                "expected either this or `{key}` of line {line}"
            )));
        }
        settings.push(Setting {
            flag,
            line,
            key,
            words,
        });
    }
    Ok(settings)
}

fn syntax(text: &str, error: &toml::de::Error) -> String {
    let number = line_of(text.as_bytes(), error.span().map_or(0, |span| span.start));
    let line = text.lines().nth(number - 1).unwrap_or_default();
    let message = error.message();
    let Some((key, value)) = line.split_once('=') else {
        return format!("line {number}: {message}; a setting is written as key = \"value\"");
    };
    let hint = match value.trim_start().chars().next() {
        _ if line.contains('\u{a0}') => "; the line has a no-break space",
        Some('"') if value.contains('\\') => "; text with backslashes goes in 'single quotes'",
        Some('"' | '\'' | '[' | '{') => "",
        _ if message.contains("duplicate") => "",
        _ => "; all but plain numbers go in \"straight quotes\"",
    };
    let key = key.trim().escape_debug();
    format!("line {number}, key `{key}`: {message}{hint}")
}

/// Lists the values with their lines and keys. The name of a table is the beginning of its keys.
fn flatten<'t>(
    command: &Command,
    text: &str,
    prefix: &str,
    table: &'t DeTable<'t>,
    entries: &mut Vec<(usize, String, &'t DeValue<'t>)>,
) {
    for (name, value) in table {
        let key = format!("{prefix}{}", name.get_ref());
        // `[peers]` has numbers for keys, and is one value.
        let is_value = |inner: &DeTable<'_>| {
            let is_number = |name: &str| name.parse::<u64>().is_ok();
            find(command, &key).is_some() && inner.keys().any(|name| is_number(name.get_ref()))
        };
        // A setting that was added at the end of the file, below `[peers]`, is refused by its line.
        if let DeValue::Table(inner) = value.get_ref()
            && is_value(inner)
            && let Some((stray, value)) = inner
                .iter()
                .find(|(name, _)| find(command, name.get_ref()).is_some())
        {
            let line = line_of(text.as_bytes(), stray.span().start);
            entries.push((line, format!("{key}.{}", stray.get_ref()), value.get_ref()));
            continue;
        }
        match value.get_ref() {
            DeValue::Table(inner) if !is_value(inner) => {
                flatten(command, text, &format!("{key}."), inner, entries);
            }
            value => entries.push((line_of(text.as_bytes(), name.span().start), key, value)),
        }
    }
}

/// The flags that a file may set, with their names. A switch without a variable, such as
/// `--health`, is something to do and no setting.
fn keys(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let is_setting = |flag: &&Arg| flag.get_action().takes_values() || flag.get_env().is_some();
    let flags = command.get_arguments().filter(is_setting);
    flags.filter_map(|flag| Some((flag.get_long().filter(|name| *name != FLAG)?, flag)))
}

fn find<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    let key = key.replace(['_', '.'], "-");
    keys(command).find_map(|(name, flag)| (name == key).then_some(flag))
}

fn unknown(command: &Command, key: &str) -> String {
    let shown = keys(command).filter(|(_, flag)| !flag.is_hide_set());
    let names: Vec<&str> = shown.map(|(name, _)| name).collect();
    let program = command.get_name();
    let misplaced = match key.rsplit_once('.') {
        Some((_, last)) if find(command, last).is_some() => {
            " in a table (move it above the first one)"
        }
        _ => "",
    };
    format!(
        "{program} has no such setting{misplaced}: expected one of {}",
        names.join(", ")
    )
}

/// A value as words of a command line. None for an empty one, which counts as unset.
fn words(flag: &Arg, value: &DeValue<'_>) -> Result<Vec<String>, String> {
    let name = flag.get_long().unwrap_or_default();
    if !flag.get_action().takes_values() {
        let on = value.as_bool().ok_or("expected true or false")?;
        return Ok(on.then(|| format!("--{name}")).into_iter().collect());
    }
    let items: Result<Vec<String>, String> = match value {
        DeValue::Array(items) if takes_list(flag) => {
            items.iter().map(|item| scalar(item.get_ref())).collect()
        }
        DeValue::Table(pairs) if takes_list(flag) => pairs
            .iter()
            .map(|(id, item)| Ok(format!("{}={}", id.get_ref(), scalar(item.get_ref())?)))
            .collect(),
        value => scalar(value).map(|text| vec![text]),
    };
    let mut texts = match flag.get_action() {
        ArgAction::Append => items?,
        _ => vec![items?.join(",")],
    };
    texts.retain(|text| !text.is_empty());
    let word = |text: &String| check(flag, text).map(|()| format!("--{name}={text}"));
    texts.iter().map(word).collect()
}

/// Whether a flag may be repeated, or its help shows a list with commas.
fn takes_list(flag: &Arg) -> bool {
    let names = flag.get_value_names().unwrap_or_default();
    matches!(flag.get_action(), ArgAction::Append) || names.iter().any(|name| name.contains(','))
}

fn scalar(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|error| error.to_string()),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Boolean(on) => Ok(on.to_string()),
        other => Err(format!(
            "expected text in quotes or a number, and found this {}",
            other.type_str()
        )),
    }
}

/// Lets the flag's parser judge a value.
fn check(flag: &Arg, text: &str) -> Result<(), String> {
    let alone = Arg::new("value")
        .long("value")
        .value_delimiter(flag.get_value_delimiter())
        .value_parser(flag.get_value_parser().clone());
    let command = Command::new("").no_binary_name(true).arg(alone);
    let Err(error) = command.try_get_matches_from([format!("--value={text}")]) else {
        return Ok(());
    };
    let choices = flag.get_possible_values();
    let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
    Err(match error.source() {
        Some(why) => why.to_string(),
        None if choices.is_empty() => error.kind().to_string(),
        None => format!("expected one of {}", choices.join(", ")),
    })
}
