//! Bugs of users, rights and certificates.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "G01",
        star: false,
        what: "a server does not save the users",
        seen: "after a restart without controllers it has lost them",
        edits: &[edit(
            "ctrler::listen",
            "true => changed.notify_one(),",
            "true => _ = changed,",
        )],
        tests: &["sim-tests/kv_scenarios::users::without_controllers"],
    },
    Mutant {
        id: "G02",
        star: false,
        what: "a new server takes its ignorance for a cluster without users",
        seen: "it serves everybody",
        edits: &[edit(
            "ctrler::open",
            "users.map(Known::loaded)",
            "Some(Known::loaded(users.unwrap_or_default()))",
        )],
        tests: &["sim-tests/kv_scenarios::users::without_controllers"],
    },
    Mutant {
        id: "G03",
        star: false,
        what: "a login outlasts its password",
        seen: "a stolen password cannot be shut out",
        edits: &[edit(
            "ctrler::of",
            "if ticket(user) == shown",
            "if ticket(user) == shown || shown != 0",
        )],
        tests: &["sim-tests/kv_scenarios::users::a_change_reaches"],
    },
    Mutant {
        id: "G04",
        star: false,
        what: "a password that was right once stays right",
        seen: "the old password logs in",
        edits: &[edit(
            "ctrler::verdict",
            "for hash in password::all_of(user)",
            "if known.is_some_and(|known| known.values().any(|own| *own == attempt.digest)) {
                return Verdict::Decided(true);
            }
            for hash in password::all_of(user)",
        )],
        tests: &["sim-tests/kv_scenarios::users::a_change_reaches"],
    },
    Mutant {
        id: "G05",
        star: false,
        what: "a waiting request for the users is not woken",
        seen: "a revoked right lasts for seconds",
        edits: &[edit(
            "ctrler::watch",
            "replica.changed().await",
            "std::future::pending().await",
        )],
        tests: &["sim-tests/kv_scenarios::users::a_change_reaches"],
    },
    Mutant {
        id: "G06",
        star: false,
        what: "the users are replaced whatever the table is by now",
        seen: "the change of another admin is lost",
        edits: &[edit(
            "ctrler::refusal",
            "(self.users.change != after)",
            "(self.users.change != after && after == 0)",
        )],
        tests: &["sim-tests/kv_scenarios::users::admins_who_change"],
    },
    Mutant {
        id: "G07",
        star: false,
        what: "a change of users that is in doubt is made again",
        seen: "it is reported as refused, and was made",
        edits: &[edit(
            "ctrler-client::users",
            "| None) if in_doubt => break",
            "| None) if in_doubt && !changes => break",
        )],
        tests: &["sim-tests/kv_scenarios::users::admins_who_change"],
    },
    Mutant {
        id: "G08",
        star: false,
        what: "failed logins do not delay the next one",
        seen: "guesses are as fast as connections",
        edits: &[edit(
            "ctrler::turn",
            "turns.next = now() + PENALTY;",
            "turns.next = now();",
        )],
        tests: &["sim-tests/kv_scenarios::users::guesses_take_turns"],
    },
    Mutant {
        id: "G09",
        star: false,
        what: "the native port does not check the keys of a write",
        seen: "a reader writes",
        edits: &[edit(
            "kv-node::limited",
            "ops.iter().try_for_each(|op| access::check(&rights, op))?;",
            "let _ = ops;",
        )],
        tests: &["kv-tests/process::users::a_user_has_only_its_prefixes_and_its_sessions"],
    },
    Mutant {
        id: "G10",
        star: false,
        what: "a user may name any session",
        seen: "it uses up the number of another's write",
        edits: &[edit(
            "kv-node::limited",
            "rights.user().map_or(id, |(_, u)| sessions::reveal(u, id))",
            "match u64::wrapping_shr(id, 32) {\n        0 => id,\n        _ => rights.user().map_or(id, |(_, u)| sessions::reveal(u, id)),\n    }",
        )],
        tests: &["kv-tests/process::users::a_user_has_only_its_prefixes_and_its_sessions"],
    },
    Mutant {
        id: "G11",
        star: false,
        what: "EXEC does not check the rights again",
        seen: "a revoked user writes",
        edits: &[edit(
            "kv-node::exec",
            "|(step, request)| self.check_step(request.command, &request.words, step)",
            "|_| Ok::<(), Reply>(())",
        )],
        tests: &["kv-tests/process::users::a_user_has_only_its_prefixes_on_the_redis"],
    },
    Mutant {
        id: "G12",
        star: false,
        what: "a member's hello is not compared with its certificate",
        seen: "any server records a start of another's disk",
        edits: &[edit(
            "raft::welcome",
            "check_certificate(shared, peer)?;",
            "let _ = check_certificate(shared, peer);",
        )],
        tests: &["kv-tests/process::refusals::a_hello_is_believed"],
    },
    Mutant {
        id: "G13",
        star: false,
        what: "a report or a request about a move is taken from any server",
        seen: "one group deletes another's data",
        edits: &[edit(
            "ctrler::check_member",
            "peer.group == Some(group) ||",
            "peer.is_server() ||",
        )],
        tests: &["kv-tests/process::refusals::a_hello_is_believed"],
    },
];
