//! The rows of scripts and functions. The package `kv-script` runs them.

use super::base::action::{Killed, Library, Local, Remote, Script};
use super::base::movable::Movable;
use super::base::row::{Command, command};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("eval", -3, "noscript stale skip_monitor no_mandatory_keys movablekeys", (0, 0, 0), "slow scripting", "2.6.0", "scripting", "Run a script")
        .movable("RW access update", Movable::Counted(2)).script(Script::Source, false),
    command("eval_ro", -3, "readonly noscript stale skip_monitor no_mandatory_keys movablekeys", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "EVAL that may only read")
        .movable("RO access", Movable::Counted(2)).script(Script::Source, true),
    command("evalsha", -3, "noscript stale skip_monitor no_mandatory_keys movablekeys", (0, 0, 0), "slow scripting", "2.6.0", "scripting", "Run a script that is known")
        .movable("RW access update", Movable::Counted(2)).script(Script::Digest, false),
    command("evalsha_ro", -3, "readonly noscript stale skip_monitor no_mandatory_keys movablekeys", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "EVALSHA that may only read")
        .movable("RO access", Movable::Counted(2)).script(Script::Digest, true),
    command("fcall", -3, "noscript stale skip_monitor no_mandatory_keys movablekeys", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "Run a function")
        .movable("RW access update", Movable::Counted(2)).script(Script::Function, false),
    command("fcall_ro", -3, "readonly noscript stale skip_monitor no_mandatory_keys movablekeys", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "FCALL that may only read")
        .movable("RO access", Movable::Counted(2)).script(Script::Function, true),
    command("function", -2, "", (0, 0, 0), "slow", "7.0.0", "scripting", "Manage libraries of functions")
        .container(FUNCTION),
    command("script", -2, "", (0, 0, 0), "slow", "2.6.0", "scripting", "Manage scripts")
        .container(SCRIPT),
];

#[rustfmt::skip]
const FUNCTION: &[Command] = &[
    command("function|delete", 3, "write noscript", (0, 0, 0), "write slow scripting", "7.0.0", "scripting", "Remove a library")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .remote(Remote::Library(Library::FunctionDelete)),
    command("function|dump", 2, "noscript", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "Return all libraries as a payload")
        .remote(Remote::Library(Library::FunctionDump)),
    command("function|flush", -2, "write noscript", (0, 0, 0), "write slow scripting", "7.0.0", "scripting", "Remove all libraries")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .remote(Remote::Library(Library::FunctionFlush)),
    command("function|help", 2, "loading stale", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "List the subcommands")
        .local(Local::Help),
    command("function|kill", 2, "noscript allow_busy", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "End the functions that run on this server")
        .tips("request_policy:all_shards response_policy:one_succeeded").local(Local::Kill(Killed::Functions)),
    command("function|list", -2, "noscript", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "Describe the libraries")
        .tips("nondeterministic_output_order").remote(Remote::Library(Library::FunctionList)),
    command("function|load", -3, "write denyoom noscript", (0, 0, 0), "write slow scripting", "7.0.0", "scripting", "Add a library")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .remote(Remote::Library(Library::FunctionLoad)),
    command("function|restore", -3, "write denyoom noscript", (0, 0, 0), "write slow scripting", "7.0.0", "scripting", "Add the libraries of a payload")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .remote(Remote::Library(Library::FunctionRestore)),
    command("function|stats", 2, "noscript allow_busy", (0, 0, 0), "slow scripting", "7.0.0", "scripting", "Count libraries and functions")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .remote(Remote::Library(Library::FunctionStats)),
];

#[rustfmt::skip]
const SCRIPT: &[Command] = &[
    command("script|exists", -3, "noscript", (0, 0, 0), "slow scripting", "2.6.0", "scripting", "Tell of each script whether it is loaded")
        .tips("request_policy:all_shards response_policy:agg_logical_and")
        .remote(Remote::Library(Library::ScriptExists)),
    command("script|flush", -2, "noscript", (0, 0, 0), "slow scripting", "2.6.0", "scripting", "Remove all scripts")
        .tips("request_policy:all_nodes response_policy:all_succeeded").remote(Remote::Library(Library::ScriptFlush)),
    command("script|help", 2, "loading stale", (0, 0, 0), "slow scripting", "5.0.0", "scripting", "List the subcommands")
        .local(Local::Help),
    command("script|kill", 2, "noscript allow_busy", (0, 0, 0), "slow scripting", "2.6.0", "scripting", "End the scripts that run on this server")
        .tips("request_policy:all_shards response_policy:one_succeeded").local(Local::Kill(Killed::Scripts)),
    command("script|load", 3, "noscript stale", (0, 0, 0), "slow scripting", "2.6.0", "scripting", "Make a script known to all servers")
        .tips("request_policy:all_nodes response_policy:all_succeeded").remote(Remote::Library(Library::ScriptLoad)),
];
