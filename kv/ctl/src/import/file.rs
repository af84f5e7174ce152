//! A file of text as the source of an import. Its first line with content tells its format.

use super::input::{Input, Line, unreadable};
use super::queue::{Item, Left, Sink, Stop};
use super::record::{Record, database};
use super::{commands, json};
use crate::args::Format;
use crate::exit;
use kv_client::api::{MAX_KEY, MAX_STRING};
use std::io::Read;

/// Longest line: a longest key and value, the value in hex and the key in escapes. A longer one
/// is a bad line.
const MAX_LINE: usize = 2 * MAX_STRING + 6 * MAX_KEY + 1024;

pub(super) struct Source {
    pub bytes: Box<dyn Read + Send>,
    pub from_line: u64,
    pub skips_bad: bool,
}

impl Source {
    pub fn read_into(self, send: Sink<'_>) -> Result<(), Stop> {
        let stop = |line, why| Stop {
            line,
            why,
            code: exit::NO,
        };
        let mut input = Input::new(self.bytes).map_err(|error| stop(None, unreadable(error)))?;
        let (mut format, mut selected) = (None, 0);
        loop {
            let number = input.line;
            let line = input.read_line(MAX_LINE);
            let Some(line) = line.map_err(|error| stop(Some(number), unreadable(error)))? else {
                break;
            };
            let parsed = parse(number, &line, &mut format, &mut selected, &mut input);
            match parsed.map_err(|why| stop(Some(number), why))? {
                _ if number < self.from_line => {}
                Ok(items) => items.into_iter().for_each(&mut *send),
                Err(why) if self.skips_bad => send(Item::Left(Left::Line(number, why))),
                Err(why) => return Err(stop(Some(number), why)),
            }
        }
        if input.line == 1 {
            send(Item::Warning("the input is empty".into()));
        }
        match input.line < self.from_line {
            true => Err(stop(
                None,
                format!("the input has only {} lines", input.line - 1),
            )),
            false => Ok(()),
        }
    }
}

/// The items of the entry that begins with `line`, or what is wrong with it. After the outer
/// error nothing more can be imported.
fn parse(
    number: u64,
    line: &Line,
    format: &mut Option<Format>,
    selected: &mut u8,
    input: &mut Input,
) -> Result<Result<Vec<Item>, String>, String> {
    if line.is_cut {
        return Ok(Err(format!(
            "the line has more than {MAX_LINE} bytes: the limit of a value is {MAX_STRING}"
        )));
    }
    let words = match (line.text.trim_ascii(), *format) {
        // 0x1a ends a file of DOS.
        ([] | [0x1a] | [b'#', ..] | [b'/', b'/', ..], _) => return Ok(Ok(Vec::new())),
        ([b'[', ..], None) => {
            return Err("expected an object per line: pipe an array through `jq -c '.[]'`".into());
        }
        ([b'{', ..], None) | (_, Some(Format::Jsonl)) => {
            *format = Some(Format::Jsonl);
            return Ok(json::parse(number, &line.text).map(|item| vec![item]));
        }
        ([b'*', ..], _) => commands::read_array(line, input)?,
        (text, _) => match kv_redis::request::words(text).filter(|_| !text.contains(&0)) {
            Some(words) => words,
            None => return Ok(Err("expected a command whose quotes are closed".into())),
        },
    };
    let items = match (commands::selected(&words), commands::library(&words)) {
        (Some(number), _) => {
            // To skip it would mix the keys of two databases.
            *selected = database(number)?;
            Ok(Vec::new())
        }
        (_, Some(source)) => Ok(vec![Item::Library(source)]),
        _ => commands::records(number, &words).map(|all| {
            let item = |one: Record| Item::Record(one.within(*selected));
            all.into_iter().map(item).collect()
        }),
    };
    // A title above JSON lines is one bad line, and decides nothing.
    if items.is_ok() {
        *format = Some(Format::Resp);
    }
    Ok(items)
}

#[cfg(test)]
mod tests;
