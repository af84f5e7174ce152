//! The packages whose tests run in the simulation or against the kill matrix, and their test
//! programs.

/// The program with the unit tests of a library.
pub const LIB: &str = "lib";
/// The program with the integration tests of a package that needs no runtime.
pub const TESTS: &str = "tests";
/// The program with the integration tests of a package that needs one. It builds only for the
/// simulation.
pub const SIM: &str = "sim";
/// The program that runs asynchronous tests on real tokio, sockets and files.
pub const REAL: &str = "real";

/// Name, directory and test programs of each, dependencies first.
const ALL: &[(&str, &str, &[&str])] = &[
    ("raft-protocol", "raft/protocol", &[TESTS, LIB]),
    ("world", "raft/world", &[SIM, REAL, LIB]),
    ("raft", "raft", &[SIM, REAL, LIB]),
    ("ctrler-client", "ctrler/client", &[LIB]),
    ("ctrler-planner", "ctrler/planner", &[TESTS]),
    ("ctrler", "ctrler", &[SIM, REAL, LIB]),
    ("kv-thresholds", "kv/thresholds", &[]),
    ("kv-json", "kv/json", &[LIB]),
    ("kv-redis", "kv/redis", &[TESTS, LIB]),
    ("kv-search", "kv/search", &[LIB]),
    ("kv-script", "kv/script", &[LIB]),
    ("kv-wire", "kv/wire", &[LIB]),
    ("kv-engine", "kv/engine", &[SIM, LIB]),
    ("kv-client", "kv/client", &[SIM, REAL, LIB]),
    ("kv-machine", "kv/machine", &[TESTS, LIB]),
    ("kv-node", "kv/node", &[LIB]),
    ("kv-admin", "kv/admin", &[TESTS, LIB]),
    ("kv-supervisor", "kv/supervisor", &[TESTS, LIB]),
    ("kv-ctl", "kv/ctl", &[]),
    ("kv", "kv", &[]),
    ("kv-tests", "kv/tests", &[]),
    ("explore", "sim-tests/explore", &[TESTS]),
    ("sim-tests", "sim-tests", &[SIM, LIB]),
];

/// The names of all of them, dependencies first.
pub fn all() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|(name, ..)| *name)
}

/// Those whose tests are built for the simulation.
pub fn simulated() -> impl Iterator<Item = &'static str> {
    all().filter(|package| !programs(package).is_empty())
}

/// The directory of a package, from the root of the repository; `package` itself if it is unknown.
pub fn directory(package: &str) -> &str {
    let found = ALL.iter().find(|(name, ..)| *name == package);
    found.map_or(package, |(_, directory, _)| directory)
}

/// The test programs of a package. All but [`REAL`] are built for the simulation.
pub fn programs(package: &str) -> &'static [&'static str] {
    let found = ALL.iter().find(|(name, ..)| *name == package);
    found.map_or(&[], |(.., programs)| programs)
}

/// The root of the repository in which this was built.
pub fn root() -> &'static std::path::Path {
    let package = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}
