//! Bugs of long values, which are stored in pieces, and of the row that heads them.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "V01",
        star: false,
        what: "the remaining pieces of a value that became shorter are not deleted",
        seen: "they move with the shard, and a later append makes them visible again",
        edits: &[edit(
            "kv-machine::store_key",
            "        self.drop_pieces(key, pieces(now.len)..old)",
            "        self.drop_pieces(key, old.min(pieces(now.len))..0)",
        )],
        tests: &["kv-machine/machine::long_values::"],
    },
    Mutant {
        id: "V02",
        star: false,
        what: "the digest is not updated when a piece of a value changes",
        seen: "the digest is a sum over all rows",
        edits: &[edit(
            "kv-machine::store_key",
            "                true => self.rows.entry(row)?.set(piece),",
            "                true => self.rows.known(row, None).set(piece),",
        )],
        tests: &["kv-machine/machine::long_values::"],
    },
    Mutant {
        id: "V03",
        star: false,
        what: "a compare of long values checks only the length and the end",
        seen: "a compare covers the whole value",
        edits: &[edit(
            "kv-client::compare_and_set",
            "            changes.read(key, 0..len)? == *expected",
            "            let _ = changes.read(key, 0..len)?;
            true",
        )],
        tests: &["kv-machine/machine::long_values::a_compare_sees"],
    },
    Mutant {
        id: "V04",
        star: false,
        what: "an append reads and writes the whole value",
        seen: "61 kB of appends delay a writer of another shard by 28 s",
        edits: &[edit(
            "kv-machine::write",
            "        let first = from / PIECE_BYTES;",
            "        let first = from * 0;",
        )],
        tests: &["kv-machine/machine::long_values::an_append_costs"],
    },
    Mutant {
        id: "V05",
        star: false,
        what: "a key's version numbers restart when its shard moves",
        seen: "a key that was set again has a higher version, wherever the shard is",
        edits: &[edit(
            "kv-machine::install",
            "here.changes = here.changes.max(chunk.changes);",
            "",
        )],
        tests: &["kv-machine/shards::chunks::change_numbers"],
    },
    Mutant {
        id: "V06",
        star: false,
        what: "a row of a newer version is read as if it had a known format",
        seen: "persisted types are versioned",
        edits: &[edit(
            "kv-machine::from_row",
            "(VERSION, Some(kind))",
            "(VERSION.., Some(kind))",
        )],
        tests: &["kv-machine/machine::golden::a_row_of_a_key"],
    },
];
