//! The limits that Linux sets to the memory of this process.

use rustix::process::{Resource, getrlimit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The lowest of the machine's memory, the limits of control groups, and `ulimit -v` and `-d`.
pub(super) fn lowest() -> Option<u64> {
    static MOUNTS: LazyLock<Mounts> =
        LazyLock::new(|| mounts(&read(Path::new("/proc/self/mountinfo"))));
    let groups = of_groups(&read(Path::new("/proc/self/cgroup")), &MOUNTS, read);
    let machine = total(&read(Path::new("/proc/meminfo")));
    let [space, data] = [Resource::As, Resource::Data].map(|kind| getrlimit(kind).current);
    [groups, machine, space, data].into_iter().flatten().min()
}

/// The text of a file. It is empty if the file cannot be read.
fn read(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// A mounted hierarchy of control groups that may have the memory controller.
struct Mount {
    version: Version,
    /// The group that is at the mount point. In a container, that is often the container's own.
    root: PathBuf,
}

/// By their mount points.
type Mounts = BTreeMap<PathBuf, Mount>;

/// The mounts in the content of `/proc/self/mountinfo`. The usual mount points are always among
/// them, since a sandbox may hide that file.
fn mounts(text: &str) -> Mounts {
    let mut mounts = Mounts::new();
    // A later mount hides an earlier one at the same point.
    let mut add = |point: &str, root: &str, version| {
        let [point, root] = [point, root].map(|path| PathBuf::from(unescaped(path)));
        mounts.insert(point, Mount { version, root });
    };
    add("/sys/fs/cgroup", "/", Version::Two);
    add("/sys/fs/cgroup/memory", "/", Version::One);
    for line in text.lines() {
        match Vec::from_iter(line.split(' '))[..] {
            [_, _, _, root, point, .., "-", "cgroup2", _, _] => add(point, root, Version::Two),
            [_, _, _, root, point, .., "-", "cgroup", _, options] if has_memory(options) => {
                add(point, root, Version::One)
            }
            _ => {}
        }
    }
    mounts
}

/// A path of `/proc/self/mountinfo`. The names that systemd gives to groups have backslashes.
fn unescaped(path: &str) -> String {
    path.replace(r"\040", " ").replace(r"\134", r"\")
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

/// The lowest limit of the groups in `text`, which is the content of `/proc/self/cgroup`, and of
/// their ancestors.
fn of_groups(text: &str, mounts: &Mounts, read: impl Fn(&Path) -> String) -> Option<u64> {
    let mut limits = Vec::new();
    for line in text.lines() {
        let (version, group) = match Vec::from_iter(line.splitn(3, ':'))[..] {
            [_, "", group] => (Version::Two, Path::new(group)),
            [_, controllers, group] if has_memory(controllers) => (Version::One, Path::new(group)),
            _ => continue,
        };
        for (point, mount) in mounts.iter().filter(|(_, mount)| mount.version == version) {
            // In a namespace the two paths may not fit. The mount point then is all that is known.
            let below = group.strip_prefix(&mount.root).unwrap_or(Path::new(""));
            let files = |name: &'static str| {
                let paths = below.ancestors().map(|group| point.join(group).join(name));
                Vec::from_iter(paths)
            };
            let names: &[&'static str] = match version {
                Version::One => &["memory.limit_in_bytes"],
                // Above `memory.high`, the kernel slows the process almost to a halt.
                Version::Two => &["memory.max", "memory.high"],
            };
            let paths = names.iter().flat_map(|&name| files(name));
            limits.extend(paths.filter_map(|path| read(&path).trim().parse::<u64>().ok()));
            if version == Version::One {
                let stats = files("memory.stat");
                limits.extend(stats.iter().find_map(|path| inherited(&read(path))));
            }
        }
    }
    limits.into_iter().min()
}

/// The limit in the content of `memory.stat`. It covers the ancestors that a container cannot see.
fn inherited(text: &str) -> Option<u64> {
    let mut lines = text.lines();
    let limit = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?;
    limit.parse().ok()
}

/// The machine's memory in bytes, from the content of `/proc/meminfo`.
fn total(text: &str) -> Option<u64> {
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit with these contents of `/proc/self/cgroup`, of `mountinfo`, and of other files.
    fn limit(groups: &str, mounted: &str, files: &[(&str, &str)]) -> Option<u64> {
        of_groups(groups, &mounts(mounted), |path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path);
            file.map_or_else(String::new, |(_, text)| format!("{text}\n"))
        })
    }

    #[test]
    fn limits_of_all_enclosing_control_groups_count() {
        let both = "4:cpu,memory:/docker/ab\n3:pids:/x\n0::/a.slice/b\ngarbage\n";
        let own = ("/sys/fs/cgroup/a.slice/b/memory.max", "900");
        for (file, expected) in [
            ("memory/docker/ab/memory.limit_in_bytes", 7),
            ("memory/docker/memory.limit_in_bytes", 7),
            ("memory/memory.limit_in_bytes", 7),
            ("a.slice/b/memory.high", 7),
            ("a.slice/memory.high", 7),
            ("a.slice/memory.max", 7),
            ("memory.max", 7),
            ("a.slice/c/memory.max", 900),
            ("memory/x/memory.limit_in_bytes", 900),
        ] {
            let file = format!("/sys/fs/cgroup/{file}");
            let files = [own, (file.as_str(), "7")];
            assert_eq!(limit(both, "", &files), Some(expected), "{file}");
        }
        let endless = [("/sys/fs/cgroup/memory.max", "max")];
        assert_eq!(limit("0::/\n", "", &endless), None);
    }

    #[test]
    fn a_limit_above_the_container_counts() {
        let mounted = "9 1 0:3 /task/ab /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        let stat = "cache 1\nhierarchical_memory_limit 256\nhierarchical_memsw_limit 512";
        let files = [
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "99999"),
            ("/sys/fs/cgroup/memory/memory.stat", stat),
            // A group inside of the container, whose name is that of the one outside.
            ("/sys/fs/cgroup/memory/task/memory.limit_in_bytes", "1"),
        ];
        for groups in ["4:memory:/task/ab", "4:memory:/"] {
            assert_eq!(limit(groups, mounted, &files), Some(256), "{groups}");
        }
    }

    #[test]
    fn a_group_is_found_wherever_its_hierarchy_is_mounted() {
        let mounted = r"9 1 0:3 /a\134x2db /my\040groups rw shared:4 - cgroup2 none rw";
        let files = [("/my groups/kv/memory.max", "5")];
        assert_eq!(limit(r"0::/a\x2db/kv", mounted, &files), Some(5));
    }

    #[test]
    fn the_total_memory_of_the_machine_is_parsed() {
        let text = "MemTotal:       24637576 kB\nMemFree:  1 kB\n";
        assert_eq!(total(text), Some(24_637_576 * 1024));
        assert_eq!(total("MemTotal: much\n"), None);
        assert!(lowest().is_some_and(|bytes| bytes > 1 << 20));
    }
}
