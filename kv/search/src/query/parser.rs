//! The recursive-descent parser for queries, which [`Request::parse`](crate::Request::parse) calls.
//! This file has the operators and the conditions on text, and `fields.rs` has the other types of
//! fields. Precedence differs between the dialects of Redis:
//!
//! | | dialect 1 | from 2 on |
//! |---|---|---|
//! | `x y \| z` | `x (y \| z)`, unless `x y` are words | `(x y) \| z` |
//! | `-x y` | `-(x y)` | `(-x) y` |
//! | `@f:a b \| c` | `@f:(a b \| c)` | `(@f:a b) \| c`, with only `a` in the field |
//! | `a \| b @f:c` | `(a \| b) @f:c` | `a \| (b @f:c)` |
//! | `a \| b \| c @f:d` | `(a \| b \| c) @f:d` | the same, if no field is named before `@f` |

use super::lexer::{Lexer, Token, phrase_words, unescaped};
use super::{Node, Pattern, Probe, Query, Texts};
use crate::definition::{Definition, Flag, Type};
use crate::{CommandResult, MAX_DEPTH, MAX_TERMS, fail, shown, text, unsupported};
use bytes::Bytes;
use kv_redis::double;
use std::collections::BTreeMap;

/// The greatest Levenshtein distance of a fuzzy term.
const MAX_EDITS: usize = 3;

/// The index and the options of a request, which determine what its query means.
pub(crate) struct QueryOptions<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) parameters: &'a BTreeMap<Bytes, Bytes>,
    pub(crate) dialect: usize,
    /// Whether words match only as they are written, without stemming.
    pub(crate) is_verbatim: bool,
}

pub(super) struct Parser<'a> {
    pub(super) options: QueryOptions<'a>,
    pub(super) lexer: Lexer<'a>,
    pub(super) probes: Vec<Probe>,
    /// All text fields of the index.
    texts: Texts,
    words: Vec<Bytes>,
    terms: usize,
    /// How many operands so far have named a field.
    named: usize,
    /// The fields so far that the index lacks, and whose tags or ranges are ignored.
    ignored: Vec<&'a [u8]>,
    depth: usize,
}

/// The operator whose operand is being parsed. It decides how far that operand extends.
#[derive(Clone, Copy, PartialEq)]
enum OpenOperator {
    Bracket,
    And,
    Or,
    /// A `|` after two or more alternatives that name no field.
    OrOfTexts,
    Not,
    Optional,
    Field,
}

/// The result of parsing a part of a query. `None` means that the part has only stop words, and is
/// ignored.
pub(super) type ParseResult = CommandResult<Option<Node>>;

/// The option `FILTER` or `GEOFILTER` of `FT.SEARCH`, which narrows the query.
pub(crate) struct Condition {
    pub(crate) field: Bytes,
    /// What a query would have after `@field:[`.
    pub(crate) range: Vec<u8>,
}

/// Parses the text of a query, and the conditions that options add to it.
pub(crate) fn parse<'a>(
    text: &'a [u8],
    conditions: &'a [Condition],
    options: QueryOptions<'a>,
) -> CommandResult<Query> {
    let fields = options.definition.fields.iter().enumerate();
    let texts = fields.filter(|(_, field)| matches!(field.field_type, Type::Text(_)));
    let texts: Texts = texts.map(|(number, _)| number).collect();
    let (at, dialect) = (0, options.dialect);
    let mut parser = Parser {
        texts: texts.clone(),
        options,
        lexer: Lexer { text, at, dialect },
        probes: Vec::new(),
        words: Vec::new(),
        terms: 0,
        named: 0,
        ignored: Vec::new(),
        depth: 0,
    };
    let filter = match parser.lexer.peek() {
        Token::End => None,
        _ => parser.expression(OpenOperator::Bracket, &texts)?,
    };
    let nearest = match parser.lexer.takes(&Token::Arrow) {
        true => Some(parser.nearest()?),
        false => None,
    };
    parser.expect(&Token::End)?;
    // As in Redis, a filter that has only stop words matches nothing, except before `KNN`, where it
    // matches everything.
    let otherwise = nearest.map_or(Node::NOTHING, |_| Node::ALL);
    let mut filter = filter.unwrap_or(otherwise);
    for Condition { field, range } in conditions {
        // The numbers of options have all forms in every dialect.
        let (text, dialect) = (&range[..], 2);
        parser.lexer = Lexer { text, at, dialect };
        parser.count_term()?;
        let condition = parser.area(field)?;
        parser.expect(&Token::End)?;
        filter = joined(Some(filter), Some(condition), false).unwrap_or(Node::NOTHING);
    }
    Ok(Query {
        filter,
        nearest,
        probes: parser.probes,
        words: parser.words,
        terms: parser.terms,
    })
}

/// Combines two operands with OR or AND. If `left` already has that operator, it gains a child, so
/// a long chain does not make the tree deep.
fn joined(left: Option<Node>, right: Option<Node>, is_or: bool) -> Option<Node> {
    let (left, right) = match (left, right) {
        (Some(left), Some(right)) => (left, right),
        (left, right) => return left.or(right),
    };
    let mut operands = match (left, is_or) {
        (Node::Or(operands), true) | (Node::And(operands), false) => operands,
        (left, _) => vec![left],
    };
    operands.push(right);
    Some(if is_or {
        Node::Or(operands)
    } else {
        Node::And(operands)
    })
}

impl<'a> Parser<'a> {
    pub(super) fn syntax_error<T>(&self) -> CommandResult<T> {
        let (at, near) = (self.lexer.at, self.lexer.rest().trim_ascii());
        let near = match near {
            [] => "the end of the query".to_owned(),
            _ => shown(&near[..near.len().min(32)]),
        };
        fail(format_args!("Syntax error at offset {at} near {near}"))
    }

    pub(super) fn expect(&mut self, token: &Token<'_>) -> CommandResult<()> {
        match self.lexer.takes(token) {
            true => Ok(()),
            false => self.syntax_error(),
        }
    }

    pub(super) fn count_term(&mut self) -> CommandResult<()> {
        self.terms += 1;
        match self.terms {
            ..=MAX_TERMS => Ok(()),
            _ => fail(format_args!("a query has at most {MAX_TERMS} terms")),
        }
    }

    pub(super) fn parameter(&self, name: &[u8]) -> CommandResult<&'a Bytes> {
        match self.options.parameters.get(name) {
            _ if self.options.dialect < 2 => fail("parameters need DIALECT 2"),
            Some(value) => Ok(value),
            None => fail(format_args!("No such parameter `{}`", shown(name))),
        }
    }

    /// Whether the token `next` still belongs to the operand of `open`. These are the precedence
    /// rules of the dialects.
    fn continues(&self, open: OpenOperator, next: &Token<'_>) -> bool {
        let is_or = *next == Token::Mark(b'|');
        let names_field = match next {
            Token::Word(word) => word.eq_ignore_ascii_case(b"ismissing"),
            _ => matches!(next, Token::Field(_)),
        };
        // From dialect 2 on, only these tokens extend the operand of `-`, `~` or `@f:`.
        let is_clinging = matches!(
            next,
            Token::Number(_)
                | Token::Starred(..)
                | Token::Parameter(_)
                | Token::Wildcard(_)
                | Token::Mark(b'%')
        );
        match (open, self.options.dialect) {
            _ if matches!(next, Token::End | Token::Arrow | Token::Mark(b')')) => false,
            (OpenOperator::Bracket, _) => true,
            (OpenOperator::Optional, 1) => *next != Token::Mark(b'~'),
            (OpenOperator::Not, 1) => !matches!(next, Token::Mark(b'-' | b'~') | Token::Quoted(_)),
            (OpenOperator::And | OpenOperator::Field, 1) => is_or,
            (OpenOperator::Or | OpenOperator::OrOfTexts, 1) | (OpenOperator::And, _) => false,
            (OpenOperator::Or, _) => !is_or,
            (OpenOperator::OrOfTexts, _) => !is_or && !names_field,
            (OpenOperator::Not | OpenOperator::Optional | OpenOperator::Field, _) => is_clinging,
        }
    }

    /// Parses the operand of `open`. Its words are searched in the fields `texts`.
    fn expression(&mut self, open: OpenOperator, texts: &Texts) -> ParseResult {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return fail(format_args!("a query nests at most {MAX_DEPTH} deep"));
        }
        // After a word or in a field, its writer may mean a prefix or any word.
        let is_whole = open == OpenOperator::Bracket && Texts::ptr_eq(texts, &self.texts);
        if !is_whole && self.lexer.peek() == Token::Mark(b'*') {
            return fail("Syntax error: a `*` without a word stands only for all documents");
        }
        let (named_before, ignored_before, mut is_union) = (self.named, self.ignored.len(), false);
        let mut left = self.operand(texts)?;
        if open != OpenOperator::Field || self.options.dialect == 1 {
            left = self.with_attributes(left)?;
        }
        while self.continues(open, &self.lexer.peek()) {
            let is_or = self.lexer.takes(&Token::Mark(b'|'));
            let operator = match is_or {
                true if is_union && self.named == named_before => OpenOperator::OrOfTexts,
                true => OpenOperator::Or,
                false => OpenOperator::And,
            };
            let right = self.expression(operator, texts)?;
            // Redis finds more than was asked for here, such as the documents of all tenants.
            if let Some(name) = self.ignored.get(ignored_before).filter(|_| !is_or) {
                return fail(format_args!("Unknown field `{}`", shown(name)));
            }
            is_union |= is_or;
            left = joined(left, right, is_or);
        }
        self.depth -= 1;
        Ok(left)
    }

    fn operand(&mut self, texts: &Texts) -> ParseResult {
        self.count_term()?;
        let before = self.lexer.at;
        Ok(match self.lexer.next() {
            Token::Mark(b'*') => Some(Node::ALL),
            Token::Mark(b'(') => {
                let inner = self.expression(OpenOperator::Bracket, texts)?;
                self.expect(&Token::Mark(b')')).map(|()| inner)?
            }
            Token::Mark(b'-') => {
                (self.expression(OpenOperator::Not, texts)?).map(|inner| Node::Not(inner.into()))
            }
            Token::Mark(b'~') => (self.expression(OpenOperator::Optional, texts)?)
                .map(|inner| Node::Optional(inner.into())),
            Token::Mark(b'%') => Some(self.fuzzy(texts)?),
            Token::Field(name) => {
                self.named += 1;
                self.in_field(name, texts)?
            }
            Token::Wildcard(written) => {
                let pattern = Pattern::wildcard(&self.caseless(self.wildcard(written)?))?;
                Some(Node::Like(texts.clone(), pattern))
            }
            Token::Word(word) if self.is_missing(word) => {
                self.named += 1;
                Some(self.missing()?)
            }
            Token::Word(word) if self.is_stopword(word) => None,
            Token::Word(word) | Token::Number(word) => self.words(word, texts)?,
            token @ Token::Parameter(_) => {
                Some(self.word(self.caseless(&self.text_of(&token)?), texts))
            }
            Token::Quoted(phrase) => Some(self.phrase(phrase, texts)?),
            Token::Starred(token, open) => {
                let text = self.caseless(&self.text_of(&token)?);
                Some(match text.is_empty() {
                    true => Node::NOTHING,
                    false => Node::Like(texts.clone(), Pattern::Affix(text, open)),
                })
            }
            _ => {
                self.lexer.at = before;
                return self.syntax_error();
            }
        })
    }

    fn caseless(&self, text: &[u8]) -> Vec<u8> {
        self.options.definition.caseless(text)
    }

    /// Parses what follows the first `%` of a fuzzy term. Each pair of them allows one edit.
    fn fuzzy(&mut self, texts: &Texts) -> CommandResult<Node> {
        let mut distance = 1;
        while distance < MAX_EDITS && self.lexer.takes(&Token::Mark(b'%')) {
            distance += 1;
        }
        let token = self.lexer.next();
        let pattern = Pattern::fuzzy(&self.caseless(&self.text_of(&token)?), distance)?;
        (0..distance).try_for_each(|_| self.expect(&Token::Mark(b'%')))?;
        Ok(Node::Like(texts.clone(), pattern))
    }

    /// Returns the text of a wildcard pattern, or the value of the parameter that it names.
    pub(super) fn wildcard(&self, written: &'a [u8]) -> CommandResult<&'a [u8]> {
        match written {
            [b'$', name @ ..] => Ok(self.parameter(name)?),
            _ => Ok(written),
        }
    }

    /// Whether `word` begins a call of `ismissing`. If so, this takes the opening bracket.
    fn is_missing(&mut self, word: &[u8]) -> bool {
        self.options.dialect > 1
            && word.eq_ignore_ascii_case(b"ismissing")
            && self.lexer.takes(&Token::Mark(b'('))
    }

    /// Returns the text of a token or the value of a parameter, with its escapes.
    pub(super) fn written(&self, token: &Token<'a>) -> CommandResult<&'a [u8]> {
        match token {
            Token::Word(text) | Token::Number(text) | Token::Quoted(text) => Ok(text),
            Token::Parameter(name) => Ok(self.parameter(name)?),
            _ => self.syntax_error(),
        }
    }

    /// Like [`Parser::written`], without the escapes.
    fn text_of(&self, token: &Token<'a>) -> CommandResult<Vec<u8>> {
        self.written(token).map(unescaped)
    }

    fn is_stopword(&self, written: &[u8]) -> bool {
        (self.options.definition).is_stopword(&self.caseless(&unescaped(written)))
    }

    /// Parses a word. In dialect 1, the words after it belong to the same operand, up to a stop
    /// word. A number belongs to it only in the first two places.
    fn words(&mut self, first: &'a [u8], texts: &Texts) -> ParseResult {
        let (mut node, mut text) = (None, first);
        loop {
            let is_first = node.is_none();
            let word = self.word(self.caseless(&unescaped(text)), texts);
            // `false` joins the words with AND.
            node = joined(node, Some(word), false);
            text = match self.lexer.peek() {
                _ if self.options.dialect > 1 => return Ok(node),
                Token::Word(next) if !self.is_stopword(next) => next,
                Token::Number(next) if is_first => next,
                _ => return Ok(node),
            };
            self.lexer.next();
            self.count_term()?;
        }
    }

    /// Makes the node for a [caseless](Self::caseless) word, and adds its forms to the query's.
    fn word(&mut self, word: Vec<u8>, texts: &Texts) -> Node {
        let (first, stem) = (self.words.len(), text::stem(&word));
        // An entry has no marked stem for a word that is short or is its own stem. So the stem is
        // also searched as a plain word.
        let bare = Some(stem[1..].to_vec()).filter(|bare| *bare != word);
        self.words.push(word.into());
        if !self.options.is_verbatim {
            (self.words).extend([stem].into_iter().chain(bare).map(Bytes::from));
        }
        let is_anywhere = Texts::ptr_eq(texts, &self.texts);
        Node::Word(
            texts.clone(),
            (first..self.words.len()).collect(),
            is_anywhere,
        )
    }

    fn phrase(&mut self, phrase: &[u8], texts: &Texts) -> CommandResult<Node> {
        let (mut words, dialect) = (Vec::new(), self.options.dialect);
        for word in phrase_words(phrase, dialect) {
            self.count_term()?;
            // From dialect 2 on a stop word stays, and so no document has the phrase.
            if dialect > 1 || !self.is_stopword(word) {
                words.push(self.caseless(&unescaped(word)));
            }
        }
        if phrase.is_empty() {
            let has_empty = |n: &usize| self.options.definition.fields[*n].has(Flag::IndexEmpty);
            if !texts.iter().any(has_empty) {
                return fail("Use `INDEXEMPTY` in field creation to query for empty strings");
            }
            words.push(Vec::new());
        } else if words.is_empty() {
            return Ok(Node::NOTHING);
        }
        let first = self.words.len();
        self.words.extend(words.iter().cloned().map(Bytes::from));
        Ok(Node::Phrase(texts.clone(), words, first))
    }

    /// Parses what follows `@name`. `outer` are the text fields that the enclosing expression
    /// allows.
    fn in_field(&mut self, name: &'a [u8], outer: &Texts) -> ParseResult {
        let mut names = vec![name];
        if let Some(comparison) = self.comparison(name)? {
            return Ok(Some(comparison));
        }
        while self.lexer.takes(&Token::Mark(b'|')) {
            match self.lexer.next() {
                Token::Word(name) | Token::Field(name) => names.push(name),
                _ => return self.syntax_error(),
            }
            self.count_term()?;
        }
        self.expect(&Token::Mark(b':'))?;
        self.lexer.skip_space();
        // Dialect 1 ignores tags and ranges of a field that the index lacks, as it does stop words.
        let is_known = (self.options.definition.field_number(&unescaped(name))).is_some();
        if !is_known && matches!(self.lexer.rest(), [b'{' | b'[', ..]) {
            self.ignored.push(name);
        }
        if self.options.dialect > 1 && matches!(self.lexer.rest(), [b'<' | b'>', ..]) {
            return unsupported("a comparison after a colon");
        } else if names.len() == 1 && self.lexer.takes(&Token::Mark(b'{')) {
            return self.tags(name).map(|node| is_known.then_some(node));
        } else if names.len() == 1 && self.lexer.takes(&Token::Mark(b'[')) {
            return self.range(name).map(|node| is_known.then_some(node));
        }
        let mut named = Vec::new();
        for name in names {
            named.extend(self.field(name, "TEXT")?);
        }
        let texts = outer.iter().copied().filter(|text| named.contains(text));
        self.expression(OpenOperator::Field, &texts.collect())
    }

    /// Applies the attributes `=> { $name: value; … }` to a node, if they follow.
    fn with_attributes(&mut self, node: Option<Node>) -> ParseResult {
        let mut attributes = self.attributes()?;
        let weight = attributes.remove("weight");
        for (name, value) in attributes {
            match (&name[..], &node) {
                ("yield_distance_as", Some(Node::Within(probe, _))) => {
                    self.probes[*probe].name = Some(value.into());
                }
                ("epsilon", Some(Node::Within(..))) => {}
                _ => return unsupported(format_args!("the attribute ${name}")),
            }
        }
        match weight.map(|weight| double::parse(&weight)) {
            None => Ok(node),
            Some(Some(weight @ 0.0..)) => {
                Ok(node.map(|inner| Node::Weighted(weight, inner.into())))
            }
            Some(_) => fail("$weight needs a number from 0 on"),
        }
    }

    /// Parses `=> { $name: value; … }` if it follows, and returns the values by their lower-case
    /// names.
    pub(super) fn attributes(&mut self) -> CommandResult<BTreeMap<String, Vec<u8>>> {
        let (mut ahead, mut attributes) = (self.lexer.clone(), BTreeMap::new());
        if !ahead.takes(&Token::Arrow) || !ahead.takes(&Token::Mark(b'{')) {
            return Ok(attributes);
        }
        self.lexer = ahead;
        while !self.lexer.takes(&Token::Mark(b'}')) {
            let Token::Parameter(name) = self.lexer.next() else {
                return self.syntax_error();
            };
            self.expect(&Token::Mark(b':'))?;
            let value = self.lexer.next();
            attributes.insert(
                shown(name).to_ascii_lowercase(),
                self.written(&value)?.to_vec(),
            );
            self.lexer.takes(&Token::Mark(b';'));
        }
        Ok(attributes)
    }
}
