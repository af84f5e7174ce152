//! The part of the query parser that reads conditions on all fields but those of text:
//! `@f:{a | b}`, `@f:[1 5]`, `@f > 1`, `ismissing(@f)`, `VECTOR_RANGE` and `KNN`. The rest is in
//! `parser.rs`.
//!
//! The *dialect* is the version of the query syntax, which the option `DIALECT` selects. It is 1 by
//! default. A [`Token::Mark`] is a punctuation character.

use super::lexer::{Token, find, unescaped, word_len};
use super::parser::Parser;
use super::{Node, Pattern, Probe};
use crate::definition::{Flag, Type};
use crate::document::ordered;
use crate::geo::{self, Circle};
use crate::{CommandResult, MAX_RESULTS, arguments, fail, shown, unsupported};
use kv_redis::{double, geohash};
use std::ops::RangeInclusive;

/// The most *probes* in a query, which are the vectors that it measures distances from.
const MAX_PROBES: usize = 64;
/// Each word of a tag ends at the first of these bytes that has no backslash before it.
const TAG_WORD_ENDS: &[u8] = b"|}* \t\r\n";
/// Options of `KNN` that tune the approximate search of Redis. They are accepted and ignored.
const HINTS: [&str; 5] = [
    "ef_runtime",
    "epsilon",
    "hybrid_policy",
    "batch_size",
    "shard_k_ratio",
];

impl Type {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Type::Tag(_) => "TAG",
            Type::Numeric => "NUMERIC",
            Type::Text(_) => "TEXT",
            Type::Vector(_) => "VECTOR",
            Type::Geo => "GEO",
        }
    }
}

/// One end of a numeric range.
#[derive(Clone, Copy)]
struct Bound {
    number: f64,
    is_excluded: bool,
}

impl Bound {
    fn new(number: f64, is_excluded: bool) -> Bound {
        Bound {
            number,
            is_excluded,
        }
    }
}

/// The numbers from `low` to `high`, as a range of the integers to which [`ordered`] maps them in
/// the same order. Adding or subtracting 1 gives the adjacent number. That cannot overflow, because
/// even the infinities are not at the ends, and NaN is not parsed.
fn between(low: Bound, high: Bound) -> RangeInclusive<u64> {
    let first = ordered(low.number) + u64::from(low.is_excluded);
    let last = ordered(high.number) - u64::from(high.is_excluded);
    first..=last
}

impl<'a> Parser<'a> {
    /// Returns the number of the field with this name and type. If there is no such field, dialect
    /// 1 gets `None`, which matches nothing, and the later dialects get an error.
    pub(super) fn field(&self, name: &[u8], type_name: &str) -> CommandResult<Option<usize>> {
        let (definition, name) = (self.options.definition, unescaped(name));
        match definition.field_number(&name) {
            Some(number) if definition.fields[number].field_type.name() == type_name => {
                Ok(Some(number))
            }
            _ if self.options.dialect == 1 => Ok(None),
            Some(_) => fail(format_args!("`{}` is no {type_name} field", shown(&name))),
            None => fail(format_args!("Unknown field `{}`", shown(&name))),
        }
    }

    /// Parses what follows `ismissing(`.
    pub(super) fn missing(&mut self) -> CommandResult<Node> {
        let Token::Field(name) = self.lexer.next() else {
            return self.syntax_error();
        };
        self.expect(&Token::Mark(b')'))?;
        let (definition, name) = (self.options.definition, unescaped(name));
        match definition.field_number(&name) {
            Some(number) if definition.fields[number].has(Flag::IndexMissing) => {
                Ok(Node::Missing(number))
            }
            _ => fail(format_args!(
                "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                shown(&name)
            )),
        }
    }

    /// Parses what follows `@name:{`. Punctuation in a tag needs no backslash here, though it does
    /// in Redis.
    pub(super) fn tags(&mut self, name: &[u8]) -> CommandResult<Node> {
        let number = self.field(name, "TAG")?;
        let definition = self.options.definition;
        let field = number.map(|number| &definition.fields[number]);
        let (mut exact, mut patterns) = (Vec::new(), Vec::new());
        // Lowers the case, unless the field is `CASESENSITIVE`. Nothing is trimmed.
        let compared = |text: &[u8]| field.map_or(Vec::new(), |field| definition.tag(field, text));
        loop {
            // Fails if the query has too many terms.
            self.count_term()?;
            self.lexer.skip_space();
            if self.lexer.rest().starts_with(b"w")
                && let Token::Wildcard(written) = self.lexer.peek()
            {
                self.lexer.next();
                patterns.push(Pattern::wildcard(&compared(self.wildcard(written)?))?);
            } else {
                // `open` says whether the tag has a wildcard star before it, and one after it.
                let (text, open) = self.tag()?;
                let text = compared(&text);
                if text.is_empty() && field.is_some_and(|field| !field.has(Flag::IndexEmpty)) {
                    return fail("Use `INDEXEMPTY` in field creation to query for empty strings");
                }
                // A tag without a star is matched exactly. So is an empty one, as an affix (a
                // prefix, suffix or infix) needs some text.
                match open == [false; 2] || text.is_empty() {
                    true => exact.push(text),
                    false => patterns.push(Pattern::Affix(text, open)),
                }
            }
            if !self.lexer.takes(&Token::Mark(b'|')) {
                break;
            }
        }
        self.expect(&Token::Mark(b'}'))?;
        exact.sort_unstable();
        exact.dedup();
        Ok(number.map_or(Node::NOTHING, |number| Node::Tags(number, exact, patterns)))
    }

    /// Parses one tag. The flags say whether it has a star before it, and whether it has one after
    /// it.
    fn tag(&mut self) -> CommandResult<(Vec<u8>, [bool; 2])> {
        let (before, mut words) = (self.lexer.takes_text(b"*"), Vec::new());
        while let Some(len @ 1..) = find(self.lexer.rest(), TAG_WORD_ENDS) {
            words.push(unescaped(self.tag_word(len)?));
            self.lexer.skip_space();
        }
        match words.is_empty() {
            true => self.syntax_error(),
            false => Ok((words.join(&b' '), [before, self.lexer.takes_text(b"*")])),
        }
    }

    /// Takes a part of a tag: a quoted text, a parameter, or else the next `len` bytes.
    fn tag_word(&mut self, len: usize) -> CommandResult<&'a [u8]> {
        let rest = self.lexer.rest();
        let (len, word) = match &rest[..len] {
            _ if let Some(text) = self.lexer.quoted(rest) => (text.len() + 2, text),
            [b'$', name @ ..] if word_len(name) == name.len() => (len, &self.parameter(name)?[..]),
            [b'"' | b'$', ..] => return self.syntax_error(),
            [b'%', _, .., b'%'] => return unsupported("a fuzzy tag"),
            [b'w', b'\'', ..] => return fail("a pattern `w'…'` is a whole tag, from DIALECT 2 on"),
            // Dialect 1 has no single quotes, but Redis passes over them.
            word if self.options.dialect == 1 => {
                let word = word.strip_prefix(b"'").unwrap_or(word);
                let inner = word.strip_suffix(b"'").filter(|it| !it.ends_with(b"\\"));
                (len, inner.unwrap_or(word))
            }
            word => (len, word),
        };
        self.lexer.at += len;
        match rest.get(len).is_some_and(|end| TAG_WORD_ENDS.contains(end)) {
            true => Ok(word),
            false => self.syntax_error(),
        }
    }

    fn number(&mut self) -> CommandResult<f64> {
        let is_negated = self.lexer.takes(&Token::Mark(b'-'));
        let token = self.lexer.next();
        let text = self.written(&token)?;
        match double::parse(text) {
            Some(number) => Ok(if is_negated { -number } else { number }),
            None => fail(format_args!("Syntax error: `{}` is no number", shown(text))),
        }
    }

    /// Parses one end of a numeric range. A `(` excludes the number, and may be part of a
    /// parameter.
    fn bound(&mut self) -> CommandResult<Bound> {
        if let Token::Parameter(name) = self.lexer.peek()
            && let [b'(', text @ ..] = &self.parameter(name)?[..]
            && let Some(number) = double::parse(text)
        {
            self.lexer.next();
            // `true`: the number itself is excluded.
            return Ok(Bound::new(number, true));
        }
        let is_excluded = self.lexer.takes(&Token::Mark(b'('));
        Ok(Bound::new(self.number()?, is_excluded))
    }

    /// Parses what follows `@name:[`, which is a `VECTOR_RANGE` or an [area](Parser::area).
    pub(super) fn range(&mut self, name: &[u8]) -> CommandResult<Node> {
        if self.takes_word("VECTOR_RANGE") {
            let radius = self.number()?;
            let probe = self.probe(name)?;
            self.expect(&Token::Mark(b']'))?;
            return match radius {
                0.0.. => Ok(Node::Within(probe, radius)),
                _ => fail("VECTOR_RANGE needs a radius from 0 on"),
            };
        }
        self.area(name)
    }

    /// Parses a numeric range or a circle, with its closing bracket.
    pub(super) fn area(&mut self, name: &[u8]) -> CommandResult<Node> {
        let definition = self.options.definition;
        if let Some(field) = definition.field_number(&unescaped(name))
            && definition.fields[field].field_type == Type::Geo
        {
            return Ok(Node::Near(field, self.circle()?));
        }
        let start = self.lexer.at;
        let (field, low) = (self.field(name, "NUMERIC")?, self.bound()?);
        // From dialect 2 on, `[5]` means `[5 5]`.
        let is_alone =
            self.lexer.peek() == Token::Mark(b']') && !low.is_excluded && self.options.dialect > 1;
        let high = if is_alone { low } else { self.bound()? };
        // Without such a field, which dialect 1 allows, only a third number shows a circle.
        if field.is_none() && self.lexer.peek() != Token::Mark(b']') {
            self.lexer.at = start;
            return self.circle().map(|_| Node::NOTHING);
        }
        self.expect(&Token::Mark(b']'))?;
        Ok(field.map_or(Node::NOTHING, |field| {
            Node::Range(field, between(low, high))
        }))
    }

    /// Parses `longitude latitude radius unit]`.
    fn circle(&mut self) -> CommandResult<Circle> {
        let centre = geo::checked([self.number()?, self.number()?]).or_else(fail)?;
        let (radius, unit) = (self.number()?, self.lexer.next());
        let Some(unit) = geohash::unit(self.written(&unit)?) else {
            return fail("Invalid GeoFilter unit");
        };
        self.expect(&Token::Mark(b']'))?;
        let metres = radius * unit;
        match metres > 0.0 && metres.is_finite() {
            true => Ok(Circle { centre, metres }),
            false => fail("Invalid GeoFilter radius"),
        }
    }

    /// Parses what follows the field in a comparison such as `@price <= 5`. Returns `None` if no
    /// comparison operator follows.
    pub(super) fn comparison(&mut self, name: &[u8]) -> CommandResult<Option<Node>> {
        self.lexer.skip_space();
        let mut signs = ["==", "!=", ">=", "<=", ">", "<"].into_iter();
        let Some(sign) = signs.find(|sign| self.lexer.takes_text(sign.as_bytes())) else {
            return Ok(None);
        };
        let field = self.field(name, "NUMERIC")?;
        // The lexer would pass over the rest of an unknown operator, and read `<>` as `<`.
        self.lexer.skip_space();
        if matches!(self.lexer.rest(), [b'<' | b'>' | b'=' | b'!', ..]) {
            return self.syntax_error();
        }
        // `<` and `>` exclude the number. The infinite end of a range is included (`false`).
        let bound = Bound::new(self.number()?, sign.len() == 1);
        let range = match sign {
            ">" | ">=" => between(bound, Bound::new(f64::INFINITY, false)),
            "<" | "<=" => between(Bound::new(f64::NEG_INFINITY, false), bound),
            _ => between(bound, bound),
        };
        let node = field.map_or(Node::NOTHING, |field| Node::Range(field, range));
        Ok(Some(match sign {
            "!=" => Node::Not(node.into()),
            _ => node,
        }))
    }

    fn takes_word(&mut self, word: &str) -> bool {
        let next = self.lexer.peek();
        matches!(next, Token::Word(text) if text.eq_ignore_ascii_case(word.as_bytes()))
            && self.lexer.takes(&next)
    }

    /// Parses the parameter that has a vector for the field `name`, and returns the number of the
    /// new probe.
    fn probe(&mut self, name: &[u8]) -> CommandResult<usize> {
        let Token::Parameter(parameter) = self.lexer.next() else {
            return self.syntax_error();
        };
        let (vector, field) = (self.parameter(parameter)?, self.field(name, "VECTOR")?);
        let field_type = field.map(|field| &self.options.definition.fields[field].field_type);
        let (Some(field), Some(Type::Vector(space))) = (field, field_type) else {
            return self.syntax_error();
        };
        if self.probes.len() == MAX_PROBES {
            return fail(format_args!("a query has at most {MAX_PROBES} vectors"));
        }
        // `prepare` checks the vector's size, and scales it to length 1 for the cosine. The new
        // `name` is that of the distance in the reply, which only `KNN` sets.
        let (vector, name) = (space.prepare(vector).or_else(fail)?, None);
        self.probes.push(Probe {
            field,
            vector,
            name,
        });
        Ok(self.probes.len() - 1)
    }

    /// Parses the `[KNN …]` that follows a query's filter and its `=>`, and returns how many
    /// neighbours it asks for.
    pub(super) fn nearest(&mut self) -> CommandResult<usize> {
        if !self.lexer.takes(&Token::Mark(b'[')) || !self.takes_word("KNN") {
            return self.syntax_error();
        }
        let count = self.lexer.next();
        let count = arguments::count(self.written(&count)?, "KNN")?;
        let Token::Field(field) = self.lexer.next() else {
            return self.syntax_error();
        };
        let (probe, mut options) = (self.probe(field)?, Vec::new());
        while let Token::Word(option) = self.lexer.peek() {
            let (_, value) = (self.lexer.next(), self.lexer.next());
            options.push((
                shown(option).to_ascii_lowercase(),
                self.written(&value)?.to_vec(),
            ));
        }
        self.expect(&Token::Mark(b']'))?;
        let mut name = [b"__", &unescaped(field)[..], b"_score"].concat();
        // Options may also follow the clause, as in `=>{$yield_distance_as: d}`.
        for (option, value) in options.into_iter().chain(self.attributes()?) {
            match &option[..] {
                "as" | "yield_distance_as" => name = value,
                _ if HINTS.contains(&&option[..]) => {}
                _ => return unsupported(format_args!("`{option}` in KNN")),
            }
        }
        self.probes[probe].name = Some(name.into());
        match count {
            ..=MAX_RESULTS => Ok(count),
            _ => fail(format_args!("KNN finds at most {MAX_RESULTS} documents")),
        }
    }
}
