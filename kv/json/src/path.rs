//! Paths, parsed. One that begins with `$` matches any number of values. Any other is of the older
//! dialect, whose commands want one; its syntax is the same.
//!
//! ```text
//!  path      $ segment…
//!  segment   .name  .*  [selector]  .[selector]  ..name  ..*  ..[selector]
//!  selector  *   'name',…   index,…   start:end:step   ?filter
//!  filter    term   term op term   (filter)   filter && filter   filter || filter
//!  term      @ segment…   $ segment…   a number, a string, true, false, null
//!  op        ==  !=  <  <=  >  >=  =~
//! ```

use crate::{Error, UNSUPPORTED, Value};
use std::borrow::Cow;

/// Most bytes of a path.
const MAX_PATH: usize = 64 << 10;
/// Most filters and brackets of filters within each other.
const MAX_NESTING: usize = 32;
/// What may stand between the parts of a path.
const WHITE_SPACE: &[char] = &[' ', '\t', '\n', '\r'];

/// The operators of Redis's newest syntax that are words.
const WORD_OPERATORS: [&str; 8] = [
    "in", "nin", "subsetof", "anyof", "noneof", "size", "sizeof", "empty",
];

/// A path.
#[derive(Debug)]
pub struct Path<'a> {
    text: &'a str,
    is_legacy: bool,
    pub(crate) segments: Vec<Segment<'a>>,
}

#[derive(Debug)]
pub(crate) struct Segment<'a> {
    /// It applies to a value and to all within it.
    pub(crate) descends: bool,
    pub(crate) selector: Selector<'a>,
}

#[derive(Debug)]
pub(crate) enum Selector<'a> {
    All,
    Names(Vec<Cow<'a, str>>),
    Indexes(Vec<i64>),
    Slice(Option<i64>, Option<i64>, usize),
    Filter(Filter<'a>),
}

#[derive(Debug)]
pub(crate) enum Filter<'a> {
    Any(Vec<Filter<'a>>),
    All(Vec<Filter<'a>>),
    Exists(Term<'a>),
    Compare(Box<[Term<'a>; 2]>, Operator),
}

#[derive(Debug)]
pub(crate) enum Term<'a> {
    Current(Vec<Segment<'a>>),
    Root(Vec<Segment<'a>>),
    Literal(Value<'a>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    Unequal,
    AtMost,
    AtLeast,
    Less,
    Greater,
    Matches,
}

/// The last step of a path that can match one value only.
#[derive(Debug, PartialEq, Eq)]
pub enum Last<'a> {
    /// A member.
    Name(Cow<'a, str>),
    /// An element.
    Index,
}

impl<'a> Path<'a> {
    /// Parses a path of either dialect.
    ///
    /// # Errors
    /// The error names the place at which it is none.
    pub fn parse(text: &'a [u8]) -> Result<Path<'a>, Error> {
        let path = Path::parse_with(text, true)?;
        let fails = |segment: &Segment<'_>| match &segment.selector {
            Selector::Filter(filter) => filter.needs_unicode_class(),
            _ => false,
        };
        if path.segments.iter().any(fails) {
            return Err(format!("a Unicode class in a regular expression {UNSUPPORTED}").into());
        }
        match path.is_root() && path.is_legacy && path.text != "." {
            true => Err("JSONPath syntax error: the path has only white space".into()),
            false => Ok(path),
        }
    }

    /// Parses a path as the log entries of feature level 5 mean it. There a tab or a line break is
    /// part of a name, so is a backslash that escapes nothing, and a path of blanks is the root.
    ///
    /// # Errors
    /// Returns the same errors as [`Path::parse`].
    pub fn parse_at_level_5(text: &'a [u8]) -> Result<Path<'a>, Error> {
        Path::parse_with(text, false)
    }

    fn parse_with(text: &'a [u8], is_strict: bool) -> Result<Path<'a>, Error> {
        if text.len() > MAX_PATH {
            return Err(format!("a path has at most {MAX_PATH} bytes").into());
        }
        let text = str::from_utf8(text).map_err(|_| "a path must be UTF-8")?;
        let is_legacy = !matches!(text.as_bytes(), [b'$'] | [b'$', b'.' | b'[', ..]);
        let rest = match text {
            "." => "",
            _ => &text[usize::from(!is_legacy)..],
        };
        let mut parser = Parser {
            rest,
            space: if is_strict { WHITE_SPACE } else { &[' '] },
            is_strict,
            depth: 0,
        };
        let segments = parser.segments(is_legacy);
        match segments.filter(|_| parser.rest.is_empty() && !text.is_empty()) {
            Some(segments) => Ok(Path {
                text,
                is_legacy,
                segments,
            }),
            None if parser.depth > MAX_NESTING => {
                Err(format!("a path has at most {MAX_NESTING} filters within each other").into())
            }
            None => {
                let at = text.len() - parser.rest.len();
                let rest = String::from_iter(parser.rest.chars().take(20));
                let error = format!("JSONPath syntax error at offset {at}, before '{rest}'");
                Err(match newer_form(parser.rest).filter(|_| is_strict) {
                    Some(form) => format!("{error}: {form} {UNSUPPORTED}").into(),
                    None => error.into(),
                })
            }
        }
    }

    /// As it was written.
    pub fn text(&self) -> &'a str {
        self.text
    }

    /// Whether it is of the older dialect.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether it names the whole document.
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// The path of the parent, and the step from there. `None`: it may match several values.
    pub fn split_last(mut self) -> Option<(Path<'a>, Last<'a>)> {
        let step = |segment: &Segment<'a>| match &segment.selector {
            _ if segment.descends => None,
            Selector::Names(names) if names.len() == 1 => Some(Last::Name(names[0].clone())),
            Selector::Indexes(indexes) if indexes.len() == 1 => Some(Last::Index),
            _ => None,
        };
        let last = step(&self.segments.pop()?)?;
        let is_single = self.segments.iter().all(|segment| step(segment).is_some());
        is_single.then_some((self, last))
    }
}

impl Filter<'_> {
    /// Whether nothing passes without a pattern that has a class like `\p{L}`. The engine lacks
    /// those, so such a pattern matches nothing.
    fn needs_unicode_class(&self) -> bool {
        match self {
            Filter::Any(parts) => parts.iter().all(Filter::needs_unicode_class),
            Filter::All(parts) => parts.iter().any(Filter::needs_unicode_class),
            Filter::Compare(terms, Operator::Matches)
                if let Term::Literal(Value::String(pattern)) = &terms[1] =>
            {
                (pattern.split(r"\\")).any(|part| part.contains(r"\p") || part.contains(r"\P"))
            }
            Filter::Compare(..) | Filter::Exists(_) => false,
        }
    }
}

/// Names the form of Redis's newest syntax that begins where the parser has stopped, if one does.
fn newer_form(rest: &str) -> Option<String> {
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let after = rest.trim_start_matches(is_in_word);
    let word = &rest[..rest.len() - after.len()];
    let form = match (word, after.trim_start().as_bytes()) {
        _ if WORD_OPERATORS.contains(&word) => return Some(format!("the operator `{word}`")),
        (_, [b'(', ..]) => "a function or a computed value",
        (
            "",
            [
                b'+' | b'-' | b'*' | b'/' | b'%',
                b' ' | b'@' | b'$' | b'(',
                ..,
            ],
        ) => "arithmetic",
        ("", [b'!', b' ' | b'@' | b'$' | b'(' | b'a'..=b'z', ..]) => "the operator `!`",
        ("", [b'~', ..]) => "the operator `~`",
        ("", [b'[' | b'{', ..]) => "an array or an object in a filter",
        _ => return None,
    };
    Some(form.to_owned())
}

/// The character that stands behind a backslash as `u00fc`, or as a pair of those, and its bytes.
fn unicode(rest: &str) -> Option<(usize, char)> {
    [5, 11].into_iter().find_map(|len| {
        let escape = rest.get(..len).filter(|it| it.starts_with('u'))?;
        let meant = serde_json::from_str(&format!("\"\\{escape}\"")).ok()?;
        Some((len, meant))
    })
}

/// After a failure, `rest` begins where that was.
struct Parser<'a> {
    rest: &'a str,
    /// What counts as white space.
    space: &'static [char],
    /// Whether a backslash that escapes nothing is an error, outside of patterns.
    is_strict: bool,
    depth: usize,
}

impl<'a> Parser<'a> {
    /// Passes spaces, and then this text if it is there.
    fn take(&mut self, text: &str) -> bool {
        self.rest = self.rest.trim_start_matches(self.space);
        let behind = self.rest.strip_prefix(text);
        behind.map(|behind| self.rest = behind).is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> Option<&'a str> {
        self.take("");
        let len = self.rest.find(|c| !belongs(c)).unwrap_or(self.rest.len());
        let taken;
        (taken, self.rest) = self.rest.split_at(len);
        (len > 0).then_some(taken)
    }

    /// `is_bare`: the first name needs no dot.
    fn segments(&mut self, is_bare: bool) -> Option<Vec<Segment<'a>>> {
        let mut all = Vec::new();
        loop {
            let descends = self.take("..");
            let has_dot = descends || self.take(".");
            let selector = if self.take("[") {
                self.selector().filter(|_| self.take("]"))?
            } else if !(has_dot || is_bare && all.is_empty() && !self.rest.is_empty()) {
                return Some(all);
            } else if self.take("*") {
                Selector::All
            } else {
                let space = self.space;
                let ends = |c| space.contains(&c) || ".[]()*,=!<>&|'\"~?".contains(c);
                let name = self.take_while(|c| !ends(c))?;
                Selector::Names(vec![name.into()])
            };
            all.push(Segment { descends, selector });
        }
    }

    /// Items with a separator between them.
    fn list<T>(&mut self, separator: &str, item: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut all = vec![item(self)?];
        while self.take(separator) {
            all.push(item(self)?);
        }
        Some(all)
    }

    fn selector(&mut self) -> Option<Selector<'a>> {
        if self.take("*") {
            return Some(Selector::All);
        } else if self.take("?") {
            return self.filter().map(Selector::Filter);
        } else if self.rest.starts_with(['"', '\'']) {
            return self
                .list(",", |parser| parser.string(false))
                .map(Selector::Names);
        }
        let start = self.integer();
        if !self.take(":") {
            let others = match self.take(",") {
                true => self.list(",", Self::integer)?,
                false => Vec::new(),
            };
            return Some(Selector::Indexes([vec![start?], others].concat()));
        }
        let end = self.integer();
        let step = self
            .take(":")
            .then(|| self.integer())
            .flatten()
            .unwrap_or(1);
        let step = usize::try_from(step).ok().filter(|step| *step > 0)?;
        Some(Selector::Slice(start, end, step))
    }

    /// One that is too large is the largest. Without one, nothing but spaces is passed.
    fn integer(&mut self) -> Option<i64> {
        self.take("");
        let before = self.rest;
        let sign = if self.take("-") { -1 } else { 1 };
        let Some(digits) = self.take_while(|c| c.is_ascii_digit()) else {
            self.rest = before;
            return None;
        };
        Some(sign * digits.parse().unwrap_or(i64::MAX))
    }

    /// A backslash escapes the quote, itself and [`unicode`]. In a pattern any other one stays.
    fn string(&mut self, is_pattern: bool) -> Option<Cow<'a, str>> {
        let quote = ['"', '\'']
            .into_iter()
            .find(|quote| self.take(quote.encode_utf8(&mut [0])))?;
        let (mut text, mut chars) = (String::new(), self.rest.chars());
        loop {
            match chars.next()? {
                end if end == quote => break,
                '\\' if chars.as_str().starts_with([quote, '\\']) => text.extend(chars.next()),
                '\\' => {
                    let kept = (is_pattern || !self.is_strict).then_some((0, '\\'));
                    let Some((len, meant)) = unicode(chars.as_str()).or(kept) else {
                        self.rest = &self.rest[self.rest.len() - chars.as_str().len() - 1..];
                        return None;
                    };
                    text.push(meant);
                    chars = chars.as_str()[len..].chars();
                }
                other => text.push(other),
            }
        }
        self.rest = chars.as_str();
        Some(text.into())
    }

    fn filter(&mut self) -> Option<Filter<'a>> {
        self.depth += 1;
        (self.depth <= MAX_NESTING).then_some(())?;
        let all = |parser: &mut Self| parser.list("&&", Self::condition).map(Filter::All);
        let any = self.list("||", all)?;
        self.depth -= 1;
        Some(Filter::Any(any))
    }

    fn condition(&mut self) -> Option<Filter<'a>> {
        use Operator::*;
        if self.take("(") {
            return self.filter().filter(|_| self.take(")"));
        }
        let left = self.term(false)?;
        let operators = ["==", "!=", "<=", ">=", "<", ">", "=~"].into_iter();
        let mut operators =
            operators.zip([Equal, Unequal, AtMost, AtLeast, Less, Greater, Matches]);
        Some(match operators.find(|(text, _)| self.take(text)) {
            Some((_, operator)) => {
                Filter::Compare([left, self.term(operator == Matches)?].into(), operator)
            }
            None => Filter::Exists(left),
        })
    }

    fn term(&mut self, is_pattern: bool) -> Option<Term<'a>> {
        if self.take("@") {
            return self.segments(false).map(Term::Current);
        } else if self.take("$") {
            return self.segments(false).map(Term::Root);
        } else if self.rest.starts_with(['"', '\'']) {
            return Some(Term::Literal(Value::String(self.string(is_pattern)?)));
        }
        let before = self.rest;
        let word = self.take_while(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))?;
        let value = Value::parse(word.as_bytes()).inspect_err(|_| self.rest = before);
        value.ok().map(Term::Literal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FREE;

    #[test]
    fn tabs_and_line_breaks_are_white_space_from_level_6_on() {
        let root = Value::parse(br#"[{"state":"keep"},{"state":"done"}]"#).unwrap();
        let text = b"$[?(@.state\n!=\"keep\")]";
        let count = |path: Result<Path<'_>, _>| path.unwrap().select(&root, FREE).unwrap().len();
        assert_eq!(count(Path::parse(text)), 1);
        assert_eq!(count(Path::parse_at_level_5(text)), 2);
        assert!(Path::parse(b" ").is_err() && Path::parse(b".").is_ok());
        assert!(Path::parse_at_level_5(b" ").unwrap().is_root());
    }

    #[test]
    fn an_unknown_escape_is_refused_from_level_6_on_except_in_a_pattern() {
        for text in [br"$['a\nb']".as_slice(), br"$[?(@.a=='\d')]"] {
            assert!(Path::parse(text).unwrap_err().0.contains(r"before '\"));
            assert!(Path::parse_at_level_5(text).is_ok());
        }
        assert!(Path::parse(br"$[?(@.a=~'\d')]").is_ok());
    }

    #[test]
    fn the_newest_syntax_is_refused_by_name_from_level_6_on() {
        for (text, form) in [
            ("$[?@.a in [1]]", "`in`"),
            ("$[?(length(@) > 2)]", "function"),
            ("$.a.length()", "function"),
            ("$.a + 1", "arithmetic"),
            ("$[?-@.a == 1]", "arithmetic"),
            ("$[?!@.a]", "`!`"),
            ("$.a~", "`~`"),
            ("$[?(@ == [1])]", "an array"),
        ] {
            let error = Path::parse(text.as_bytes()).unwrap_err();
            assert!(error.is_unsupported() && error.0.contains(form), "{text}");
            let released = Path::parse_at_level_5(text.as_bytes()).unwrap_err();
            assert!(!released.is_unsupported(), "{text}");
        }
        assert!(!Path::parse(b"$.a b").unwrap_err().is_unsupported());
    }

    #[test]
    fn a_path_that_needs_a_unicode_class_is_refused_from_level_6_on() {
        let text = br"$[?(@.a && @.b=~'^\\p{Lu}')]";
        assert!(Path::parse(text).unwrap_err().is_unsupported());
        assert!(Path::parse_at_level_5(text).is_ok());
        assert!(Path::parse(br"$[?(@.b=~'\\\\p')]").is_ok());
    }
}
