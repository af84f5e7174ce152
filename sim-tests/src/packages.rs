//! The packages whose tests run in the simulation or against the kill matrix, and their
//! directories.

/// Name and directory of each, dependencies first.
const ALL: &[(&str, &str)] = &[
    ("raft-protocol", "raft/protocol"),
    ("world", "raft/world"),
    ("raft", "raft"),
    ("ctrler-client", "ctrler/client"),
    ("ctrler", "ctrler"),
    ("kv-redis", "kv/redis"),
    ("kv-script", "kv/script"),
    ("kv-client", "kv/client"),
    ("kv", "kv"),
    ("explore", "sim-tests/explore"),
    ("sim-tests", "sim-tests"),
];

/// The packages whose test program is built for the simulation too.
pub const SIMULATED: &[&str] = &["world", "raft", "ctrler", "kv-client", "sim-tests"];

/// The names of all of them, dependencies first.
pub fn all() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|(name, _)| *name)
}

/// The directory of a package, from the root of the repository; `package` itself if it is unknown.
pub fn directory(package: &str) -> &str {
    let found = ALL.iter().find(|(name, _)| *name == package);
    found.map_or(package, |(_, directory)| directory)
}

/// The root of the repository in which this was built.
pub fn root() -> &'static std::path::Path {
    let package = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}
