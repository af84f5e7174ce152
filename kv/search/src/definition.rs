//! What `FT.CREATE` says. The catalogue, logs and rows contain its encoding.

use crate::arguments::Arguments;
use crate::vector::Space;
use crate::{CommandResult, MAX_DEFINITION, MAX_FIELDS, fail, shown, text, unsupported};
use bytes::Bytes;
use kv_json::Path;
use kv_redis::{Kind, database};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use world::codec::{decode, encode};
use xxhash_rust::xxh3::xxh3_64;

/// That of the encoding, of entries, and of how text is split. A build that changes any of them
/// gives new indexes the next one, and keeps the old way for the others.
const VERSION: u8 = 1;

/// The hash of an encoded definition. Indexes that differ only in their names share their rows.
pub type IndexId = u64;

/// An index, without its name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    version: u8,
    /// Of its documents: hashes or JSON.
    pub kind: Kind,
    /// Their keys begin with one of these.
    pub prefixes: Vec<Bytes>,
    pub(crate) score: f64,
    /// In their order. `None`: the usual ones.
    pub(crate) stopwords: Option<Vec<Bytes>>,
    pub(crate) fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field {
    /// A field of a hash, or a path.
    pub(crate) path: Bytes,
    /// What queries call it.
    pub(crate) name: Bytes,
    pub(crate) holds: Type,
    /// A bit for each [`Flag`].
    flags: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Type {
    /// With the byte between two tags.
    Tag(Option<u8>),
    Numeric,
    /// With its weight.
    Text(f64),
    Vector(Space),
}

/// An option of a field that has no argument.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    /// It is sorted as it is written, and not in lower case.
    Unnormalized,
    NoStem,
    NoIndex,
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
}

/// In the order of `FT.INFO`.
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
    /// Reads the arguments of `FT.CREATE` behind the name.
    ///
    /// # Errors
    /// The reply that says what is wrong with them.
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
            version: VERSION,
            kind: Kind::Hash,
            prefixes: vec![Bytes::new()],
            score: 1.0,
            stopwords: None,
            fields: Vec::new(),
        }
    }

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
            // They save memory in Redis.
            "MAXTEXTFIELDS" | "NOOFFSETS" | "NOHL" | "NOFIELDS" | "NOFREQS" => {}
            "FILTER" | "LANGUAGE_FIELD" | "SCORE_FIELD" | "PAYLOAD_FIELD" | "TEMPORARY"
            | "SKIPINITIALSCAN" | "INDEXALL" => {
                return unsupported(format_args!("{option} in FT.CREATE"));
            }
            _ => return fail(format_args!("Unknown argument `{option}`")),
        }
        Ok(())
    }

    /// Its encoding.
    pub fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// `None`: it is damaged, or of a newer build.
    pub fn from_bytes(bytes: &[u8]) -> Option<Definition> {
        let is_sound = |own: &Definition| {
            own.version == VERSION
                && matches!(own.kind, Kind::Hash | Kind::Json)
                && own.fields.len() <= MAX_FIELDS
        };
        decode(bytes).filter(is_sound)
    }

    /// The id of an encoded one.
    pub fn id(encoded: &[u8]) -> IndexId {
        xxh3_64(encoded)
    }

    /// Whether a key of its kind is one of its documents.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix)) && database::of(key) == 0
    }

    /// The fields of a hash that it indexes.
    pub fn paths(&self) -> impl Iterator<Item = &Bytes> {
        self.fields.iter().map(|field| &field.path)
    }

    /// The number of a field.
    pub(crate) fn named(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    pub(crate) fn is_stopword(&self, word: &[u8]) -> bool {
        match &self.stopwords {
            Some(own) => own.binary_search_by(|own| own[..].cmp(word)).is_ok(),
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
        if kind == Kind::Json && Path::parse(&path).is_err() {
            return fail(format_args!("Invalid JSONPath '{}'", shown(&path)));
        }
        let holds = match args.keyword().as_deref() {
            Some("TAG") => Type::Tag((kind == Kind::Hash).then_some(b',')),
            Some("NUMERIC") => Type::Numeric,
            Some("TEXT") => Type::Text(1.0),
            Some("VECTOR") => Type::Vector(Space::parse(args)?),
            Some(other @ ("GEO" | "GEOSHAPE")) => {
                return unsupported(format_args!("the field type {other}"));
            }
            _ => {
                let name = shown(&name);
                return fail(format_args!("Invalid field type for field `{name}`"));
            }
        };
        let flags = 0;
        let mut field = Field {
            path,
            name,
            holds,
            flags,
        };
        while field.takes_option(args)? {}
        let is_as_written =
            kind == Kind::Json || field.has(Flag::CaseSensitive) || field.holds == Type::Numeric;
        if field.has(Flag::Sortable) && is_as_written {
            field.flags |= 1 << Flag::Unnormalized as u8;
        }
        Ok(field)
    }

    fn takes_option(&mut self, args: &mut Arguments<'_>) -> CommandResult<bool> {
        match &mut self.holds {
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
                let mut all = FLAGS.into_iter();
                let Some((flag, _)) = all.find(|(flag, word)| fits(*flag) && args.takes(word))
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

    /// Whether it is sorted in lower case.
    pub(crate) fn is_normalized(&self) -> bool {
        self.has(Flag::Sortable) && !self.has(Flag::Unnormalized)
    }

    /// A tag as this field compares it.
    pub(crate) fn tag(&self, text: &[u8]) -> Vec<u8> {
        match self.has(Flag::CaseSensitive) {
            true => text.to_vec(),
            false => text::folded(text),
        }
    }
}
