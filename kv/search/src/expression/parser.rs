//! Parses an expression by recursive descent. From the weakest to the strongest, the operators are
//! `||`, `&&`, `!`, the comparisons, `+` and `-`, `*`, `/` and `%`, and `^`.

use super::{Expression, Operator, Property, functions};
use crate::document::Value;
use crate::{CommandResult, MAX_DEPTH, MAX_TERMS, fail, shown};
use kv_redis::double;
use std::cmp::Ordering;

/// A comparison operator: how it is written, and which orderings satisfy it.
type Sign = (&'static str, fn(Ordering) -> bool);
/// An arithmetic operator, after how it is written.
type Written = (&'static str, Operator);

/// The comparison operators. `<=` and `>=` have to be tried before `<` and `>`.
const SIGNS: [Sign; 6] = [
    ("==", Ordering::is_eq),
    ("!=", Ordering::is_ne),
    ("<=", Ordering::is_le),
    (">=", Ordering::is_ge),
    ("<", Ordering::is_lt),
    (">", Ordering::is_gt),
];
const SUMS: [Written; 2] = [("+", |a, b| a + b), ("-", |a, b| a - b)];
const PRODUCTS: [Written; 3] = [
    ("*", |a, b| a * b),
    ("/", |a, b| a / b),
    ("%", |a, b| a % b),
];

struct Parser<'a> {
    rest: &'a [u8],
    depth: usize,
    terms: usize,
}

/// The method of the parser for the operands of some operators.
type Operand<'a> = fn(&mut Parser<'a>) -> CommandResult<Expression>;

impl Expression {
    pub(crate) fn parse(rest: &[u8]) -> CommandResult<Expression> {
        let (depth, terms) = (0, 0);
        let mut parser = Parser { rest, depth, terms };
        let expression = parser.any()?;
        match parser.rest.trim_ascii() {
            [] => Ok(expression),
            _ => parser.error(),
        }
    }
}

impl<'a> Parser<'a> {
    fn error<T>(&self) -> CommandResult<T> {
        let near = shown(self.rest.trim_ascii());
        fail(format_args!("Syntax error in an expression near `{near}`"))
    }

    fn takes(&mut self, text: &str) -> bool {
        let after = self.rest.trim_ascii_start().strip_prefix(text.as_bytes());
        after.map(|after| self.rest = after).is_some()
    }

    fn take_while(&mut self, is: impl Fn(u8) -> bool) -> &'a [u8] {
        let len = self.rest.iter().take_while(|byte| is(**byte)).count();
        self.rest.split_off(..len).unwrap_or_default()
    }

    /// Parses a whole expression.
    fn any(&mut self) -> CommandResult<Expression> {
        let all: Operand<'a> = |parser| parser.joined("&&", Parser::comparison, Expression::All);
        self.joined("||", all, Expression::Any)
    }

    /// Parses operands with `sign` between them.
    fn list(&mut self, sign: &str, each: Operand<'a>) -> CommandResult<Vec<Expression>> {
        let mut operands = vec![each(self)?];
        while self.takes(sign) {
            operands.push(each(self)?);
        }
        Ok(operands)
    }

    /// Parses a [list](Parser::list), and combines it with `join` if it has several operands.
    fn joined(
        &mut self,
        sign: &str,
        each: Operand<'a>,
        join: fn(Vec<Expression>) -> Expression,
    ) -> CommandResult<Expression> {
        let mut operands = self.list(sign, each)?;
        Ok(match operands.len() {
            1 => operands.remove(0),
            _ => join(operands),
        })
    }

    fn comparison(&mut self) -> CommandResult<Expression> {
        let left = self.sum()?;
        Ok(match SIGNS.into_iter().find(|(sign, _)| self.takes(sign)) {
            Some((_, holds)) => Expression::Compare([left, self.sum()?].into(), holds),
            None => left,
        })
    }

    fn sum(&mut self) -> CommandResult<Expression> {
        self.chain(&SUMS, |parser| parser.chain(&PRODUCTS, Parser::power))
    }

    /// Parses operands with any of these operators between them.
    fn chain(&mut self, signs: &[Written], each: Operand<'a>) -> CommandResult<Expression> {
        let (mut operands, mut operators) = (vec![each(self)?], Vec::new());
        while let Some((_, operator)) = signs.iter().find(|(sign, _)| self.takes(sign)) {
            operators.push(*operator);
            operands.push(each(self)?);
        }
        Ok(match operators.is_empty() {
            true => operands.remove(0),
            false => Expression::Arithmetic(operands, operators),
        })
    }

    /// Parses an operand, and its exponent if it has one. `^` binds from right to left.
    fn power(&mut self) -> CommandResult<Expression> {
        (self.depth, self.terms) = (self.depth + 1, self.terms + 1);
        if self.depth > MAX_DEPTH || self.terms > MAX_TERMS {
            return fail(format_args!(
                "an expression has at most {MAX_TERMS} terms, and nests at most {MAX_DEPTH} deep"
            ));
        }
        let mut power = self.operand()?;
        if self.takes("^") {
            power = Expression::Arithmetic(vec![power, self.power()?], vec![f64::powf]);
        }
        self.depth -= 1;
        Ok(power)
    }

    fn operand(&mut self) -> CommandResult<Expression> {
        if self.takes("!") {
            // As in Redis, two negations leave the value as it is, so `!!5` is 5.
            return Ok(match self.comparison()? {
                Expression::Not(inner) => *inner,
                other => Expression::Not(other.into()),
            });
        } else if self.takes("(") {
            let inner = self.any()?;
            return self.closed(inner);
        } else if self.takes("@") {
            return Ok(Expression::Property(self.property()?));
        }
        self.rest = self.rest.trim_ascii_start();
        if let [quote @ (b'"' | b'\''), ..] = *self.rest {
            return Ok(Expression::Constant(self.text(quote)?));
        } else if let Some(number) = self.number() {
            return Ok(Expression::Constant(Value::Number(number)));
        }
        let before = self.rest;
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if word.eq_ignore_ascii_case(b"null") {
            return Ok(Expression::Constant(Value::Null));
        } else if word.is_empty() || !self.takes("(") {
            self.rest = before;
            return self.error();
        }
        let operands = match self.rest.trim_ascii_start() {
            [b')', ..] => Vec::new(),
            _ => self.list(",", Parser::any)?,
        };
        self.closed(functions::call(word, operands)?)
    }

    /// Takes the closing bracket that has to follow `inner`.
    fn closed(&mut self, inner: Expression) -> CommandResult<Expression> {
        match self.takes(")") {
            true => Ok(inner),
            false => self.error(),
        }
    }

    /// Parses the name after `@`. A backslash makes any character a part of it.
    fn property(&mut self) -> CommandResult<Property> {
        let is_in_name = |byte: u8| byte == b'_' || byte.is_ascii_alphanumeric() || byte > 127;
        let mut name = self.take_while(is_in_name).to_vec();
        while let [b'\\', escaped, rest @ ..] = self.rest {
            self.rest = rest;
            name.extend([escaped].into_iter().chain(self.take_while(is_in_name)));
        }
        match name.is_empty() {
            true => self.error(),
            false => Ok(Property::new(name.into())),
        }
    }

    /// Parses a quoted text. A backslash escapes only punctuation and white space.
    fn text(&mut self, quote: u8) -> CommandResult<Value> {
        let (mut text, mut rest) = (Vec::new(), &self.rest[1..]);
        while let Some(byte) = rest.split_off_first() {
            if *byte == quote {
                self.rest = rest;
                return Ok(Value::Text(text.into()));
            }
            let is_escaped = |next: &u8| next.is_ascii_punctuation() || next.is_ascii_whitespace();
            let escapes = *byte == b'\\' && rest.first().is_some_and(is_escaped);
            let escaped = escapes.then(|| rest.split_off_first());
            text.push(*escaped.flatten().unwrap_or(byte));
        }
        self.error()
    }

    /// Takes a number if one comes next. A sign belongs to it at its start and in its exponent.
    fn number(&mut self) -> Option<f64> {
        let is_part = |(at, byte): &(usize, &u8)| match byte {
            b'+' | b'-' => *at == 0 || self.rest[at - 1].eq_ignore_ascii_case(&b'e'),
            _ => byte.is_ascii_alphanumeric() || b"._".contains(byte),
        };
        let len = self.rest.iter().enumerate().take_while(is_part).count();
        let number = double::parse(&self.rest[..len])?;
        self.rest = &self.rest[len..];
        Some(number)
    }
}
