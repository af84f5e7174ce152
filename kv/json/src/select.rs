//! What a path matches in a document.

use crate::path::{Filter, Operator, Segment, Selector, Term};
use crate::{Error, Meter, Path, Value};
use regex_lite::{Regex, RegexBuilder};
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Most values that a step of a path may match.
const MAX_MATCHES: usize = 1 << 20;
/// Most work of one path: under a second.
const MAX_WORK: u64 = 1 << 31;
/// The work of looking at a value.
const STEP: u64 = 128;
/// Work is told to the meter in such portions.
const PORTION: u64 = 1 << 16;
/// Most bytes of a regular expression.
const MAX_PATTERN: usize = 1 << 10;
/// Most bytes of the program of a regular expression.
const MAX_PROGRAM: usize = 64 << 10;

/// Where a value is: its position in each array or object from the root on.
pub type Place = SmallVec<u32, 6>;

/// A value that a path matches, and its place.
pub type Match<'v, 'a> = (Place, &'v Value<'a>);

impl Path<'_> {
    /// What it matches, in order. A value may be there more than once.
    ///
    /// # Errors
    /// It matches too much, or takes too much work.
    pub fn select<'v, 'a>(
        &self,
        root: &'v Value<'a>,
        meter: Meter<'_>,
    ) -> Result<Vec<Match<'v, 'a>>, Error> {
        let mut search = Search {
            root,
            meter,
            work: (0, 0),
            patterns: BTreeMap::new(),
        };
        let found = search.follow(root, &self.segments)?;
        meter(search.work.0 - search.work.1).map(|()| found)
    }
}

struct Search<'v, 'a, 'm> {
    root: &'v Value<'a>,
    meter: Meter<'m>,
    /// All of it, and what the meter has heard of.
    work: (u64, u64),
    /// `None`: it is no regular expression, and matches nothing.
    patterns: BTreeMap<String, Option<Regex>>,
}

/// The position of an index in an array. One beyond an end is at that end.
fn position(index: i64, len: usize) -> usize {
    match usize::try_from(index) {
        Ok(index) => index.min(len),
        Err(_) => len.saturating_sub(index.unsigned_abs() as usize),
    }
}

impl<'v, 'a> Search<'v, 'a, '_> {
    fn spend(&mut self, work: u64) -> Result<(), Error> {
        let (all, told) = &mut self.work;
        *all = all.saturating_add(work);
        if *all > MAX_WORK {
            return Err("the path takes too much work in this document".into());
        } else if *all - *told >= PORTION {
            (self.meter)(*all - std::mem::replace(told, *all))?;
        }
        Ok(())
    }

    fn follow(
        &mut self,
        start: &'v Value<'a>,
        segments: &[Segment<'_>],
    ) -> Result<Vec<Match<'v, 'a>>, Error> {
        let mut found = vec![(Place::new(), start)];
        for segment in segments {
            for (mut place, value) in std::mem::take(&mut found) {
                self.apply(segment, &mut place, value, &mut found)?;
            }
        }
        Ok(found)
    }

    fn apply(
        &mut self,
        segment: &Segment<'_>,
        place: &mut Place,
        value: &'v Value<'a>,
        found: &mut Vec<Match<'v, 'a>>,
    ) -> Result<(), Error> {
        let len = value.children();
        self.spend(STEP)?;
        let mut add = |search: &mut Self, at: usize| {
            if found.len() == MAX_MATCHES {
                return Err(Error::from(format!(
                    "a path may match at most {MAX_MATCHES} values"
                )));
            }
            let within = || place.iter().copied().chain([at as u32]).collect();
            found.extend(value.child(at).map(|child| (within(), child)));
            search.spend(STEP + 16 * place.len() as u64)
        };
        match (&segment.selector, value) {
            (Selector::All, _) => (0..len).try_for_each(|at| add(self, at))?,
            (Selector::Names(names), Value::Object(members)) => {
                for name in names {
                    let at = members.iter().position(|(own, _)| own == name);
                    self.spend((16 + name.len() as u64) * at.unwrap_or(len) as u64)?;
                    at.into_iter().try_for_each(|at| add(self, at))?;
                }
            }
            (Selector::Indexes(indexes), Value::Array(_)) => {
                (indexes.iter()).try_for_each(|index| add(self, position(*index, len)))?;
            }
            (Selector::Slice(start, end, step), Value::Array(_)) => {
                let range =
                    position(start.unwrap_or(0), len)..end.map_or(len, |end| position(end, len));
                range.step_by(*step).try_for_each(|at| add(self, at))?;
            }
            (Selector::Filter(filter), _) => {
                for (at, child) in (0..len).filter_map(|at| Some((at, value.child(at)?))) {
                    if self.passes(filter, child)? {
                        add(self, at)?;
                    }
                }
            }
            _ => {}
        }
        let children =
            (0..len).map_while(|at| Some((at, value.child(at).filter(|_| segment.descends)?)));
        for (at, child) in children {
            place.push(at as u32);
            self.apply(segment, place, child, found)?;
            place.pop();
        }
        Ok(())
    }

    fn passes(&mut self, filter: &Filter<'_>, value: &'v Value<'a>) -> Result<bool, Error> {
        self.spend(STEP)?;
        match filter {
            Filter::Any(parts) | Filter::All(parts) => {
                let decisive = matches!(filter, Filter::Any(_));
                for part in parts {
                    if self.passes(part, value)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Exists(term) => Ok(!self.values(term, value)?.is_empty()),
            // It holds if it does for any pair; `!=` if `==` does for none.
            Filter::Compare(terms, operator) => {
                let (left, right) = (
                    self.values(&terms[0], value)?,
                    self.values(&terms[1], value)?,
                );
                for (left, right) in left
                    .iter()
                    .flat_map(|left| right.iter().map(move |right| (left, right)))
                {
                    if self.compare(left, *operator, right)? {
                        return Ok(*operator != Operator::Unequal);
                    }
                }
                Ok(*operator == Operator::Unequal)
            }
        }
    }

    fn values<'t>(
        &mut self,
        term: &'t Term<'_>,
        current: &'v Value<'a>,
    ) -> Result<Vec<&'t Value<'t>>, Error>
    where
        'v: 't,
    {
        let found = match term {
            Term::Current(segments) => self.follow(current, segments)?,
            Term::Root(segments) => self.follow(self.root, segments)?,
            Term::Literal(value) => return Ok(vec![value]),
        };
        Ok(found.into_iter().map(|(_, value)| value).collect())
    }

    fn compare(
        &mut self,
        left: &Value<'_>,
        operator: Operator,
        right: &Value<'_>,
    ) -> Result<bool, Error> {
        self.spend(STEP + 8 * right.weight() as u64)?;
        let order = match (left, right) {
            (Value::String(text), Value::String(pattern)) if operator == Operator::Matches => {
                return self.matches(text, pattern);
            }
            (Value::Number(left), Value::Number(right)) => left.compare(*right),
            (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
            (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
            (Value::Null, Value::Null) => Some(Ordering::Equal),
            _ => None,
        };
        Ok(match operator {
            Operator::Equal | Operator::Unequal => left.equals(right, true),
            Operator::AtMost => order.is_some_and(Ordering::is_le),
            Operator::AtLeast => order.is_some_and(Ordering::is_ge),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::Matches => false,
        })
    }

    fn matches(&mut self, text: &str, pattern: &str) -> Result<bool, Error> {
        if pattern.len() > MAX_PATTERN {
            return Err(format!("a regular expression has at most {MAX_PATTERN} bytes").into());
        }
        // Each byte may visit every state, and a count in braces repeats states.
        let states = if pattern.contains('{') {
            MAX_PROGRAM / 64
        } else {
            pattern.len()
        };
        self.spend(16 * (1 + states as u64) * (1 + text.len() as u64))?;
        if !self.patterns.contains_key(pattern) {
            self.spend(16 * MAX_PROGRAM as u64)?;
            let built = RegexBuilder::new(pattern).size_limit(MAX_PROGRAM).build();
            self.patterns.insert(pattern.to_owned(), built.ok());
        }
        Ok(self.patterns[pattern]
            .as_ref()
            .is_some_and(|regex| regex.is_match(text)))
    }
}

#[cfg(test)]
mod tests {
    use crate::*;

    const SHOP: &str = r#"{"a":1,"ship-to":{"a":[10,20,30,40],"Zoë":"z","it's":0},"limit":9,
        "items":[{"n":"ink","p":0.5,"t":["x"]},{"n":"Desk","p":120,"t":["y"]},{"n":"pen","p":9.0,"a":null}]}"#;

    fn found(path: &str) -> String {
        let root = Value::parse(SHOP.as_bytes()).unwrap();
        let matches = Path::parse(path.as_bytes()).and_then(|path| path.select(&root, FREE));
        let text = matches.and_then(|all| {
            let values = Vec::from_iter(all.into_iter().map(|(_, value)| value));
            Style::default().print_all(&values, 999)
        });
        text.map_or_else(
            |error| error.0,
            |text| String::from_utf8(text).unwrap().replace('"', ""),
        )
    }

    #[test]
    fn both_dialects_match_what_redis_matches() {
        for (paths, expected) in [
            ("$.a; .a; a; $['a']; [\"a\"]; $.['a']; $[ 'a' ]", "[1]"),
            (
                "$.ship-to.a[1]; ship-to.a.[1]; $.ship-to.a[-3]; $.ship-to.a[1:2]",
                "[20]",
            ),
            (
                "$.ship-to.a[::2]; $.ship-to.a[0,2,4]; $.ship-to.a[-9,2]",
                "[10,30]",
            ),
            (
                "$.ship-to.a[-2:]; $.ship-to.a[2:99999999999999999999]",
                "[30,40]",
            ),
            ("$..a; ..a; $..['a']", "[1,[10,20,30,40],null]"),
            (
                r#"$.ship-to['Zoë',"it's"]; $.ship-to["Zoë",'it\'s']"#,
                "[z,0]",
            ),
            ("$.ship-to.Zoë; $.ship-to['Zo\\u00eb']", "[z]"),
            ("$.items[*].t.*; $..t[0]", "[x,y]"),
            ("$.none; $.a.b; $.a[0]; $.items.n; $.a[?@==1]; $a", "[]"),
            (
                "$.items[?(@.p<1)].n; $.items[?@.t[*]=='x'].n; $.items[?(@.t && @.p!=120)].n",
                "[ink]",
            ),
            (
                "$.items[?(@.p==$.limit)].n; $.items[?(@.a==null)].n; $..[?(@.n>'o')].n",
                "[pen]",
            ),
            (
                "$.items[?(@.n=~'(?i)^d\\w+')].n; $.items[?(@.p>=1e2)].n",
                "[Desk]",
            ),
            (
                "$.items[?(@.p>99 || @.p<9 && @.n=='none' || (@.p == 9))].n",
                "[Desk,pen]",
            ),
            ("$.items[?(@.n=~'(')]", "[]"),
            ("$.", "JSONPath syntax error at offset 2, before ''"),
            ("$[1 2]", "JSONPath syntax error at offset 4, before '2]'"),
            ("$[::0]", "JSONPath syntax error at offset 5, before ']'"),
            (
                "$[?(@.a==x)]",
                "JSONPath syntax error at offset 9, before 'x)]'",
            ),
        ] {
            for path in paths.split("; ") {
                assert_eq!(found(path), expected, "{path}");
            }
        }
    }

    #[test]
    fn a_path_that_multiplies_its_matches_or_its_work_is_refused() {
        let text = "[".repeat(100) + &"]".repeat(100);
        let root = Value::parse(text.as_bytes()).unwrap();
        let error = |path: String| {
            let path = Path::parse(path.as_bytes())?;
            path.select(&root, FREE).map(drop)
        };
        let is =
            |result: Result<(), Error>, words| result.is_err_and(|error| error.0.contains(words));
        assert!(is(
            error(format!("${}", "[0,0]".repeat(21))),
            "at most 1048576"
        ));
        assert!(is(
            error(format!("${}{}", "..[?$".repeat(9), "]".repeat(9))),
            "too much work"
        ));
        assert!(is(
            error(format!("$[?{}", "(".repeat(9999))),
            "within each other"
        ));
        let forbidden = Path::parse(b"$..*")
            .unwrap()
            .select(&root, &|_| Err("no".into()));
        assert!(is(forbidden.map(drop), "no"));
    }
}
