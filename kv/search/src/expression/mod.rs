//! The expressions of the steps `APPLY` and `FILTER` of `FT.AGGREGATE`, which are evaluated on each
//! row of the pipeline.

mod functions;
mod parser;

use crate::document::{Row, Value};
use crate::{CommandResult, fail, shown};
use bytes::Bytes;
use functions::Function;
use std::cmp::Ordering;

/// A value of each row that a step reads, written `@name`.
#[derive(Debug)]
pub(crate) struct Property {
    pub(crate) name: Bytes,
    /// Rows have it as the JSON array of all that its path matches, as from `DIALECT 3` on. Replies
    /// show that array, and steps compute with its first element.
    pub(crate) is_array: bool,
}

impl Property {
    pub(crate) fn new(name: Bytes) -> Property {
        let is_array = false;
        Property { name, is_array }
    }

    /// `None`: the row lacks it.
    pub(crate) fn of(&self, row: &Row) -> Option<Value> {
        let value = row.get(&self.name)?;
        if self.is_array
            && let Value::Text(text) = value
            && let Ok(kv_json::Value::Array(all)) = kv_json::Value::parse(text)
            && let Some(first) = all.first().and_then(Value::of_scalar)
        {
            return Some(first);
        }
        Some(value.clone())
    }
}

/// An arithmetic operator.
type Operator = fn(f64, f64) -> f64;

#[derive(Debug)]
pub(crate) enum Expression {
    Constant(Value),
    Property(Property),
    Exists(Box<Expression>),
    Not(Box<Expression>),
    All(Vec<Expression>),
    Any(Vec<Expression>),
    /// Two operands, and the test that their ordering has to pass.
    Compare(Box<[Expression; 2]>, fn(Ordering) -> bool),
    /// Operands, and the operators between them, which are applied from left to right.
    Arithmetic(Vec<Expression>, Vec<Operator>),
    /// `case(condition, then, otherwise)`. Only one of the last two is evaluated.
    Case(Box<[Expression; 3]>),
    Call(&'static Function, Vec<Expression>),
}

/// Why an expression has no value on a row.
enum Undefined {
    /// The row lacks the property of this name.
    Missing(Bytes),
    Error(String),
}

impl Expression {
    /// The properties that the expression reads.
    pub(crate) fn properties(&mut self) -> Vec<&mut Property> {
        let operands = match self {
            Expression::Constant(_) => return Vec::new(),
            Expression::Property(property) => return vec![property],
            Expression::Exists(inner) | Expression::Not(inner) => return inner.properties(),
            Expression::Compare(both, _) => &mut both[..],
            Expression::Case(three) => &mut three[..],
            Expression::All(operands)
            | Expression::Any(operands)
            | Expression::Arithmetic(operands, _)
            | Expression::Call(_, operands) => operands,
        };
        operands.iter_mut().flat_map(Self::properties).collect()
    }

    /// Whether the expression is true for a row. One that needs a missing property is not.
    pub(crate) fn passes(&self, row: &Row) -> CommandResult<bool> {
        self.is_true(row).or_else(Undefined::into_error)
    }

    /// The value of the expression for a row. A missing property is an error.
    pub(crate) fn apply(&self, row: &Row) -> CommandResult<Value> {
        self.value(row).or_else(Undefined::into_error)
    }

    /// Like [`Expression::value`], with `None` if a property is missing.
    fn present(&self, row: &Row) -> Result<Option<Value>, Undefined> {
        match self.value(row) {
            Err(Undefined::Missing(_)) => Ok(None),
            value => value.map(Some),
        }
    }

    fn is_true(&self, row: &Row) -> Result<bool, Undefined> {
        Ok(match self.present(row)? {
            None | Some(Value::Null) => false,
            Some(Value::Number(number)) => number != 0.0,
            Some(Value::Text(text)) => !text.is_empty(),
            Some(Value::List(items)) => !items.is_empty(),
        })
    }

    fn value(&self, row: &Row) -> Result<Value, Undefined> {
        // The first operand that is `truth` decides, and the others are not evaluated.
        let any_is = |operands: &[Expression], truth| {
            let mut each = operands.iter().map(|operand| operand.is_true(row));
            let deciding = each.find(|one| !matches!(one, Ok(found) if *found != truth));
            Ok(deciding.transpose()?.is_some())
        };
        let truth = match self {
            Expression::Constant(value) => return Ok(value.clone()),
            Expression::Property(property) => {
                return (property.of(row)).ok_or_else(|| Undefined::Missing(property.name.clone()));
            }
            Expression::Arithmetic(operands, operators) => {
                let mut result = operands[0].number(row)?;
                for (operator, operand) in operators.iter().zip(&operands[1..]) {
                    result = operator(result, operand.number(row)?);
                }
                return Ok(Value::Number(result));
            }
            Expression::Case(three) => {
                return three[if three[0].is_true(row)? { 1 } else { 2 }].value(row);
            }
            Expression::Call(function, operands) => {
                let values: Result<Vec<_>, _> = operands.iter().map(|one| one.value(row)).collect();
                return function.call(&values?).map_err(Undefined::Error);
            }
            Expression::Exists(inner) => inner.present(row)?.is_some(),
            Expression::Not(inner) => !inner.is_true(row)?,
            Expression::All(operands) => !any_is(operands, false)?,
            Expression::Any(operands) => any_is(operands, true)?,
            Expression::Compare(both, holds) => {
                match both[0].present(row)?.zip(both[1].present(row)?) {
                    Some((left, right)) => compare(&left, &right, *holds)?,
                    None => false,
                }
            }
        };
        Ok(Value::Number(u8::from(truth).into()))
    }

    fn number(&self, row: &Row) -> Result<f64, Undefined> {
        let no_number = || Undefined::Error("Could not convert a value to a number".to_owned());
        self.value(row)?.number().ok_or_else(no_number)
    }
}

/// Whether the ordering of two values passes a test. Two texts are compared as texts, and a text
/// with a number as a number. As in Redis, null comes first, and NaN equals every number.
fn compare(left: &Value, right: &Value, holds: fn(Ordering) -> bool) -> Result<bool, Undefined> {
    let error = |text: &str| Err(Undefined::Error(text.to_owned()));
    // Only `==` and `!=` treat both directions alike.
    let needs_order = holds(Ordering::Less) != holds(Ordering::Greater);
    Ok(holds(match (left, right) {
        (Value::Null, _) | (_, Value::Null) | (Value::Text(_), Value::Text(_)) => left.cmp(right),
        (Value::List(_), Value::List(_)) => return error("comparing lists is not supported"),
        _ => match left.number().zip(right.number()) {
            Some((left, right)) => left.partial_cmp(&right).unwrap_or(Ordering::Equal),
            None if needs_order => return error("Could not convert a value to a number"),
            None => Ordering::Less,
        },
    }))
}

impl Undefined {
    fn into_error<T>(self) -> CommandResult<T> {
        match self {
            Undefined::Error(text) => fail(text),
            Undefined::Missing(name) => fail(format_args!(
                "Could not find the value for a parameter name, consider using EXISTS if \
                 applicable for {}",
                shown(&name)
            )),
        }
    }
}
