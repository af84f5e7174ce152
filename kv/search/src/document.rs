//! A document as a search reads it, and the values that it takes from one.

use crate::{CommandResult, fail};
use bytes::Bytes;
use kv_json::{FREE, MAX_BYTES, Path, Style};
use kv_redis::{Reply, double};
use serde::{Deserialize, Serialize};
use std::cmp::{Ordering, Reverse};

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Document {
    /// The [`WantedFields`] fields of a hash, with their values.
    Hash(Vec<(Bytes, Bytes)>),
    /// The text of a JSON document.
    Json(Bytes),
}

/// Which fields of a hash are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WantedFields {
    /// Those of the index, and these.
    Indexed(Vec<Bytes>),
    /// All that it has.
    All,
}

/// A value in a result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Value {
    /// JSON's `null`, or the value of a group whose documents have none.
    Null,
    /// A number.
    Number(f64),
    /// Anything else.
    Text(Bytes),
}

/// The values of a result, with their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Row(pub(crate) Vec<(Bytes, Value)>);

impl Document {
    /// Its bytes.
    pub fn size(&self) -> usize {
        match self {
            Document::Hash(pairs) => pairs.iter().map(|(f, v)| f.len() + v.len() + 64).sum(),
            Document::Json(text) => text.len(),
        }
    }

    pub(crate) fn open(&self) -> LazyDocument<'_> {
        LazyDocument {
            document: self,
            root: Default::default(),
        }
    }
}

/// A document that is parsed when a path first needs that.
pub(crate) struct LazyDocument<'a> {
    document: &'a Document,
    root: std::cell::OnceCell<kv_json::Value<'a>>,
}

/// What a document has at a path.
pub(crate) enum PathValue<'v, 'a> {
    Field(&'a Bytes),
    /// There is at least one.
    Json(Vec<&'v kv_json::Value<'a>>),
}

impl<'a> LazyDocument<'a> {
    pub(crate) fn at<'v>(&'v self, path: &[u8]) -> Result<Option<PathValue<'v, 'a>>, String> {
        let text = match self.document {
            Document::Json(text) => text,
            Document::Hash(pairs) => {
                let pair = pairs.iter().find(|(field, _)| field == path);
                return Ok(pair.map(|(_, value)| PathValue::Field(value)));
            }
        };
        let Ok(path) = Path::parse(path) else {
            return Ok(None);
        };
        let root = (self.root).get_or_init(|| kv_json::Value::parse(text).unwrap_or_default());
        let found = path.select(root, FREE).map_err(|error| error.0)?;
        let values = Vec::from_iter(found.into_iter().map(|(_, value)| value));
        Ok((!values.is_empty()).then_some(PathValue::Json(values)))
    }

    /// What a reply shows of a path. `lists`: it has all that the path matches, in an array.
    pub(crate) fn value(&self, path: &[u8], lists: bool) -> CommandResult<Option<Value>> {
        let printed = |text: Result<Vec<u8>, kv_json::Error>| Ok(Value::Text(text?.into()));
        let value: CommandResult<Value> = match (self.document, path) {
            (Document::Json(text), b"$") if !lists => Ok(Value::Text(text.clone())),
            _ => match self.at(path).or_else(fail)? {
                None => return Ok(None),
                Some(PathValue::Field(value)) => Ok(Value::Text(value.clone())),
                Some(PathValue::Json(all)) if lists => {
                    printed(Style::default().print_all(&all, MAX_BYTES + 2))
                }
                Some(PathValue::Json(all)) => Value::of_scalar(all[0])
                    .map_or_else(|| printed(Style::default().print(all[0], MAX_BYTES)), Ok),
            },
        };
        value.map(Some)
    }

    /// Adds all of it to a row.
    pub(crate) fn add_all(&self, row: &mut Row, lists: bool) -> CommandResult<()> {
        match self.document {
            Document::Hash(pairs) => {
                let has = Vec::from_iter(row.0.iter().map(|(name, _)| name.clone()));
                let further = pairs.iter().filter(|(field, _)| !has.contains(field));
                (row.0).extend(further.map(|(f, value)| (f.clone(), Value::Text(value.clone()))));
            }
            Document::Json(_) => row.add(&"$".into(), self.value(b"$", lists)?),
        }
        Ok(())
    }
}

impl Value {
    pub(crate) fn of_scalar(json: &kv_json::Value<'_>) -> Option<Value> {
        Some(match json {
            kv_json::Value::Null => Value::Null,
            kv_json::Value::Bool(truth) => Value::Number(u8::from(*truth).into()),
            kv_json::Value::Number(number) => Value::Number(number.to_f64()),
            kv_json::Value::String(text) => Value::Text(Bytes::copy_from_slice(text.as_bytes())),
            _ => return None,
        })
    }

    pub(crate) fn number(&self) -> Option<f64> {
        match self {
            Value::Null => None,
            Value::Number(number) => Some(*number),
            Value::Text(text) => double::parse(text),
        }
    }

    /// Redis prints twelve digits, and so rounds the fraction of a timestamp away. This prints
    /// as many as it takes to read the same number again.
    pub(crate) fn reply(self) -> Reply {
        match self {
            Value::Null => Reply::Null,
            Value::Number(number) => Reply::bulk(print(number)),
            Value::Text(text) => Reply::Bulk(text),
        }
    }
}

/// The place of a hit among others, but for its key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Up(Value),
    Down(Reverse<Value>),
    /// It has no value to be sorted by.
    Last,
}

impl Rank {
    pub(crate) fn of(value: Option<&Value>, descends: bool) -> Rank {
        match value {
            None => Rank::Last,
            Some(value) if descends => Rank::Down(Reverse(value.clone())),
            Some(value) => Rank::Up(value.clone()),
        }
    }
}

/// The shortest text that means this number.
pub(crate) fn print(number: f64) -> String {
    match number.abs() {
        0.0 | 1e-5..1e19 => number.to_string(),
        _ => format!("{number:e}").to_lowercase(),
    }
}

/// `Null` comes before numbers, and those before text.
impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        let class = |value: &Value| match value {
            Value::Null => 0,
            Value::Number(_) => 1,
            Value::Text(_) => 2,
        };
        match (self, other) {
            (Value::Number(own), Value::Number(other)) => ordered(*own).cmp(&ordered(*other)),
            (Value::Text(own), Value::Text(other)) => own.cmp(other),
            _ => class(self).cmp(&class(other)),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

/// Has the order of the numbers. Both zeros are equal, and what is no number comes last.
pub(crate) fn ordered(number: f64) -> u64 {
    match (number + 0.0).to_bits() {
        _ if number.is_nan() => u64::MAX,
        bits if number < 0.0 => !bits,
        bits => bits | 1 << 63,
    }
}

impl Row {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Value> {
        Some(&self.0.iter().find(|(own, _)| own == name)?.1)
    }

    /// A name that it has keeps its value.
    pub(crate) fn add(&mut self, name: &Bytes, value: Option<Value>) {
        if let Some(value) = value.filter(|_| self.get(name).is_none()) {
            // Most rows have one value, and the first push would make room for four.
            self.0.reserve_exact(usize::from(self.0.is_empty()));
            self.0.push((name.clone(), value));
        }
    }

    /// Its bytes in memory, about.
    pub fn size(&self) -> usize {
        let each = self.0.iter().map(|(name, value)| match value {
            Value::Text(text) => name.len() + text.len(),
            _ => name.len(),
        });
        each.sum::<usize>() + self.0.len() * size_of::<(Bytes, Value)>()
    }

    pub(crate) fn reply(self) -> Reply {
        let pair = |(name, value): (Bytes, Value)| (Reply::Bulk(name), value.reply());
        Reply::Map(self.0.into_iter().map(pair).collect())
    }
}
