//! The machine that runs a test: turns, temporary directories, free ports, signals.

pub use processes::signal;
use std::cell::RefCell;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Once, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

/// Most tests wait for timeouts, so they run side by side.
static MACHINE: RwLock<()> = RwLock::new(());

/// Waits until no test needs the machine for itself.
pub fn turn() -> RwLockReadGuard<'static, ()> {
    MACHINE.read().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until no other test runs.
pub fn alone() -> RwLockWriteGuard<'static, ()> {
    MACHINE.write().unwrap_or_else(PoisonError::into_inner)
}

/// Polls until `look` finds something; panics after `patience`. `what`: what is waited for.
pub fn until<T>(what: &str, patience: Duration, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + patience;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "not within {patience:?}: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Repeats a read that a signal has ended. The system restarts none on a socket with a timeout, and
/// the SIGCHLD of another test's program can reach any thread.
pub fn restarted<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

thread_local! {
    /// The message of this thread's panic.
    static FAILURE: RefCell<String> = RefCell::default();
}

fn keep_failures() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        FAILURE.set(panic.to_string());
        print(panic);
    }));
}

/// A directory that is removed when dropped. If the test has failed, the ends of the logs in it are
/// printed first, and the failure again below them.
pub struct TempDir(PathBuf);

impl TempDir {
    pub fn new() -> TempDir {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        static HOOK: Once = Once::new();
        HOOK.call_once(keep_failures);
        let (pid, n) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(format!("holdfast-test-{pid}-{n}"));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("a temporary directory");
        TempDir(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if std::thread::panicking() {
            print_logs(&self.0);
            FAILURE.with_borrow(|failure| eprintln!("── {failure}"));
        }
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn print_logs(dir: &Path) {
    let Ok(entries) = fs::read_dir(dir) else {
        return;
    };
    let mut paths: Vec<PathBuf> = entries.filter_map(|e| Some(e.ok()?.path())).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() {
            print_logs(&path);
        } else if path.extension().is_some_and(|e| e == "log") {
            let text = text_of(&path);
            let lines: Vec<&str> = text.lines().collect();
            eprintln!("── {}", path.display());
            for line in &lines[lines.len().saturating_sub(25)..] {
                eprintln!("   {line}");
            }
        }
    }
}

/// The contents of a file as text; empty if it does not exist.
pub fn text_of(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// [`RANGE`] free ports from `base` on, and as many 1000, 2000, 2500 and 3000 above them, for
/// clients of Redis and for HTTP. A listener on the last one keeps other tests out.
pub struct Ports {
    pub base: u16,
    _claim: TcpListener,
}

/// Number of ports in a range.
const RANGE: u16 = 60;
/// Ports that systems do not use for outgoing connections, which could take a server's port while
/// it is down.
const PORTS: std::ops::Range<u16> = 12_120..30_000;

impl Ports {
    pub fn find() -> Ports {
        let start = world::random::random_u64();
        let ranges = PORTS.step_by(RANGE.into());
        // The others are those above them.
        let ranges: Vec<u16> = ranges.filter(|base| base % 4000 + RANGE <= 500).collect();
        for n in 0..ranges.len() {
            let base = ranges[(start as usize).wrapping_add(n) % ranges.len()];
            let free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
            let Ok(claim) = free(base + RANGE - 1) else {
                continue;
            };
            let others =
                [0, 1000, 2000, 2500, 3000].map(|more| base + more..base + more + RANGE - 1);
            if others.into_iter().flatten().all(|port| free(port).is_ok()) {
                return Ports {
                    base,
                    _claim: claim,
                };
            }
        }
        panic!("no {RANGE} free ports in a row in {PORTS:?}");
    }
}

/// True while a process runs. A zombie does not.
pub fn runs(pid: u32) -> bool {
    match fs::read_to_string(format!("/proc/{pid}/stat")) {
        // The state follows the name, which is in parentheses.
        Ok(stat) => !matches!(
            stat.rsplit_once(") ").map(|(_, rest)| rest.as_bytes()[0]),
            None | Some(b'Z' | b'X')
        ),
        Err(_) if Path::new("/proc/self/stat").exists() => false,
        Err(_) => Command::new("kill")
            .args(["-0", &pid.to_string()])
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|s| s.success()),
    }
}
