//! The rows of the commands on indexes. The package `kv-search` reads their arguments.

use super::base::action::Search;
use super::base::row::{Command, command};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("ft._list", 1, "readonly noscript", (0, 0, 0), "read search slow", "8.0.0", "search", "List the indexes")
        .search(Search::List),
    command("ft.aggregate", -3, "readonly noscript", (0, 0, 0), "read search slow", "8.0.0", "search", "Group, filter and sort the documents that match a query")
        .search(Search::Aggregate),
    command("ft.create", -2, "write denyoom noscript", (0, 0, 0), "write search slow", "8.0.0", "search", "Create an index on hashes or JSON documents")
        .search(Search::Create),
    command("ft.cursor", -4, "readonly noscript", (0, 0, 0), "read search slow", "8.0.0", "search", "Read further rows of an aggregation, or delete its cursor")
        .search(Search::Cursor),
    command("ft.dropindex", -2, "write noscript", (0, 0, 0), "write search slow dangerous", "8.0.0", "search", "Delete an index, and with DD its documents")
        .search(Search::Drop),
    command("ft.info", 2, "readonly noscript", (0, 0, 0), "read search slow", "8.0.0", "search", "Describe an index")
        .search(Search::Info),
    command("ft.search", -3, "readonly noscript", (0, 0, 0), "read search slow", "8.0.0", "search", "Find the documents that match a query")
        .search(Search::Search),
];
