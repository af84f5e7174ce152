//! A document in memory. Its strings are borrowed from its text where they have no escapes.

use crate::{Error, MAX_VALUES, too_many_values};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// In an object with so few members, a name is sought by a pass over all.
const FEW: usize = 16;

/// A value of JSON.
#[derive(Clone, Debug, Default)]
pub enum Value<'a> {
    /// `null`
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(Cow<'a, str>),
    /// An array.
    Array(Vec<Value<'a>>),
    /// An object.
    Object(Members<'a>),
}

/// The members of an object, in their order. No name is there twice.
pub type Members<'a> = Vec<(Cow<'a, str>, Value<'a>)>;

/// A number. One that was written without a fraction stays exact if it has 64 bits.
#[derive(Clone, Copy, Debug)]
pub enum Number {
    /// An integer.
    Signed(i64),
    /// One above those.
    Large(u64),
    /// Any other. It is finite.
    Float(f64),
}

impl Number {
    pub(crate) fn unsigned(number: u64) -> Number {
        i64::try_from(number).map_or(Number::Large(number), Number::Signed)
    }

    fn exact(self) -> Option<i128> {
        match self {
            Number::Signed(number) => Some(number.into()),
            Number::Large(number) => Some(number.into()),
            Number::Float(_) => None,
        }
    }

    /// The nearest float.
    pub fn to_f64(self) -> f64 {
        match self {
            Number::Signed(number) => number as f64,
            Number::Large(number) => number as f64,
            Number::Float(number) => number,
        }
    }

    pub(crate) fn compare(self, other: Number) -> Option<Ordering> {
        match self.exact().zip(other.exact()) {
            Some((own, other)) => Some(own.cmp(&other)),
            None => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// The sum, or else the product.
    ///
    /// # Errors
    /// It is too large.
    pub fn combine(self, other: Number, adds: bool) -> Result<Number, Error> {
        if let (Number::Signed(own), Number::Signed(other)) = (self, other) {
            let exact = if adds {
                own.checked_add(other)
            } else {
                own.checked_mul(other)
            };
            return exact.map(Number::Signed).ok_or("numeric overflow".into());
        }
        let (own, other) = (self.to_f64(), other.to_f64());
        let result = Some(if adds { own + other } else { own * other });
        let finite = result.filter(|number| number.is_finite());
        finite
            .map(Number::Float)
            .ok_or("result is not a number".into())
    }
}

impl<'a> Value<'a> {
    /// Parses a text. Of members with one name, the last has the place of the first.
    ///
    /// # Errors
    /// It is no JSON, or has too many values or levels. The error names the place.
    pub fn parse(text: &'a [u8]) -> Result<Value<'a>, Error> {
        let text = str::from_utf8(text).map_err(|_| "JSON must be UTF-8")?;
        let (mut parser, left) = (
            serde_json::Deserializer::from_str(text),
            Cell::new(MAX_VALUES),
        );
        let value = Builder(&left).deserialize(&mut parser)?;
        Ok(parser.end().map(|()| value)?)
    }

    /// What `JSON.TYPE` calls it.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(Number::Float(_)) => "number",
            Value::Number(_) => "integer",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        }
    }

    /// The number of its elements or members.
    pub fn children(&self) -> usize {
        match self {
            Value::Array(elements) => elements.len(),
            Value::Object(members) => members.len(),
            _ => 0,
        }
    }

    /// The element or member at a position.
    pub fn child(&self, position: usize) -> Option<&Value<'a>> {
        match self {
            Value::Array(elements) => elements.get(position),
            Value::Object(members) => Some(&members.get(position)?.1),
            _ => None,
        }
    }

    /// About the bytes of its compact text. It visits all of the value.
    pub fn weight(&self) -> usize {
        match self {
            Value::String(text) => 3 + text.len(),
            Value::Array(all) => 3 + all.iter().map(Value::weight).sum::<usize>(),
            Value::Object(all) => {
                let member =
                    |(name, value): &(Cow<'_, str>, Value<'_>)| 3 + name.len() + value.weight();
                3 + all.iter().map(member).sum::<usize>()
            }
            _ => 2,
        }
    }

    /// Whether two are the same, whatever the order of their members. With `by_value`, 1 equals
    /// 1.0. It costs no more than the lighter of them.
    pub fn equals(&self, other: &Value<'_>, by_value: bool) -> bool {
        self.equals_by(other, &|own, other| {
            (by_value || own.exact().is_some() == other.exact().is_some())
                && own.compare(other) == Some(Ordering::Equal)
        })
    }

    /// The same, where two floats may differ by this share of the larger.
    pub fn resembles(&self, other: &Value<'_>, share: f64) -> bool {
        self.equals_by(other, &|own, other| match (own, other) {
            (Number::Float(own), Number::Float(other)) => {
                (own - other).abs() <= share * own.abs().max(other.abs())
            }
            _ => own.exact().is_some() && own.exact() == other.exact(),
        })
    }

    fn equals_by(&self, other: &Value<'_>, same: &dyn Fn(Number, Number) -> bool) -> bool {
        match (self, other) {
            (Value::Null, Value::Null) => true,
            (Value::Bool(own), Value::Bool(other)) => own == other,
            (Value::Number(own), Value::Number(other)) => same(*own, *other),
            (Value::String(own), Value::String(other)) => own == other,
            (Value::Array(own), Value::Array(other)) if own.len() == other.len() => own
                .iter()
                .zip(other)
                .all(|(own, other)| own.equals_by(other, same)),
            (Value::Object(own), Value::Object(other)) if own.len() == other.len() => {
                let other = BTreeMap::from_iter(other.iter().map(|(name, value)| (&**name, value)));
                let is_there = |(name, value): &(Cow<'_, str>, Value<'_>)| {
                    other
                        .get(&**name)
                        .is_some_and(|other| value.equals_by(other, same))
                };
                own.iter().all(is_there)
            }
            _ => false,
        }
    }

    /// An object of members among which a name may be repeated.
    pub fn object(mut members: Members<'a>) -> Value<'a> {
        let is_repeated = |at: usize| members[..at].iter().any(|(name, _)| *name == members[at].0);
        if members.len() <= FEW && !(1..members.len()).any(is_repeated) {
            return Value::Object(members);
        }
        let mut order = Vec::from_iter(0..members.len());
        order.sort_by_key(|at| &members[*at].0);
        let same = order.chunk_by(|one, other| members[*one].0 == members[*other].0);
        let repeated = Vec::from_iter(same.filter(|same| same.len() > 1));
        let mut stays = vec![true; members.len()];
        for same in repeated {
            members.swap(same[0], same[same.len() - 1]);
            same[1..].iter().for_each(|at| stays[*at] = false);
        }
        let mut stays = stays.into_iter();
        members.retain(|_| stays.next() == Some(true));
        Value::Object(members)
    }
}

/// Counts down the values that may still come.
#[derive(Clone, Copy)]
struct Builder<'c>(&'c Cell<usize>);

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Value<'de>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value<'de>, D::Error> {
        let left = self.0.get().checked_sub(1);
        self.0
            .set(left.ok_or_else(|| de::Error::custom(too_many_values().0))?);
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Value<'de>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value<'de>, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value<'de>, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value<'de>, E> {
        Ok(Value::Number(Number::Signed(number)))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value<'de>, E> {
        Ok(Value::Number(Number::unsigned(number)))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value<'de>, E> {
        Ok(Value::Number(Number::Float(number)))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Value<'de>, E> {
        Ok(Value::String(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value<'de>, E> {
        Ok(Value::String(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value<'de>, A::Error> {
        let mut elements = SmallVec::new();
        while let Some(element) = from.next_element_seed(self)? {
            elements.push(element);
        }
        Ok(Value::Array(exact(elements)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value<'de>, A::Error> {
        let mut members = SmallVec::new();
        while let Some(name) = from.next_key_seed(Builder(&Cell::new(1)))? {
            let Value::String(name) = name else {
                return Err(de::Error::custom("key must be a string"));
            };
            members.push((name, from.next_value_seed(self)?));
        }
        Ok(Value::object(exact(members)))
    }
}

/// Without spare room, which would be most of a document of small arrays and objects.
fn exact<T>(all: SmallVec<T, 4>) -> Vec<T> {
    if !all.spilled() {
        let mut few = Vec::with_capacity(all.len());
        few.extend(all);
        return few;
    }
    all.into_boxed_slice().into_vec()
}
