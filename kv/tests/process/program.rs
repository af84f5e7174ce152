//! Programs as child processes: commands that run to their end, and servers started by hand.

use crate::machine::{TempDir, text_of, until};
use processes::Process;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

pub const KVCTL: &str = "kvctl";
pub const KV: &str = "kv";
pub const CTRLER: &str = "ctrler";

/// The file of one of these programs: in the directory `BIN`, or else where cargo has put the
/// programs of this profile. Other names stay as they are.
pub fn path_of(program: &str) -> PathBuf {
    if ![KVCTL, KV, CTRLER].contains(&program) {
        return program.into();
    }
    let beside = || processes::profile_directory().ok();
    let directory = std::env::var_os("BIN").map(PathBuf::from).or_else(beside);
    let path = directory.expect("a target directory").join(program);
    let shown = path.display();
    assert!(path.is_file(), "no {shown}: `.ci/run release` builds it");
    path
}

/// The outcome of a program that has ended.
pub struct Said {
    /// Exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    pub out: Vec<u8>,
    pub err: String,
    pub took: Duration,
}

impl std::fmt::Debug for Said {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Said {
            code,
            out,
            err,
            took,
        } = self;
        let out = String::from_utf8_lossy(out);
        write!(f, "exit code {code:?} after {took:?}\n{out}\n{err}")
    }
}

impl Said {
    /// Standard output. Asserts that the program succeeded.
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        String::from_utf8_lossy(&self.out).into_owned()
    }

    /// Asserts the exit code, and that standard error contains `part`.
    pub fn fails(&self, code: i32, part: &str) {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert!(self.err.contains(part), "no {part:?} in {self:?}");
        assert!(!self.err.contains("panicked"), "{self:?}");
    }
}

/// A command whose flags cannot come from the environment.
pub fn bare(program: &str) -> Command {
    processes::bare(path_of(program))
}

/// Runs a program to its end. Its streams are files, so that it cannot block on a pipe.
pub fn say(command: Command, stdin: &[u8]) -> Said {
    say_into(command, stdin, None)
}

/// The same, with this standard output if one is given.
pub fn say_into(mut command: Command, stdin: &[u8], out: Option<Stdio>) -> Said {
    let dir = TempDir::new();
    let file = |name: &str| dir.path().join(name);
    fs::write(file("in"), stdin).expect("a file for standard input");
    let make = |name: &str| fs::File::create(file(name)).expect("a file for output");
    let since = Instant::now();
    let kept = make("out");
    command
        .stdin(fs::File::open(file("in")).expect("standard input"))
        .stdout(out.unwrap_or_else(|| kept.into()))
        .stderr(make("err"));
    let mut child = Process::start(&mut command).expect("the program starts");
    let ended = child.ended_within(Duration::from_secs(60));
    let said = Said {
        code: ended.and_then(|status| status.code()),
        out: fs::read(file("out")).expect("its output"),
        err: text_of(&file("err")),
        took: since.elapsed(),
    };
    assert!(ended.is_some(), "did not end: {said:?}");
    said
}

/// A program that runs beside the test; killed when dropped.
pub struct Running {
    child: Process,
    dir: TempDir,
}

impl Running {
    pub fn start(mut command: Command) -> Running {
        let dir = TempDir::new();
        let make = |name: &str| fs::File::create(dir.path().join(name)).expect("a file");
        let child = Process::start(command.stdout(make("out")).stderr(make("err")));
        let child = child.expect("the program starts");
        Running { child, dir }
    }

    /// Waits until standard error contains `part`. The program must not end before.
    pub fn says(&mut self, part: &str) {
        self.has("err", part);
    }

    /// The same for standard output.
    pub fn prints(&mut self, part: &str) {
        self.has("out", part);
    }

    fn has(&mut self, file: &str, part: &str) {
        until(part, Duration::from_secs(40), || {
            let ended = self.child.ended();
            let said = text_of(&self.dir.path().join(file));
            let has = said.contains(part);
            assert!(has || ended.is_none(), "{ended:?} without {part:?}: {said}");
            has.then_some(())
        });
    }

    /// Sends it a signal, such as "TERM".
    pub fn signal(&self, name: &str) {
        processes::signal(name, &[self.child.id()]);
    }

    /// Waits for its end, at most 20 s.
    pub fn ends(mut self) -> Said {
        let since = Instant::now();
        let ended = self.child.ended_within(Duration::from_secs(20));
        let said = Said {
            code: ended.and_then(|status| status.code()),
            out: fs::read(self.dir.path().join("out")).expect("its output"),
            err: text_of(&self.dir.path().join("err")),
            took: since.elapsed(),
        };
        assert!(ended.is_some(), "did not end: {said:?}");
        said
    }
}

/// A server that the test starts and stops; killed when dropped.
pub struct Server {
    pub name: String,
    pub data: PathBuf,
    log: PathBuf,
    program: String,
    pub args: Vec<String>,
    child: Option<Process>,
}

impl Server {
    /// Its directory and log are in `dir` and named `name`. `args`: its flags without `--data`.
    pub fn new(dir: &Path, name: &str, program: &str, args: Vec<String>) -> Server {
        Server {
            name: name.into(),
            data: dir.join(name),
            log: dir.join(format!("{name}.log")),
            program: program.into(),
            args,
            child: None,
        }
    }

    pub fn command(&self) -> Command {
        let mut command = bare(&self.program);
        command.args(&self.args).arg("--data").arg(&self.data);
        command
    }

    pub fn start(&mut self) {
        let command = self.command();
        self.start_as(command);
    }

    /// Starts it with another command than its own.
    pub fn start_as(&mut self, mut command: Command) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let child = Process::logging(command.stdin(Stdio::null()), &self.log);
        self.child = Some(child.expect("the server starts"));
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// Its log, that of earlier runs included.
    pub fn said(&self) -> String {
        text_of(&self.log)
    }

    pub fn ended_within(&mut self, patience: Duration) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.ended_within(patience)?;
        self.child = None;
        Some(status)
    }

    /// Stops it with SIGTERM, which must succeed, and returns how long that took.
    pub fn stop(&mut self) -> Duration {
        let since = Instant::now();
        let mut child = self.child.take().expect("it runs");
        let Some(status) = child.stop(Duration::from_secs(20)) else {
            panic!("{} does not stop", self.name);
        };
        assert!(status.success(), "{}: {status}\n{}", self.name, self.said());
        since.elapsed()
    }

    pub fn kill(&mut self) {
        self.child = None;
    }
}
