//! `SCRIPT` and `FUNCTION`. What is loaded stands in two hashes of a hidden database, so moves and
//! backups carry it. One has [scripts] by their digests, the other [functions](kv_script::stored).

mod scripts;

pub(super) use scripts::{EVICTED, FLUSHED, max_shared_bytes, share};

use crate::redis::errors::too_many_arguments;
use bytes::Bytes;
use kv_redis::parse::{self, Clock};
use kv_redis::table::Library;
use kv_redis::{Keyspace, Op, Reply, collection, database, dump};
use kv_script::stored::{Function, MAX_BYTES, function_field, library_field};
use kv_script::{Code, Limits, Registered};
use kv_wire::txn::workspace::Workspace;
use world::codec::{decode, encode};
use world::glob;

pub(super) const SCRIPTS: &str = database::LIBRARIES[0];
pub(super) const FUNCTIONS: &str = database::LIBRARIES[1];

fn key(hash: &'static str) -> Bytes {
    database::key(database::CODE, &hash.into())
}

fn hash_of(asked: Library) -> &'static str {
    match asked {
        Library::ScriptExists | Library::ScriptFlush | Library::ScriptLoad => SCRIPTS,
        _ => FUNCTIONS,
    }
}

/// The key that a subcommand uses.
pub(super) fn key_of(asked: Library) -> Bytes {
    key(hash_of(asked))
}

pub(super) fn op(name: &'static str, hash: &'static str, args: &[Bytes]) -> Result<Op, Reply> {
    let request = [&[name.into(), key(hash)], args].concat();
    parse::op(name, &request, Clock { unix_ms: 0 }).expect("a command on keys")
}

fn fail<T>(text: impl std::fmt::Display) -> Result<T, Reply> {
    Err(Reply::error(text))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(
        fields
            .into_iter()
            .map(|(name, value)| (Reply::bulk(name), value))
            .collect(),
    )
}

/// Executes a subcommand of `SCRIPT` or `FUNCTION`. If it fails, it changes nothing.
pub(super) fn answer(
    keys: &mut Workspace,
    limits: &Limits,
    asked: Library,
    args: &[Bytes],
) -> Reply {
    let (before, hash) = (keys.clone(), hash_of(asked));
    (Catalogue { keys, limits, hash })
        .answer(asked, args)
        .unwrap_or_else(|error| {
            keys.roll_back(before);
            error
        })
}

/// The subcommand that brings a library.
#[derive(Clone, Copy)]
enum Origin {
    Load,
    /// The library was loaded before, perhaps by a release that checks less.
    Restore,
}

/// One of the two hashes.
struct Catalogue<'a, 'source> {
    keys: &'a mut Workspace<'source>,
    limits: &'a Limits,
    hash: &'static str,
}

impl Catalogue<'_, '_> {
    fn answer(&mut self, asked: Library, args: &[Bytes]) -> Result<Reply, Reply> {
        let is = |word: &Bytes, option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        match (asked, args) {
            (Library::ScriptLoad, [source]) => {
                let code = Code::script(source)?;
                kv_script::check(&code, self.limits)?;
                self.load_script(&code)?;
                Ok(Reply::bulk(code.digest))
            }
            (Library::ScriptFlush | Library::FunctionFlush, [] | [_])
                if args
                    .iter()
                    .all(|mode| is(mode, "sync") || is(mode, "async")) =>
            {
                let last = self.call("hget", &[FLUSHED.into()])?;
                self.call("del", &[])?;
                if asked == Library::ScriptFlush {
                    self.count_flush(last)?;
                }
                Ok(Reply::ok())
            }
            (Library::ScriptFlush, _) => fail("SCRIPT FLUSH only support SYNC|ASYNC option"),
            (Library::FunctionFlush, [_]) => fail("FUNCTION FLUSH only supports SYNC|ASYNC option"),
            (Library::FunctionFlush, _) => Err(too_many_arguments("FUNCTION", b"flush")),
            (Library::FunctionLoad, [options @ .., source]) => {
                match options.iter().find(|option| !is(option, "replace")) {
                    Some(other) => fail(format!("Unknown option given: {}", other.escape_ascii())),
                    None => self
                        .load(source, !options.is_empty(), Origin::Load)
                        .map(Reply::bulk),
                }
            }
            (Library::FunctionDelete, [name]) => {
                match self.delete(&String::from_utf8_lossy(name))? {
                    true => Ok(Reply::ok()),
                    false => fail("Library not found"),
                }
            }
            (Library::FunctionDump, _) => Ok(Reply::Bulk(dump::write_libraries(
                self.fields(b'l')?.into_iter().map(|pair| pair.1),
            ))),
            (Library::FunctionRestore, [payload]) => self.restore(payload, b"append"),
            (Library::FunctionRestore, [payload, policy]) => {
                self.restore(payload, &policy.to_ascii_lowercase())
            }
            (Library::FunctionRestore, _) => Err(too_many_arguments("FUNCTION", b"restore")),
            (Library::FunctionList, _) => self.list(args),
            (Library::FunctionStats, _) => {
                let [libraries, functions] =
                    [self.fields(b'l')?, self.fields(b'f')?].map(|all| Reply::count(all.len()));
                let counts = map([
                    ("libraries_count", libraries),
                    ("functions_count", functions),
                ]);
                Ok(map([
                    ("running_script", Reply::Null),
                    ("engines", map([("LUA", counts)])),
                ]))
            }
            _ => fail("syntax error"),
        }
    }

    fn call(&mut self, name: &'static str, args: &[Bytes]) -> Result<Reply, Reply> {
        match op(name, self.hash, args)?
            .execute(self.keys)
            .map_err(Reply::error)?
        {
            error @ Reply::Error(_) => Err(error),
            reply => Ok(reply),
        }
    }

    fn bytes(&mut self) -> Result<usize, Reply> {
        let head = self.keys.get(&key(self.hash)).map_err(Reply::error)?;
        Ok(collection::paged(&head.unwrap_or_default()) as usize)
    }

    fn check_size(&mut self) -> Result<(), Reply> {
        match self.bytes()? {
            ..=MAX_BYTES => Ok(()),
            bytes => fail(format!(
                "all loaded {} may have {MAX_BYTES} bytes, not {bytes}",
                self.hash
            )),
        }
    }

    /// Returns whether the field is new.
    fn add(&mut self, field: Bytes, value: Bytes) -> Result<bool, Reply> {
        self.keys.adds = true;
        let is_new = self.call("hsetnx", &[field, value])? == Reply::Integer(1);
        self.check_size().map(|()| is_new)
    }

    /// The fields that begin with a letter, with their values.
    fn fields(&mut self, letter: u8) -> Result<Vec<(Bytes, Bytes)>, Reply> {
        let Reply::Map(pairs) = self.call("hgetall", &[])? else {
            unreachable!("HGETALL returns pairs");
        };
        let matching = |pair| match pair {
            (Reply::Bulk(field), Reply::Bulk(value)) if field.starts_with(&[letter]) => {
                Some((field, value))
            }
            _ => None,
        };
        Ok(pairs.into_iter().filter_map(matching).collect())
    }

    /// Returns the name of the library.
    fn load(&mut self, source: &[u8], replaces: bool, origin: Origin) -> Result<String, Reply> {
        let code = Code::library(source)?;
        let name = code.name.clone().unwrap_or_default();
        if replaces {
            self.delete(&name)?;
        }
        if !self.add(library_field(&name), code.source.clone())? {
            return fail(match origin {
                Origin::Load => format!("Library '{name}' already exists"),
                Origin::Restore => format!("Library {name} already exists"),
            });
        }
        let functions = match origin {
            Origin::Load => kv_script::new_functions(&code, self.limits)?,
            Origin::Restore => kv_script::functions(&code, self.limits)?,
        };
        for registered in functions {
            let function = Function::of(&code, &registered);
            if !self.add(function_field(&registered.name), encode(&function))? {
                return fail(format!("Function {} already exists", registered.name));
            }
        }
        Ok(name)
    }

    /// Returns whether the library existed.
    fn delete(&mut self, name: &str) -> Result<bool, Reply> {
        let is_in_library = |value: &Bytes| {
            decode(value).is_some_and(|function: Function| function.library == name)
        };
        let functions = self
            .fields(b'f')?
            .into_iter()
            .filter(|pair| is_in_library(&pair.1));
        let fields: Vec<Bytes> = functions
            .map(|pair| pair.0)
            .chain([library_field(name)])
            .collect();
        Ok(self.call("hdel", &fields)? != Reply::Integer(0))
    }

    fn restore(&mut self, payload: &[u8], policy: &[u8]) -> Result<Reply, Reply> {
        match policy {
            b"flush" => _ = self.call("del", &[])?,
            b"append" | b"replace" => {}
            _ => {
                return fail(
                    "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
                );
            }
        }
        for source in dump::read_libraries(payload, MAX_BYTES)
            .or(fail("DUMP payload version or checksum are wrong"))?
        {
            self.load(&source, policy == b"replace", Origin::Restore)?;
        }
        Ok(Reply::ok())
    }

    fn list(&mut self, mut args: &[Bytes]) -> Result<Reply, Reply> {
        let (mut with_code, mut pattern, mut all) = (false, None, Vec::new());
        while let Some(option) = args.split_off_first() {
            match &option.to_ascii_lowercase()[..] {
                b"withcode" if !with_code => with_code = true,
                b"libraryname" if args.is_empty() => {
                    return fail("library name argument was not given");
                }
                b"libraryname" if pattern.is_none() => pattern = args.split_off_first(),
                _ => return fail(format!("Unknown argument {}", option.escape_ascii())),
            }
        }
        for (field, source) in self.fields(b'l')? {
            if pattern.is_none_or(|pattern| glob::matches(pattern, &field[1..], true)) {
                let functions = kv_script::functions(&Code::library(&source)?, self.limits)?;
                let fields = [
                    ("library_name", Reply::Bulk(field.slice(1..))),
                    ("engine", Reply::bulk("LUA")),
                    (
                        "functions",
                        Reply::Array(functions.into_iter().map(described).collect()),
                    ),
                ];
                all.push(map(fields.into_iter().chain(
                    with_code.then_some(("library_code", Reply::Bulk(source))),
                )));
            }
        }
        Ok(Reply::Array(all))
    }
}

fn described(
    Registered {
        name,
        description,
        flags,
    }: Registered,
) -> Reply {
    let flags = Reply::Set(
        flags
            .into_iter()
            .map(|flag| Reply::Simple(flag.into()))
            .collect(),
    );
    map([
        ("name", Reply::bulk(name)),
        ("description", Reply::value(description)),
        ("flags", flags),
    ])
}
