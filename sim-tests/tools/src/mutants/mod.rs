//! Known bugs ("mutants"). Each is a small textual replacement that puts the bug back into the
//! tree.
//!
//! `cargo matrix` puts them back one at a time, in a copy of the tree, and requires that a test
//! notices each. `tests/mutants_apply.rs` checks that the replacements still apply.
//!
//! The first letter of an id is the family:
//! - Bugs that real systems or many student implementations had, with a reference: E elections,
//!   R replication, Q reads, L log, S snapshots, C sessions, H shards, B controllers.
//! - W: bugs of earlier implementations.
//! - N (network), V (values), K (Redis ports and deadlines), M (members and transfers of
//!   leadership), U (upgrades), A (backups, following), G (users and TLS), P (runs of the state),
//!   J (moves in rounds), D (quota, dropped families, cold reads), T (transactions), F (feeds), Y
//!   (collections and scripts), O (routes and batches), I (large writes) and X: bugs that this code
//!   base had, and shortcuts that would lose data or availability in this design. Instead of a
//!   reference they name the consequence or the broken rule.
//! - Z: bugs that were written without sight of the tests.

mod access;
mod backups;
mod blind;
mod blind_2;
mod blind_3;
mod caching;
mod collections;
mod controller;
mod election;
mod fed;
mod feeds;
mod following;
mod found;
mod guarantees;
mod keys;
mod known_bugs;
mod leadership;
mod log;
mod membership;
mod mutant;
mod net;
mod own;
mod own_kv;
mod planner;
mod reads;
mod redis;
mod replication;
mod rounds;
mod routes;
mod runs;
mod sessions;
mod shards;
mod sources;
mod space;
mod staging;
mod state;
mod transactions;
mod upgrades;
mod values;

pub use mutant::{Edit, Mutant, edit};
pub use sources::{Located, Source, Sources};

/// Bugs that the campaign cannot notice, grouped by the reason. Other tests cover them: with real
/// sockets, with golden bytes, or by counting.
pub const BEYOND_THE_CAMPAIGN: &[(&str, &[&str])] = &[
    (
        "the campaign has no hostile clients on the native port",
        &[
            "N01", "N02", "N03", "N04", "N05", "N06", "N07", "N08", "N09", "N10", "N11", "N12",
        ],
    ),
    (
        "all servers run the same code and belong to the same cluster",
        &["X28", "X56", "X60", "V06", "U06", "U07"],
    ),
    (
        "the campaign has no group of level 1, and none joins during an upgrade",
        &["U05", "U08", "U09", "U10", "U11", "U12", "U13"],
    ),
    (
        "the campaign never continues a group without its majority, which may lose writes",
        &["M20", "M27", "M28", "M31", "M32", "M34"],
    ),
    (
        "the campaign has no TLS, and only two users, which never change",
        &[
            "G01", "G02", "G03", "G04", "G05", "G06", "G07", "G08", "G09", "G10", "G11", "G12",
            "G13",
        ],
    ),
    (
        "in the campaign, no dropped family is written again",
        &["D06"],
    ),
    (
        "the driver stores the planner's whole record, under a condition of its own",
        &["B06"],
    ),
    (
        "the campaign's groups are never all emptied, nor near their quotas with spares",
        &["B18", "B23", "B29"],
    ),
    ("the bug costs at most an election", &["M41", "M43"]),
    ("the campaign never restores", &["A13", "A14", "A15"]),
    (
        "the campaign follows no Redis",
        &[
            "A16", "A17", "A18", "A19", "A20", "A21", "A22", "A23", "A24", "A25", "A26", "A27",
            "A28", "A29",
        ],
    ),
    (
        "the bug costs only refusals that clients may get for other reasons",
        &["A11", "D03", "D04", "D08"],
    ),
    (
        "the bug costs only time or memory",
        &[
            "S07", "V04", "X55", "X95", "X97", "X117", "N13", "J09", "J10", "J11", "D07", "O03",
            "O13", "O14", "O19", "O20",
        ],
    ),
];

const FAMILIES: &[&[Mutant]] = &[
    election::MUTANTS,
    replication::MUTANTS,
    reads::MUTANTS,
    log::MUTANTS,
    fed::MUTANTS,
    net::MUTANTS,
    state::MUTANTS,
    runs::MUTANTS,
    space::MUTANTS,
    sessions::MUTANTS,
    shards::MUTANTS,
    rounds::MUTANTS,
    controller::MUTANTS,
    planner::MUTANTS,
    known_bugs::MUTANTS,
    own::MUTANTS,
    found::MUTANTS,
    own_kv::MUTANTS,
    values::MUTANTS,
    redis::MUTANTS,
    keys::MUTANTS,
    leadership::MUTANTS,
    membership::MUTANTS,
    upgrades::MUTANTS,
    backups::MUTANTS,
    access::MUTANTS,
    transactions::MUTANTS,
    feeds::MUTANTS,
    collections::MUTANTS,
    guarantees::MUTANTS,
    routes::MUTANTS,
    staging::MUTANTS,
    caching::MUTANTS,
    following::MUTANTS,
    blind::MUTANTS,
    blind_2::MUTANTS,
    blind_3::MUTANTS,
];

/// All known bugs, in the order of the table.
pub fn all() -> impl Iterator<Item = &'static Mutant> {
    FAMILIES.iter().flat_map(|family| family.iter())
}
