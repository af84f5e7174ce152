//! Commands on JSON documents. [`kv_json`] has their values and their paths.

mod arrays;
mod document;
mod reads;
mod scalars;
#[cfg(test)]
mod tests;
mod writes;

use super::base::executor::{Function, Revision};
use super::base::operation::Level;
use super::base::row::{Command, Subcommand, command};
use crate::Reply;
use crate::level::{JSON, SPACED_PATHS};

const READS: &[&str] = &["RO access"];
const SETS: &[&str] = &["RW update"];
const CHANGES: &[&str] = &["RW access update"];

/// The revision of a command in whose paths all white space separates.
const fn spaced(run: Function) -> Revision {
    Revision {
        level: Level(SPACED_PATHS),
        ..Revision::corrected(run)
    }
}

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("json.set", -4, "write denyoom", (1, 1, 1), "write json slow", "8.0.0", "json", "Set the JSON value at a path")
        .like("J $|. o; J q v nx|xx?")
        .using(SETS).revised(Level(JSON), writes::set, &[spaced(writes::set)]),
    command("json.mset", -4, "write denyoom", (1, -1, 3), "write json slow", "8.0.0", "json", "Set JSON values in several keys at once")
        .like("J,$,o|J,q,v J,$,o|J,q,v?")
        .using(SETS).revised(Level(JSON), writes::set_several, &[spaced(writes::set_several)]),
    command("json.merge", -4, "write denyoom", (1, 1, 1), "write json slow", "8.0.0", "json", "Merge a patch into the JSON values at a path")
        .like("J q v")
        .using(SETS).revised(Level(JSON), writes::merge, &[spaced(writes::merge)]),
    command("json.del", -2, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Delete the JSON values at a path")
        .like("J q")
        .using(&["RW delete"]).revised(Level(JSON), writes::delete, &[spaced(writes::delete)]),
    command("json.forget", -2, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "The same as JSON.DEL")
        .like("J q?")
        .using(&["RW delete"]).revised(Level(JSON), writes::delete, &[spaced(writes::delete)]),
    command("json.clear", -2, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Empty arrays and objects, and set numbers to 0")
        .like("J q")
        .using(&["RW delete"]).revised(Level(JSON), writes::clear, &[spaced(writes::clear)]),
    command("json.get", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the JSON values at paths")
        .like("J indent,-~ newline,/~ space,_~ q? q?")
        .using(READS).revised(Level(JSON), reads::get, &[spaced(reads::get)]),
    command("json.mget", -3, "readonly", (1, -2, 1), "read json slow", "8.0.0", "json", "Get the JSON values at a path in several keys")
        .like("J J? q")
        .using(READS).revised(Level(JSON), reads::get_several, &[spaced(reads::get_several)]),
    command("json.type", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the types of the JSON values at a path")
        .like("J q?")
        .using(READS).revised(Level(JSON), reads::kind, &[spaced(reads::kind)]),
    command("json.resp", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the JSON values at a path as nested replies")
        .like("J q?")
        .using(READS).revised(Level(JSON), reads::resp, &[spaced(reads::resp)]),
    command("json.objkeys", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the names in JSON objects")
        .like("J q?")
        .using(READS).revised(Level(JSON), reads::names, &[spaced(reads::names)]),
    command("json.objlen", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the number of members of JSON objects")
        .like("J q?")
        .using(READS).revised(Level(JSON), reads::members, &[spaced(reads::members)]),
    command("json.numincrby", 4, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Add to JSON numbers")
        .like("J q i|f")
        .using(CHANGES).returns_elements().revised(Level(JSON), |cx| scalars::combine(cx, true), &[spaced(|cx| scalars::combine(cx, true))]),
    command("json.nummultby", 4, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Multiply JSON numbers")
        .like("J q i|f")
        .using(CHANGES).returns_elements().revised(Level(JSON), |cx| scalars::combine(cx, false), &[spaced(|cx| scalars::combine(cx, false))]),
    command("json.toggle", 3, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Negate JSON booleans")
        .like("J q")
        .using(CHANGES).returns_elements().revised(Level(JSON), scalars::toggle, &[spaced(scalars::toggle)]),
    command("json.strappend", -3, "write denyoom", (1, 1, 1), "write json slow", "8.0.0", "json", "Append to JSON strings")
        .like("J q \"s\"|v")
        .using(CHANGES).returns_elements().revised(Level(JSON), scalars::append, &[spaced(scalars::append)]),
    command("json.strlen", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the lengths of JSON strings")
        .like("J q?")
        .using(READS).revised(Level(JSON), scalars::len, &[spaced(scalars::len)]),
    command("json.arrappend", -4, "write denyoom", (1, 1, 1), "write json slow", "8.0.0", "json", "Append to JSON arrays")
        .like("J q v+")
        .using(CHANGES).returns_elements().revised(Level(JSON), arrays::append, &[spaced(arrays::append)]),
    command("json.arrinsert", -5, "write denyoom", (1, 1, 1), "write json slow", "8.0.0", "json", "Insert into JSON arrays")
        .like("J q i v+")
        .using(CHANGES).returns_elements().revised(Level(JSON), arrays::insert, &[spaced(arrays::insert)]),
    command("json.arrpop", -2, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Remove an element of JSON arrays, and return it")
        .like("J q i?")
        .using(&["RW access delete"]).returns_elements().revised(Level(JSON), arrays::pop, &[spaced(arrays::pop)]),
    command("json.arrtrim", 5, "write", (1, 1, 1), "write json slow", "8.0.0", "json", "Keep only a range of JSON arrays")
        .like("J q i i")
        .using(&["RW access delete"]).returns_elements().revised(Level(JSON), arrays::trim, &[spaced(arrays::trim)]),
    command("json.arrindex", -4, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Find a value in JSON arrays")
        .like("J q v i? i?")
        .using(READS).revised(Level(JSON), arrays::index, &[spaced(arrays::index)]),
    command("json.arrlen", -2, "readonly", (1, 1, 1), "read json slow", "8.0.0", "json", "Get the lengths of JSON arrays")
        .like("J q?")
        .using(READS).revised(Level(JSON), arrays::len, &[spaced(arrays::len)]),
    command("json.debug", -2, "", (0, 0, 0), "json slow", "8.0.0", "json", "A container for commands that inspect JSON")
        .container(DEBUG),
];

#[rustfmt::skip]
const DEBUG: &[Subcommand] = &[
    command("json.debug|help", 2, "loading stale", (0, 0, 0), "json slow", "8.0.0", "json", "List the subcommands")
        .answered(|_| Reply::Array(["MEMORY <key> [path]", "HELP"].map(Reply::bulk).into())),
    command("json.debug|memory", -3, "readonly", (2, 2, 1), "read json slow", "8.0.0", "json", "Get the bytes of the JSON values at a path")
        .like("J q?")
        .using(READS).revised(Level(JSON), reads::memory, &[spaced(reads::memory)]),
];
