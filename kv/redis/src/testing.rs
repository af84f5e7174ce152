//! For the tests of families: commands as lines of words.

use crate::commands::base::arguments::{Clock, Parsed};
use crate::memory::Memory;
use crate::table::{self, Action};
use crate::{Op, Reply};
use bytes::Bytes;
use world::codec::encode;

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

fn parse(request: &[Bytes]) -> Parsed<Op> {
    match table::resolve(request)?.action {
        Action::Parse(parser) => parser.parse(request, Clock { unix_ms: 0 }),
        _ => panic!("{request:?} is no command on keys"),
    }
}

/// The reply to a command on keys.
pub(crate) fn run(db: &mut Memory, line: &str) -> Reply {
    run_words(db, &words(line))
}

pub(crate) fn run_words(db: &mut Memory, request: &[Bytes]) -> Reply {
    match parse(request).map(|op| op.execute(db)) {
        Ok(Ok(reply)) | Err(reply) => reply,
    }
}

fn brief(reply: &Reply) -> String {
    let list =
        |all: Vec<&Reply>| format!("[{}]", Vec::from_iter(all.into_iter().map(brief)).join(" "));
    match reply {
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Simple(text) | Reply::Double(text) => text.clone(),
        Reply::Error(text) => text.split(' ').take(1).collect(),
        Reply::Array(all) => list(all.iter().collect()),
        Reply::Map(all) => list(all.iter().flat_map(|(name, value)| [name, value]).collect()),
        _ => "nil".into(),
    }
}

/// Like [`check`], with the corrections of the newest level.
#[track_caller]
pub(crate) fn check_corrected(db: &mut Memory, lines: &str) {
    for line in lines.split("; ") {
        let (line, reply) = line.split_once(" => ").expect("a reply");
        let op = parse(&words(line)).expect("a valid command");
        let Ok(found) = op.corrected(crate::level::NEWEST).execute(db);
        assert_eq!(brief(&found), reply, "{line}");
    }
}

/// Runs commands that semicolons separate. Each has `=>` and its reply behind it: a list in
/// brackets, and of an error the first word.
#[track_caller]
pub(crate) fn check(db: &mut Memory, lines: &str) {
    for line in lines.split("; ") {
        let (line, reply) = line.split_once(" => ").expect("a reply");
        assert_eq!(brief(&run(db, line)), reply, "{line}");
    }
}

/// The bytes of its operation in logs and on the wire, as hex digits.
pub(crate) fn encoded(line: &str) -> String {
    let bytes = encode(&parse(&words(line)).expect("a valid command"));
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
