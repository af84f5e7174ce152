//! The definition of an index, as `FT.CREATE` gives it: which keys it covers, and the schema of its
//! fields.
//!
//! The catalogue, logs and rows contain the encoded definition, and so does each request to a
//! group. The catalogue is a hidden hash that maps the names of indexes to their definitions.
//! Shards know an index only by its [`IndexId`].

use crate::arguments::Arguments;
use crate::vector::Space;
use crate::{CommandResult, MAX_DEFINITION, MAX_FIELDS, fail, shown, text, unsupported};
use bytes::Bytes;
use kv_json::Path;
use kv_redis::{Kind, database, level};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use world::codec::{decode, encode};
use xxhash_rust::xxh3::xxh3_64;

/// The first version of the definition's encoding, of the format of entries, and of text analysis.
/// This version compares words and tags after Unicode's case folding, so `ß` equals `ss`.
const FOLDING: u8 = 1;
/// The version that compares words and tags in lower case, as Redis does. Entries of one version
/// are useless in another, so an index is rebuilt to [upgrade](Definition::upgraded) it.
const LOWERING: u8 = 2;

/// The hash of an encoded definition. Indexes that differ only in their names share their rows.
pub type IndexId = u64;

/// The definition of an index. It does not include the name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    version: u8,
    /// The type of the documents: hashes or JSON.
    pub kind: Kind,
    /// The index covers the keys that begin with one of these prefixes.
    pub prefixes: Vec<Bytes>,
    /// The option `SCORE`, by which the score of each hit is multiplied.
    pub(crate) score: f64,
    /// The stop words, sorted and case-folded. `None` stands for the default list.
    pub(crate) stopwords: Option<Vec<Bytes>>,
    pub(crate) fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field {
    /// The hash field or the JSON path that is indexed.
    pub(crate) path: Bytes,
    /// The name by which queries refer to the field.
    pub(crate) name: Bytes,
    pub(crate) field_type: Type,
    /// A bit for each [`Flag`].
    flags: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Type {
    /// Tags, with the byte that separates them. Without a separator, each value is one tag.
    Tag(Option<u8>),
    Numeric,
    /// Full text, with the weight of the field in scores.
    Text(f64),
    Vector(Space),
    /// Points on the earth. Level 6.
    Geo,
}

/// An option of a field that has no argument.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    /// The field is sorted as it is written, without case folding.
    Unnormalized,
    NoStem,
    NoIndex,
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
}

/// The flags with their keywords, in the order in which `FT.INFO` lists them.
pub(crate) const FLAGS: [(Flag, &str); 8] = [
    (Flag::CaseSensitive, "CASESENSITIVE"),
    (Flag::Sortable, "SORTABLE"),
    (Flag::Unnormalized, "UNF"),
    (Flag::NoStem, "NOSTEM"),
    (Flag::NoIndex, "NOINDEX"),
    (Flag::SuffixTrie, "WITHSUFFIXTRIE"),
    (Flag::IndexEmpty, "INDEXEMPTY"),
    (Flag::IndexMissing, "INDEXMISSING"),
];

impl Definition {
    /// Parses the arguments of `FT.CREATE` after the name of the index. The result has the first
    /// version, which every level can store.
    ///
    /// # Errors
    /// Returns the reply that says what is wrong with them.
    pub fn parse(args: &[Bytes]) -> CommandResult<Definition> {
        let (mut args, mut new) = (Arguments(args), Definition::of_all_hashes());
        while !args.takes("SCHEMA") {
            let Some(option) = args.keyword() else {
                return fail("No schema found");
            };
            new.set(&option, &mut args)?;
        }
        let mut names = BTreeSet::new();
        while !args.0.is_empty() && new.fields.len() <= MAX_FIELDS {
            let field = Field::parse(&mut args, new.kind)?;
            if !names.insert(field.name.clone()) {
                let name = shown(&field.name);
                return fail(format_args!("Duplicate field in schema - {name}"));
            }
            new.fields.push(field);
        }
        if new.fields.is_empty() {
            return fail("Fields arguments are missing");
        } else if new.fields.len().max(new.prefixes.len()) > MAX_FIELDS {
            return fail(format_args!(
                "an index has at most {MAX_FIELDS} fields, and as many prefixes"
            ));
        } else if new.to_bytes().len() > MAX_DEFINITION {
            return fail(format_args!(
                "the definition of an index has at most {MAX_DEFINITION} bytes"
            ));
        }
        Ok(new)
    }

    fn of_all_hashes() -> Definition {
        Definition {
            version: FOLDING,
            kind: Kind::Hash,
            prefixes: vec![Bytes::new()],
            score: 1.0,
            stopwords: None,
            fields: Vec::new(),
        }
    }

    /// Parses one of the options before `SCHEMA`.
    fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> CommandResult<()> {
        match option {
            "ON" if args.takes("HASH") => self.kind = Kind::Hash,
            "ON" if args.takes("JSON") => self.kind = Kind::Json,
            "ON" => return fail("ON needs HASH or JSON"),
            "PREFIX" => match args.list(option)? {
                [] => {}
                given => self.prefixes = given.to_vec(),
            },
            "SCORE" => self.score = args.number(option)?,
            "STOPWORDS" => {
                let words = args.list(option)?.iter().map(|word| text::folded(word));
                let words = BTreeSet::from_iter(words).into_iter();
                self.stopwords = Some(words.map(Bytes::from).collect());
            }
            "LANGUAGE" => text::check_language(args.value(option)?)?,
            // These options tune the memory layout of Redis, and have no effect here.
            "MAXTEXTFIELDS" | "NOOFFSETS" | "NOHL" | "NOFIELDS" | "NOFREQS" => {}
            "FILTER" | "LANGUAGE_FIELD" | "SCORE_FIELD" | "PAYLOAD_FIELD" | "TEMPORARY"
            | "SKIPINITIALSCAN" | "INDEXALL" => {
                return unsupported(format_args!("{option} in FT.CREATE"));
            }
            _ => return fail(format_args!("Unknown argument `{option}`")),
        }
        Ok(())
    }

    /// Encodes the definition as it is stored and sent.
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a definition. Returns `None` if it is damaged, or was made by a newer build.
    pub fn from_bytes(bytes: &[u8]) -> Option<Definition> {
        let is_sound = |definition: &Definition| {
            matches!(definition.version, FOLDING | LOWERING)
                && matches!(definition.kind, Kind::Hash | Kind::Json)
                && definition.fields.len() <= MAX_FIELDS
        };
        decode(bytes).filter(is_sound)
    }

    /// The lowest feature level at which all members can read the definition.
    pub fn level(&self) -> u32 {
        let is_later = |field: &Field| match &field.field_type {
            Type::Geo => true,
            Type::Vector(space) => space.element.bytes() == 2,
            Type::Tag(_) | Type::Numeric | Type::Text(_) => false,
        };
        match self.version {
            LOWERING => level::LOWER_CASE_INDEXES,
            _ if self.fields.iter().any(is_later) => level::FURTHER_FIELDS,
            _ => level::SEARCH_INDEXES,
        }
    }

    /// The same index in the newest version. `None`: that would make no difference.
    pub fn upgraded(&self) -> Option<Definition> {
        let ignores_case = |field: &Field| match field.field_type {
            Type::Text(_) => true,
            Type::Tag(_) => !field.has(Flag::CaseSensitive),
            Type::Numeric | Type::Vector(_) | Type::Geo => false,
        };
        (self.version == FOLDING && self.fields.iter().any(ignores_case)).then(|| Definition {
            version: LOWERING,
            ..self.clone()
        })
    }

    /// Whether `SCORER BM25` has its own formula. Servers of 0.5.0 compute `BM25STD` for it, and
    /// all groups have to score alike.
    pub(crate) fn has_legacy_scorer(&self) -> bool {
        self.version != FOLDING
    }

    /// Computes the id of an encoded definition.
    pub fn id(encoded: &[u8]) -> IndexId {
        xxh3_64(encoded)
    }

    /// Whether the index covers a key, provided that the key has the right type. Only database 0 is
    /// indexed.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix)) && database::of(key) == 0
    }

    /// The hash fields or JSON paths that are indexed.
    pub fn paths(&self) -> impl Iterator<Item = &Bytes> {
        self.fields.iter().map(|field| &field.path)
    }

    /// Returns the number of the field with this name, which is its position in the schema.
    pub(crate) fn field_number(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// Returns a text in the form in which the index compares it without regard to case.
    pub(crate) fn caseless(&self, text: &[u8]) -> Vec<u8> {
        match self.version {
            FOLDING => text::folded(text),
            _ => text::lowered(text),
        }
    }

    /// Splits a text into its words, in the form in which the index compares them.
    pub(crate) fn words(&self, text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        text::words(text).map(|word| self.caseless(&word))
    }

    /// Returns a tag in the form in which a field compares it.
    pub(crate) fn tag(&self, field: &Field, text: &[u8]) -> Vec<u8> {
        match field.has(Flag::CaseSensitive) {
            true => text.to_vec(),
            false => self.caseless(text),
        }
    }

    pub(crate) fn is_stopword(&self, word: &[u8]) -> bool {
        match &self.stopwords {
            Some(stopwords) => stopwords.binary_search(&text::folded(word).into()).is_ok(),
            None => text::is_stopword(word),
        }
    }
}

impl Field {
    fn parse(args: &mut Arguments<'_>, kind: Kind) -> CommandResult<Field> {
        let path = args.value("SCHEMA")?.clone();
        let name = match args.takes("AS") {
            true => args.value("AS")?.clone(),
            false => path.clone(),
        };
        // Without a dot, `$name` would be a member whose name begins with `$`.
        let is_path = |path: Path<'_>| !(path.is_legacy() && path.text().starts_with('$'));
        if kind == Kind::Json && !Path::parse(&path).is_ok_and(is_path) {
            return fail(format_args!("Invalid JSONPath '{}'", shown(&path)));
        }
        let holds = match args.keyword().as_deref() {
            Some("TAG") => Type::Tag((kind == Kind::Hash).then_some(b',')),
            Some("NUMERIC") => Type::Numeric,
            Some("TEXT") => Type::Text(1.0),
            Some("VECTOR") => Type::Vector(Space::parse(args)?),
            Some("GEO") => Type::Geo,
            Some("GEOSHAPE") => return unsupported("the field type GEOSHAPE"),
            _ => {
                let name = shown(&name);
                return fail(format_args!("Invalid field type for field `{name}`"));
            }
        };
        let flags = 0;
        let mut field = Field {
            path,
            name,
            field_type: holds,
            flags,
        };
        while field.takes_option(args)? {}
        let is_as_written = kind == Kind::Json
            || field.has(Flag::CaseSensitive)
            || field.field_type == Type::Numeric;
        if field.has(Flag::Sortable) && is_as_written {
            field.flags |= 1 << Flag::Unnormalized as u8;
        }
        Ok(field)
    }

    /// Parses the next argument if it is an option for this type of field. Returns `false` if it is
    /// not, which ends the field.
    fn takes_option(&mut self, args: &mut Arguments<'_>) -> CommandResult<bool> {
        match &mut self.field_type {
            Type::Tag(separator) if args.takes("SEPARATOR") => match args.value("SEPARATOR")?[..] {
                [byte] => *separator = Some(byte),
                _ => return fail("Tag separator must be a single character"),
            },
            Type::Text(weight) if args.takes("WEIGHT") => *weight = args.number("WEIGHT")?,
            Type::Text(_) if args.takes("PHONETIC") => return unsupported("PHONETIC"),
            holds => {
                let fits = |flag| match flag {
                    Flag::CaseSensitive => matches!(holds, Type::Tag(_)),
                    Flag::NoStem => matches!(holds, Type::Text(_)),
                    Flag::SuffixTrie | Flag::IndexEmpty => {
                        matches!(holds, Type::Tag(_) | Type::Text(_))
                    }
                    Flag::IndexMissing => true,
                    _ => !matches!(holds, Type::Vector(_)),
                };
                let mut flags = FLAGS.into_iter();
                let Some((flag, _)) = flags.find(|(flag, word)| fits(*flag) && args.takes(word))
                else {
                    return Ok(false);
                };
                self.flags |= 1 << flag as u8;
            }
        }
        Ok(true)
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags >> flag as u8 & 1 == 1
    }

    /// Whether the field's values are case-folded for sorting.
    pub(crate) fn is_normalized(&self) -> bool {
        self.has(Flag::Sortable) && !self.has(Flag::Unnormalized)
    }
}
