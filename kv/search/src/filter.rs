//! The expressions of the `FILTER` step of `FT.AGGREGATE`: comparisons, `exists`, `!`, `&&`, `||`
//! and brackets. They are parsed by recursive descent, and evaluated on each row of the pipeline.

use crate::document::{Row, Value};
use crate::{CommandResult, MAX_DEPTH, MAX_TERMS, fail, shown, unsupported};
use bytes::Bytes;
use kv_redis::double;
use std::cmp::Ordering;

#[derive(Debug)]
pub(crate) enum Filter {
    Constant(Value),
    /// The value of a property, written `@name`.
    Name(Bytes),
    Exists(Bytes),
    Not(Box<Filter>),
    All(Vec<Filter>),
    Any(Vec<Filter>),
    /// Two operands, and the test that their ordering has to pass.
    Compare(Box<[Filter; 2]>, fn(Ordering) -> bool),
}

/// A comparison operator: how it is written, and which orderings satisfy it.
type Sign = (&'static str, fn(Ordering) -> bool);

/// The comparison operators. `<=` and `>=` have to be tried before `<` and `>`.
const SIGNS: [Sign; 6] = [
    ("==", Ordering::is_eq),
    ("!=", Ordering::is_ne),
    ("<=", Ordering::is_le),
    (">=", Ordering::is_ge),
    ("<", Ordering::is_lt),
    (">", Ordering::is_gt),
];

struct Parser<'a> {
    rest: &'a [u8],
    depth: usize,
    terms: usize,
}

impl Filter {
    pub(crate) fn parse(rest: &[u8]) -> CommandResult<Filter> {
        let (depth, terms) = (0, 0);
        let mut parser = Parser { rest, depth, terms };
        let filter = parser.any()?;
        match parser.rest.trim_ascii() {
            [] => Ok(filter),
            _ => parser.error(),
        }
    }

    /// The names of the properties that the expression reads.
    pub(crate) fn names(&self) -> Vec<&Bytes> {
        match self {
            Filter::Constant(_) => Vec::new(),
            Filter::Name(name) | Filter::Exists(name) => vec![name],
            Filter::Not(inner) => inner.names(),
            Filter::All(operands) | Filter::Any(operands) => {
                operands.iter().flat_map(Filter::names).collect()
            }
            Filter::Compare(both, _) => both.iter().flat_map(Filter::names).collect(),
        }
    }

    /// Whether the expression is true for a row. A comparison with a missing property is false.
    pub(crate) fn passes(&self, row: &Row) -> bool {
        match self {
            Filter::Constant(_) | Filter::Name(_) => match self.value(row) {
                None | Some(Value::Null) => false,
                Some(Value::Number(number)) => number != 0.0,
                Some(Value::Text(text)) => !text.is_empty(),
            },
            Filter::Exists(name) => row.get(name).is_some(),
            Filter::Not(inner) => !inner.passes(row),
            Filter::All(operands) => operands.iter().all(|operand| operand.passes(row)),
            Filter::Any(operands) => operands.iter().any(|operand| operand.passes(row)),
            Filter::Compare(both, holds) => match both.each_ref().map(|operand| operand.value(row))
            {
                [Some(Value::Text(left)), Some(Value::Text(right))] => holds(left.cmp(&right)),
                [Some(left), Some(right)] => match left.number().zip(right.number()) {
                    Some((left, right)) => left.partial_cmp(&right).is_some_and(holds),
                    None => holds(left.cmp(&right)),
                },
                _ => false,
            },
        }
    }

    fn value(&self, row: &Row) -> Option<Value> {
        match self {
            Filter::Constant(value) => Some(value.clone()),
            Filter::Name(name) => row.get(name).cloned(),
            _ => Some(Value::Number(u8::from(self.passes(row)).into())),
        }
    }
}

impl<'a> Parser<'a> {
    fn error<T>(&self) -> CommandResult<T> {
        match self.rest.trim_ascii() {
            [b'+' | b'-' | b'*' | b'/' | b'%' | b'^', ..] => unsupported("arithmetic in FILTER"),
            rest => fail(format_args!(
                "Syntax error in FILTER near `{}`",
                shown(rest)
            )),
        }
    }

    fn takes(&mut self, text: &str) -> bool {
        let after = self.rest.trim_ascii_start().strip_prefix(text.as_bytes());
        after.map(|after| self.rest = after).is_some()
    }

    fn take_while(&mut self, is: impl Fn(u8) -> bool) -> &'a [u8] {
        let len = self.rest.iter().take_while(|byte| is(**byte)).count();
        self.rest.split_off(..len).unwrap_or_default()
    }

    /// Parses a whole expression, in which `&&` binds more tightly than `||`.
    fn any(&mut self) -> CommandResult<Filter> {
        let conjunction = |parser: &mut Self| parser.joined("&&", Parser::comparison, Filter::All);
        self.joined("||", conjunction, Filter::Any)
    }

    /// Parses operands with `sign` between them, and combines them with `join` if there are
    /// several.
    fn joined(
        &mut self,
        sign: &str,
        each: fn(&mut Self) -> CommandResult<Filter>,
        join: fn(Vec<Filter>) -> Filter,
    ) -> CommandResult<Filter> {
        let mut operands = vec![each(self)?];
        while self.takes(sign) {
            operands.push(each(self)?);
        }
        Ok(if operands.len() > 1 {
            join(operands)
        } else {
            operands.remove(0)
        })
    }

    fn comparison(&mut self) -> CommandResult<Filter> {
        let left = self.operand()?;
        Ok(match SIGNS.into_iter().find(|(sign, _)| self.takes(sign)) {
            Some((_, holds)) => Filter::Compare([left, self.operand()?].into(), holds),
            None => left,
        })
    }

    fn operand(&mut self) -> CommandResult<Filter> {
        (self.depth, self.terms) = (self.depth + 1, self.terms + 1);
        if self.depth > MAX_DEPTH || self.terms > MAX_TERMS {
            return fail(format_args!(
                "a FILTER has at most {MAX_TERMS} terms, and nests at most {MAX_DEPTH} deep"
            ));
        }
        let operand = if self.takes("!") {
            Filter::Not(self.operand()?.into())
        } else if self.takes("(") {
            let inner = self.any()?;
            self.closed(inner)?
        } else if self.takes("@") {
            Filter::Name(self.name())
        } else if self.takes("exists") && self.takes("(") && self.takes("@") {
            let name = self.name();
            self.closed(Filter::Exists(name))?
        } else {
            Filter::Constant(self.constant()?)
        };
        self.depth -= 1;
        Ok(operand)
    }

    /// Takes the closing bracket that has to follow `inner`.
    fn closed(&mut self, inner: Filter) -> CommandResult<Filter> {
        match self.takes(")") {
            true => Ok(inner),
            false => self.error(),
        }
    }

    fn name(&mut self) -> Bytes {
        let is_in_name = |byte: u8| byte == b'_' || byte.is_ascii_alphanumeric() || byte > 127;
        Bytes::copy_from_slice(self.take_while(is_in_name))
    }

    fn constant(&mut self) -> CommandResult<Value> {
        self.rest = self.rest.trim_ascii_start();
        if let [quote @ (b'"' | b'\''), ..] = *self.rest {
            let (mut text, mut rest) = (Vec::new(), &self.rest[1..]);
            while let Some(byte) = rest.split_off_first() {
                if *byte == quote {
                    self.rest = rest;
                    return Ok(Value::Text(text.into()));
                }
                let escaped = (*byte == b'\\').then(|| rest.split_off_first());
                text.push(*escaped.flatten().unwrap_or(byte));
            }
            return self.error();
        }
        let before = self.rest;
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte));
        match double::parse(word) {
            Some(number) => Ok(Value::Number(number)),
            None if word.eq_ignore_ascii_case(b"null") => Ok(Value::Null),
            None if !word.is_empty() && self.takes("(") => {
                unsupported(format_args!("the function `{}`", shown(word)))
            }
            None => {
                self.rest = before;
                self.error()
            }
        }
    }
}
