//! `check`: what of a Redis would not work here, before a migration.

mod server;
mod settings;

use super::args::Check;
use super::{Failure, Io};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// Data would be left out, or a program would fail.
    Problem,
    /// The cluster needs this to behave like the source.
    Setting,
    Note,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    weight: Weight,
    /// One word, for programs.
    about: &'static str,
    text: String,
}

impl Weight {
    fn name(self) -> &'static str {
        match self {
            Weight::Problem => "problem",
            Weight::Setting => "setting",
            Weight::Note => "note",
        }
    }

    fn of(self, about: &'static str, text: impl Into<String>) -> Finding {
        Finding {
            weight: self,
            about,
            text: text.into(),
        }
    }
}

/// `timeout`: of one request to a Redis.
pub(super) fn check(timeout: Duration, args: &Check, io: &mut Io<'_>) -> Result<(), Failure> {
    let source = &args.redis.0;
    let is_file =
        !source.contains("://") && (source.ends_with(".conf") || Path::new(source).exists());
    let (mut findings, mut result) = match is_file {
        true => (settings::of_file(source.as_ref())?, json!({})),
        false => server::survey(args, timeout)?,
    };
    findings.sort_by_key(|finding| finding.weight);
    let problems = findings
        .iter()
        .filter(|one| one.weight == Weight::Problem)
        .count();
    if args.json.json {
        let shown = |one: &Finding| json!({ "kind": one.weight.name(), "about": one.about, "text": one.text });
        result["findings"] = Value::Array(findings.iter().map(shown).collect());
        io.json(&result)?;
    } else {
        for Finding { weight, text, .. } in &findings {
            writeln!(io.out, "{}: {text}", weight.name())?;
        }
        writeln!(
            io.out,
            "found {}",
            super::import::counted(problems as u64, "problem")
        )?;
    }
    match problems {
        0 => Ok(()),
        _ => Err(Failure::no("")),
    }
}
