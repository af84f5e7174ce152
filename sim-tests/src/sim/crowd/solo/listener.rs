//! A second connection of a soloist. It subscribes to its channels, caches its keys, and `WATCH`es
//! them.

use super::super::chance::{one_in, pick};
use super::super::line::{Line, encoded};
use super::super::scene::{Scene, Server, User};
use super::super::words::{strings, words};
use super::author::NEWS;
use super::model::{Messages, Worlds, hear};
use crate::sim::RedisPort;
use crate::sim::conditions::{Groups, Since, Wait, has_overflowed};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_redis::{Keyspace, Reply};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::sleep;

/// The options of `CLIENT TRACKING`, and how keys are read with them. `#` is the keys.
const CACHES: &[(&str, &str)] = &[
    ("", "EXISTS #"),
    ("", "MULTI;EXISTS #;EXEC"),
    ("", "EVAL return(redis.call('exists',unpack(ARGV))) 0 #"),
    (
        "",
        "CLIENT TRACKING OFF;MULTI;CLIENT TRACKING ON;EXISTS #;EXEC",
    ),
    (" OPTIN", "CLIENT CACHING YES;EXISTS #"),
    (" OPTIN", "CLIENT CACHING YES;MULTI;EXISTS #;EXEC"),
    (" OPTIN", "MULTI;CLIENT CACHING YES;EXISTS #;EXEC"),
    (" OPTOUT", "CLIENT CACHING NO;ECHO between;MGET #"),
    (" BCAST PREFIX #", "ECHO nothing"),
];

pub(super) struct Listener {
    line: Line,
    opened: u64,
    read: &'static str,
    pub(super) messages: Messages,
    /// The last place that it has heard of each unit's [`NEWS`].
    news: BTreeMap<Bytes, u8>,
    /// The keys that it has read and watches.
    probed: Vec<Bytes>,
    /// Those that were invalidated since. `None`: all were.
    stale: Option<BTreeSet<Bytes>>,
    /// All that ever were, unless its keys are tracked only after they were read. Then it is told
    /// of any that may have changed meanwhile.
    pub(super) invalidated: BTreeSet<Bytes>,
    /// What excuses a needless invalidation, and a needless abort.
    pub(super) late_echo: Since,
    large_trim: Since,
}

impl Listener {
    pub(super) async fn open(scene: &Scene, server: Server, prefix: &str) -> Option<Listener> {
        let (options, read) = pick(CACHES);
        let mut listener = Listener {
            line: Line::open(scene, RedisPort::Proxy, User::Admin, 0, server).await?,
            opened: now_us(),
            read,
            messages: Messages::new(),
            news: BTreeMap::new(),
            probed: Vec::new(),
            stale: None,
            invalidated: BTreeSet::new(),
            late_echo: Since::now(
                "tracking: an echo is late, so all keys of the write are invalidated",
            ),
            large_trim: Since::now("expiry: pages that were cut off are freed"),
        };
        let mut lines = format!(
            "HELLO 3;SUBSCRIBE #C0 #C1;SSUBSCRIBE #C0;SSUBSCRIBE #C1;CLIENT TRACKING ON{options}"
        );
        if scene.crowd.notifies {
            lines += ";PSUBSCRIBE __keyspace@0__:#*";
        }
        listener.ask(scene, &lines.replace('#', prefix)).await?;
        Some(listener)
    }

    /// The last reply to commands that semicolons separate. `None`: it has failed for a reason.
    async fn ask(&mut self, scene: &Scene, lines: &str) -> Option<Reply> {
        // A subscription has no reply, unless it fails.
        let lines = lines.split(';').chain(["ECHO end"]);
        let requests = Vec::from_iter(lines.map(|line| encoded(&words(line))));
        let (called, mut last) = (now_us(), Reply::Null);
        let _ = self.line.connection.send(&requests).await;
        loop {
            let wait = self.line.wait(scene, now_us());
            let reply = self.line.reply(wait, Wait::is_hopeless).await;
            let is_read = reply != Some(Reply::bulk("end"));
            self.take_pushes();
            if reply.is_none() && has_overflowed(Groups::ALL, self.opened) {
                return None;
            }
            match self.line.outcome(scene, called, reply).ok()? {
                Reply::Error(text) if scene.may_have_lost(&text, called) => return None,
                Reply::Error(text) => panic!("I59: {requests:?} is answered {text}"),
                reply if is_read => (last, self.stale) = (reply, self.stale_after_a_reply()),
                _ => return Some(last),
            }
        }
    }

    /// An invalidation that has come before the reply to a read does not count.
    fn stale_after_a_reply(&mut self) -> Option<BTreeSet<Bytes>> {
        match self.probed.is_empty() {
            true => Some(BTreeSet::new()),
            false => self.stale.take(),
        }
    }

    fn take_pushes(&mut self) {
        for push in std::mem::take(&mut self.line.connection.pushes) {
            match &strings(&push)[..] {
                [kind, .., channel, payload] if kind.ends_with(b"message") => {
                    if let [unit @ .., place] = &payload[..]
                        && unit.starts_with(NEWS.as_bytes())
                    {
                        assert!(
                            self.news.insert(payload.slice_ref(unit), *place) < Some(*place),
                            "I59: {payload:?} comes behind a later message of its transaction"
                        );
                    }
                    hear(&mut self.messages, *kind == "message", channel, payload)
                }
                [kind] if *kind == "invalidate" => self.stale = None,
                [kind, keys @ ..] if *kind == "invalidate" => {
                    let keys = || keys.iter().copied().cloned();
                    self.stale.iter_mut().for_each(|stale| stale.extend(keys()));
                    let is_late = ["EVAL", "MULTI;CLIENT"].map(|it| self.read.contains(it));
                    self.invalidated
                        .extend(keys().filter(|_| !is_late.contains(&true)));
                }
                _ => {}
            }
        }
    }

    /// Takes the messages that have come. `None`: its connection has ended.
    pub(super) async fn listen(&mut self, scene: &Scene) -> Option<Wait> {
        self.ask(scene, "ECHO more").await?;
        Some(Wait::new(Some(self.line.machine)))
    }

    /// Reads and watches keys, which the soloist's next commands may change.
    pub(super) async fn probe(&mut self, scene: &Scene, keys: Vec<Bytes>) -> Option<()> {
        let names = Vec::from_iter(keys.iter().map(|key| key.escape_ascii().to_string())).join(" ");
        self.probed.clear();
        self.ask(scene, &self.read.replace('#', &names)).await?;
        self.probed = keys;
        self.ask(scene, &format!("WATCH {names}")).await.map(drop)
    }

    /// Checks that it hears of the changes since, and that they alone abort its `EXEC`.
    pub(super) async fn judge(&mut self, scene: &Scene, worlds: &mut Worlds) -> Option<()> {
        let lines = if one_in(2) {
            "MULTI;EXEC"
        } else {
            "MULTI;EXISTS #;EXEC"
        };
        let lines = lines.replace('#', &self.probed[0].escape_ascii().to_string());
        let is_aborted = !matches!(self.ask(scene, &lines).await?, Reply::Array(_));
        if worlds.doubts() > 0 {
            return Some(());
        }
        let (keys, changed) = (&self.probed, format!("{:?}", worlds.all[0].changed));
        worlds.all.retain_mut(|world| {
            let mut changes = keys.iter().filter_map(|key| world.changed.get(key));
            // The manual allows a needless abort for an absent key, and after a large trim.
            let may_abort = changes.clone().next().is_some()
                || keys.iter().any(|key| world.memory.stat(key) == Ok(None))
                || self.large_trim.was_hit();
            if is_aborted {
                may_abort
            } else {
                !changes.any(|is_certain| *is_certain)
            }
        });
        assert!(
            !worlds.all.is_empty(),
            "I59: EXEC after WATCH {keys:?} aborts: {is_aborted}, and these have changed: {changed}"
        );
        let mut due = keys.clone();
        due.retain(|key| (worlds.all.iter()).all(|world| world.stale.contains(key)));
        let wait = Wait::new(Some(self.line.machine));
        while (self.stale.as_ref()).is_some_and(|stale| !due.iter().all(|key| stale.contains(key)))
        {
            wait.check(|| format!("{due:?} are still cached after {} (I59)", self.read));
            sleep(between(1, 30)).await;
            self.listen(scene).await?;
        }
        Some(())
    }
}
