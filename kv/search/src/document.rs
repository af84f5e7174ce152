//! Documents as a search reads them, and the values that it takes from them.
//!
//! `kv-machine` reads a [`Document`] from a shard's rows. It is the input for its entry in an
//! index, and for the [`Row`] of values that a result shows. [`Rank`] defines how results are
//! sorted by such values.

use crate::{CommandResult, fail};
use bytes::Bytes;
use kv_json::{FREE, MAX_BYTES, Path, Style};
use kv_redis::{Reply, double};
use serde::{Deserialize, Serialize};
use std::cmp::{Ordering, Reverse};

/// The content of a key that an index covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Document {
    /// The fields of a hash that [`WantedFields`] has selected, with their values.
    Hash(Vec<(Bytes, Bytes)>),
    /// The text of a JSON document.
    Json(Bytes),
}

/// Which fields of a hash are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WantedFields {
    /// The fields of the index, and these further ones.
    Indexed(Vec<Bytes>),
    /// All fields of the hash.
    All,
}

/// A value in a result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Value {
    /// JSON's `null`, or the `GROUPBY` value of the documents that lack the property.
    Null,
    Number(f64),
    /// Any other value, including a printed JSON array or object.
    Text(Bytes),
    /// What `TOLIST` or `split` has made. Its items are no lists.
    List(Vec<Value>),
}

/// The values of one result, each after its name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Row(pub(crate) Vec<(Bytes, Value)>);

impl Document {
    /// The approximate bytes of the document in memory.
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
    /// The value of a hash field.
    Field(&'a Bytes),
    /// The values that a JSON path matches. There is at least one.
    Json(Vec<&'v kv_json::Value<'a>>),
}

impl<'a> LazyDocument<'a> {
    /// Looks up a hash field or a JSON path. Returns `None` if the document has nothing there.
    pub(crate) fn at<'v>(&'v self, path: &[u8]) -> Result<Option<PathValue<'v, 'a>>, String> {
        let text = match self.document {
            Document::Json(text) => text,
            Document::Hash(pairs) => {
                let pair = pairs.iter().find(|(field, _)| field == path);
                return Ok(pair.map(|(_, value)| PathValue::Field(value)));
            }
        };
        // A stored index may have a path that only level 5 has accepted.
        let Ok(path) = Path::parse(path).or_else(|_| Path::parse_at_level_5(path)) else {
            return Ok(None);
        };
        let root = (self.root).get_or_init(|| kv_json::Value::parse(text).unwrap_or_default());
        // `FREE` is the meter that puts no limit on the work.
        let selected = path.select(root, FREE).map_err(|error| error.0)?;
        let values = Vec::from_iter(selected.into_iter().map(|(_, value)| value));
        Ok((!values.is_empty()).then_some(PathValue::Json(values)))
    }

    /// Returns what a reply shows for a path: the first value that the path matches, or with
    /// `as_array` a JSON array of all of them. Returns `None` if it matches nothing.
    pub(crate) fn value(&self, path: &[u8], as_array: bool) -> CommandResult<Option<Value>> {
        let printed = |text: Result<Vec<u8>, kv_json::Error>| Ok(Value::Text(text?.into()));
        let value: CommandResult<Value> = match (self.document, path) {
            (Document::Json(text), b"$") if !as_array => Ok(Value::Text(text.clone())),
            _ => match self.at(path).or_else(fail)? {
                None => return Ok(None),
                Some(PathValue::Field(value)) => Ok(Value::Text(value.clone())),
                Some(PathValue::Json(values)) if as_array => {
                    printed(Style::default().print_all(&values, MAX_BYTES + 2))
                }
                Some(PathValue::Json(values)) => Value::of_scalar(values[0])
                    .map_or_else(|| printed(Style::default().print(values[0], MAX_BYTES)), Ok),
            },
        };
        value.map(Some)
    }

    /// Adds the whole document to a row: each field of a hash, or the JSON text under the name `$`.
    pub(crate) fn add_all(&self, row: &mut Row, as_array: bool) -> CommandResult<()> {
        match self.document {
            Document::Hash(pairs) => {
                let present = Vec::from_iter(row.0.iter().map(|(name, _)| name.clone()));
                let further = pairs.iter().filter(|(field, _)| !present.contains(field));
                (row.0).extend(further.map(|(f, value)| (f.clone(), Value::Text(value.clone()))));
            }
            Document::Json(_) => row.add(&"$".into(), self.value(b"$", as_array)?),
        }
        Ok(())
    }
}

impl Value {
    /// Converts a JSON scalar. Returns `None` for an array or an object.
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
            Value::Null | Value::List(_) => None,
            Value::Number(number) => Some(*number),
            Value::Text(text) => double::parse(text),
        }
    }

    /// Converts the value for a reply. Redis prints twelve digits of a number, and so rounds the
    /// fraction of a timestamp away. This prints as many as it takes to read the same number again.
    pub(crate) fn reply(self) -> Reply {
        match self {
            Value::Null => Reply::Null,
            Value::Number(number) => Reply::bulk(print(number)),
            Value::Text(text) => Reply::Bulk(text),
            Value::List(items) => Reply::Array(items.into_iter().map(Value::reply).collect()),
        }
    }

    /// The items of a list, or else the value itself.
    pub(crate) fn into_items(self) -> Vec<Value> {
        match self {
            Value::List(items) => items,
            other => vec![other],
        }
    }

    /// The bytes that the value has in memory besides its own.
    pub(crate) fn size(&self) -> usize {
        match self {
            Value::Null | Value::Number(_) => 0,
            Value::Text(text) => text.len(),
            Value::List(items) => (items.iter().map(|item| size_of::<Value>() + item.size())).sum(),
        }
    }
}

/// The sort key of a hit. Smaller ranks come first, and the documents' keys break ties.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A step of the pipeline fails on the hit, which is kept so that the search fails.
    Failing,
    Up(Value),
    Down(Reverse<Value>),
    /// The hit has no value to be sorted by, so it comes last in both directions.
    Last,
    /// One rank for each of several properties.
    Each(Vec<Rank>),
    /// A filter of the pipeline drops the hit.
    Dropped,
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

/// Prints an integer of 64 bits exactly, and any other number with the fewest digits that mean it.
pub(crate) fn print(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return format!("{number:.0}");
    } else if (1e-5..1e19).contains(&number.abs()) {
        return number.to_string();
    }
    let text = format!("{number:e}").to_lowercase();
    match text
        .split_once('e')
        .map(|(digits, power)| (digits, power.parse::<i32>()))
    {
        Some((digits, Ok(power))) => format!("{digits}e{power:+03}"),
        _ => text,
    }
}

/// `Null` comes before numbers, numbers before text, and text before lists.
impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        let class = |value: &Value| match value {
            Value::Null => 0,
            Value::Number(_) => 1,
            Value::Text(_) => 2,
            Value::List(_) => 3,
        };
        match (self, other) {
            (Value::Number(left), Value::Number(other)) => ordered(*left).cmp(&ordered(*other)),
            (Value::Text(left), Value::Text(other)) => left.cmp(other),
            (Value::List(left), Value::List(other)) => left.cmp(other),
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

/// Maps a number to an integer with the same order. Both zeros are equal, and NaN comes last.
pub(crate) fn ordered(number: f64) -> u64 {
    match (number + 0.0).to_bits() {
        _ if number.is_nan() => u64::MAX,
        bits if number < 0.0 => !bits,
        bits => bits | 1 << 63,
    }
}

/// The reverse of [`ordered`].
pub(crate) fn unordered(bits: u64) -> f64 {
    f64::from_bits(if bits >> 63 == 1 {
        bits ^ 1 << 63
    } else {
        !bits
    })
}

impl Row {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Value> {
        Some(&self.0.iter().find(|(stored, _)| stored == name)?.1)
    }

    /// Appends a value, unless it is `None` or the row already has a value of this name.
    pub(crate) fn add(&mut self, name: &Bytes, value: Option<Value>) {
        if let Some(value) = value.filter(|_| self.get(name).is_none()) {
            // Most rows have one value, and the first push would make room for four.
            self.0.reserve_exact(usize::from(self.0.is_empty()));
            self.0.push((name.clone(), value));
        }
    }

    /// Replaces the value of this name, or appends it.
    pub(crate) fn set(&mut self, name: &Bytes, value: Value) {
        match self.0.iter_mut().find(|(stored, _)| stored == name) {
            Some((_, stored)) => *stored = value,
            None => self.0.push((name.clone(), value)),
        }
    }

    /// The approximate bytes of the row in memory.
    pub fn size(&self) -> usize {
        let each = (self.0.iter()).map(|(name, value)| name.len() + value.size());
        each.sum::<usize>() + self.0.len() * size_of::<(Bytes, Value)>()
    }

    pub(crate) fn reply(self) -> Reply {
        let pair = |(name, value): (Bytes, Value)| (Reply::Bulk(name), value.reply());
        Reply::Map(self.0.into_iter().map(pair).collect())
    }
}
