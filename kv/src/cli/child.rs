//! A server as a child process: its start, its restarts and its stop, and under `up` its log.

use kv_ctl::plan::Server;
use std::io::{self, PipeReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use world::clock::now;
use world::disk::{Disk, Open};
use world::sync::lock;

/// A log file that would grow longer is renamed to NAME.log.old, which it replaces; bytes.
const MAX_LOG: u64 = 16 << 20;
/// Lines of a child's log that are printed when it fails.
const TAIL_LINES: usize = 8;
/// Bytes of a child's log that are kept in memory for those lines.
const TAIL_BYTES: usize = 4096;
/// Bytes of a child's output that are read at a time.
const CHUNK: usize = 64 << 10;
/// Time limit for the rest of a child's output after it has exited.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// First pause before a child is restarted.
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
/// Longest pause before a child is restarted.
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// After a run of this length the pause is the first one again.
const HEALTHY: Duration = Duration::from_secs(30);
/// Time limit for a child to stop cleanly before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// The signal of `kill -9`.
const SIGKILL: i32 = 9;

/// What a watcher reports. Texts are to be printed.
pub enum News {
    /// The server with this number runs, with this process id.
    Started(usize, u32),
    /// Something happened that changes no state.
    Said(String),
    /// The server with this number has exited, or could not be restarted.
    Ended(usize, String),
    /// A server's first start failed.
    Failed(String),
}

/// Starts a server and keeps it running until `stop` is dropped, then stops it.
///
/// If the first start fails, so does the whole cluster ([`News::Failed`]). Once the server has run,
/// a failed start is reported and repeated: its cause (a full disk, too many processes) may pass,
/// and the other servers keep running. With `has_spares`, one that is killed stays down.
pub async fn watch(
    number: usize,
    server: Server,
    has_spares: bool,
    dir: Disk,
    news: mpsc::Sender<News>,
    mut stop: oneshot::Receiver<()>,
) {
    let mut backoff = Backoff::default();
    let mut ran = false;
    // The end of its log after the previous failure: the same reason is printed only once.
    let mut last_words = Vec::new();
    loop {
        let (what, pause) = match start(&server, &dir) {
            Ok((child, mut log)) => {
                ran = true;
                let pid = child.id().unwrap_or(0);
                let _ = news.send(News::Started(number, pid)).await;
                let since = now();
                let ended = match wait(child, &mut stop).await {
                    End::Exited(ended) => ended,
                    End::Stopped => return,
                    End::Killed => return drop(news.send(News::Said(killed(&server.name))).await),
                };
                if has_spares
                    && ended
                        .as_ref()
                        .is_ok_and(|end| end.signal() == Some(SIGKILL))
                {
                    let text = format!(
                        "{} (pid {pid}) was killed, and stays down; see `kvctl autopilot status`",
                        server.name
                    );
                    let _ = news.send(News::Ended(number, text)).await;
                    return;
                }
                let pause = backoff.after_run_of(since.elapsed());
                let words = match &ended {
                    // Somebody asked it to stop: its log has no reason.
                    Ok(status) if status.success() => Vec::new(),
                    _ => log.last_words().await,
                };
                let again = reason(&words) == reason(&last_words) && reason(&words).is_some();
                let text = obituary(&server, pid, ended, &dir, pause, &words, again);
                last_words = words;
                (text, pause)
            }
            Err(error) if ran => {
                let (name, pause) = (&server.name, backoff.after_run_of(Duration::ZERO));
                let ms = pause.as_millis();
                let text = format!("cannot start {name} again: {error}; trying again in {ms} ms");
                (text, pause)
            }
            Err(error) => {
                let why = format!("cannot start {}: {error}", server.name);
                let _ = news.send(News::Failed(why)).await;
                return;
            }
        };
        let _ = news.send(News::Ended(number, what)).await;
        tokio::select! {
            biased;
            _ = &mut stop => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// The pauses before the restarts of one server.
#[derive(Default)]
pub struct Backoff(Option<Duration>);

impl Backoff {
    /// The pause after a run of this length.
    pub fn after_run_of(&mut self, time: Duration) -> Duration {
        let last = self.0.filter(|_| time < HEALTHY);
        *(self.0).insert(last.map_or(FIRST_BACKOFF, |last| (last * 2).min(MAX_BACKOFF)))
    }
}

/// How a child has ended.
pub enum End {
    /// It has exited by itself.
    Exited(io::Result<ExitStatus>),
    /// It was asked to stop, and has.
    Stopped,
    /// It was asked to stop, and was killed after [`STOP_TIMEOUT`].
    Killed,
}

/// [`End::Killed`] in words.
pub fn killed(name: &str) -> String {
    format!(
        "{name} did not stop within {} s: killed",
        STOP_TIMEOUT.as_secs()
    )
}

/// Waits until a child exits. When the sender of `stop` is dropped, it stops the child.
pub async fn wait(mut child: Child, stop: &mut oneshot::Receiver<()>) -> End {
    // `Child::wait` closes the child's standard input, which stops it, unless it is taken out
    // first.
    let stdin = child.stdin.take();
    tokio::select! {
        biased;
        _ = stop => drop(stdin),
        ended = child.wait() => return End::Exited(ended),
    }
    if tokio::time::timeout(STOP_TIMEOUT, child.wait())
        .await
        .is_ok()
    {
        return End::Stopped;
    }
    let _ = child.kill().await;
    End::Killed
}

/// The file of the running program. After an upgrade its path leads to nothing ("… (deleted)") or
/// to another version; on Linux this name still leads to the one that runs.
fn program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") {
        return Ok("/proc/self/exe".into());
    }
    std::env::current_exe()
}

/// A command that runs this program again, under the name of a server's program.
pub fn command(name: &str) -> io::Result<Command> {
    let mut command = Command::new(program()?);
    // The child exits when this pipe closes, so it never outlives this process.
    command.stdin(Stdio::piped()).kill_on_drop(true);
    // A process group of its own: Ctrl-C in the terminal reaches only this process, which then
    // stops the children in order. Lists of processes show them under the name of their program.
    command.process_group(0).arg0(name);
    Ok(command)
}

/// Starts a server and the thread that writes its log.
fn start(server: &Server, dir: &Disk) -> io::Result<(Child, Log)> {
    let (reader, writer) = io::pipe()?;
    // Checked first: without a log the server is not started.
    dir.open(&log(&server.name), Open::Create)?;
    let mut command = command(server.program())?;
    command
        .args(&server.args)
        .arg("--data")
        .arg(dir.path(&server.name))
        .stdout(writer.try_clone()?)
        .stderr(writer)
        // The plan says where a server listens, never the environment.
        .env_remove("KV_LISTEN")
        .env_remove("CTRLER_LISTEN")
        .env_remove("KV_CONFIG")
        .env_remove("CTRLER_CONFIG")
        .env_remove("KV_SENTINEL")
        .env_remove("KV_HTTP")
        .env_remove("CTRLER_HTTP");
    // In the operator's shell these are kvctl's own.
    for name in ["CA", "CERT", "KEY", "MODE"] {
        command.env_remove(format!("KV_TLS_{name}"));
        command.env_remove(format!("CTRLER_TLS_{name}"));
    }
    command.env_remove("KV_PASSWORD");
    for name in ["KV_SPARE", "CTRLER_SPARE"] {
        command.env_remove(name);
    }
    let child = command.spawn()?;
    Ok((child, Log::keep(dir.clone(), log(&server.name), reader)))
}

/// The output of a child, which a thread copies to its log file.
struct Log {
    /// The end of the output, at most [`TAIL_BYTES`] bytes.
    tail: Arc<Mutex<Vec<u8>>>,
    /// Resolves when all output is read.
    ended: oneshot::Receiver<()>,
}

impl Log {
    /// Copies the output until the child's end of the pipe is closed.
    #[expect(
        clippy::disallowed_methods,
        reason = "reads of a pipe block, and processes are real"
    )]
    fn keep(dir: Disk, name: String, mut from: PipeReader) -> Log {
        let tail = Arc::<Mutex<Vec<u8>>>::default();
        let (end, ended) = oneshot::channel();
        let kept = tail.clone();
        std::thread::spawn(move || {
            let mut chunk = vec![0; CHUNK];
            while let Ok(n @ 1..) = from.read(&mut chunk) {
                // If the disk is full these lines are lost, and the child runs on.
                let _ = append(&dir, &name, &chunk[..n]);
                let mut tail = lock(&kept);
                tail.extend_from_slice(&chunk[..n]);
                let surplus = tail.len().saturating_sub(TAIL_BYTES);
                tail.drain(..surplus);
            }
            let _ = end.send(());
        });
        Log { tail, ended }
    }

    /// The last lines of a child that has exited.
    async fn last_words(&mut self) -> Vec<String> {
        let _ = tokio::time::timeout(LAST_WORDS, &mut self.ended).await;
        let tail = lock(&self.tail);
        let text = String::from_utf8_lossy(&tail).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        let last = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        last.iter().map(|line| line.to_string()).collect()
    }
}

/// Appends to a log file. The file is opened by name each time, so it may be moved or removed: the
/// next lines start a new one.
fn append(dir: &Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut file = dir.open(name, Open::Create)?;
    let mut len = file.len()?;
    if len > 0 && len + bytes.len() as u64 > MAX_LOG {
        drop(file);
        dir.rename(name, &format!("{name}.old"))?;
        file = dir.open(name, Open::Create)?;
        len = 0;
    }
    file.write_all_at(bytes, len)
}

fn log(name: &str) -> String {
    format!("{name}.log")
}

/// The error with which a server exited: its last line.
fn reason(words: &[String]) -> Option<&str> {
    let last = words.last().map(String::as_str);
    last.filter(|line| line.starts_with(startup::ERROR_PREFIX))
}

/// What is printed when a server exits. `words`: the end of its log; `again`: its error is the same
/// as last time.
fn obituary(
    server: &Server,
    pid: u32,
    ended: io::Result<ExitStatus>,
    dir: &Disk,
    pause: Duration,
    words: &[String],
    again: bool,
) -> String {
    let how = match ended {
        Ok(status) => status.to_string(),
        Err(error) => format!("cannot be watched: {error}"),
    };
    let path: PathBuf = dir.path(&log(&server.name));
    let mut text = format!("{} (pid {pid}) ended: {how}", server.name);
    let ms = pause.as_millis();
    if again {
        text.push_str(&format!(", for the same reason; restarting it in {ms} ms"));
        return text;
    }
    for line in words {
        text.push_str(&format!("\n    {line}"));
    }
    text.push_str(&format!(
        "\n  its log is {}; restarting it in {ms} ms",
        path.display()
    ));
    text
}
