//! Power that fails, or servers that are suspended, at a chosen moment of the protocol or inside a
//! chosen disk operation.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::{Down, Fault, Member, Moment, Target};
use crate::sim::campaign::view;
use crate::sim::nodes::Key;
use ctrler_client::config::GroupId;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::disk::SimDiskOptions;
use world::random::random_u64;

/// How long a machine is without power after a failure at a chosen moment.
pub(super) const BLINK: Duration = Duration::from_millis(300);

impl Nemesis {
    pub(super) async fn moment(&self, running: &Running<'_>) {
        let long = running.long;
        match running.fault {
            Fault::PowerOffWhen {
                group,
                moment,
                skip,
            } => {
                if let Ok(key) = timeout(long, self.come(*group, *moment, *skip)).await {
                    self.works(running, self.any_up(&[key]));
                    self.machines.blink(key, BLINK).await;
                }
            }
            Fault::PauseWhen {
                group,
                moment,
                skip,
                still_ms,
            } => {
                if let Ok(key) = timeout(long, self.come(*group, *moment, *skip)).await {
                    self.suspend(running, &[key], ms(*still_ms)).await;
                }
            }
            Fault::PowerOffInside { nth, .. } => {
                self.power_off_inside(running, &running.hit, *nth, long)
                    .await;
            }
            Fault::PowerOffInsideWhen {
                group,
                moment,
                skip,
                nth,
            } => {
                if let Ok(key) = timeout(long, self.come(*group, *moment, *skip)).await {
                    self.power_off_inside(running, &[key], *nth, ms(2000)).await;
                }
            }
            Fault::PowerOffInRecovery { nth, .. } => {
                for key in &running.hit {
                    self.power_off_in_recovery(running, *key, *nth).await;
                }
            }
            Fault::LeaderChain { group, back_ms } => {
                let chain = self.leader_chain(running, *group, ms(*back_ms));
                let _ = timeout(long, chain).await;
            }
            Fault::AtMark { mark, nth, strike } => self.at_mark(running, mark, *nth, *strike).await,
            Fault::Barrage(strikes) => self.barrage(running, strikes).await,
            other => unreachable!("no fault of moments: {other:?}"),
        }
    }

    /// Waits until a member reports this moment, after `skip` reports of it, and returns its
    /// machine.
    async fn come(&self, group: GroupId, moment: Moment, skip: u64) -> Key {
        let mut moments = view::moments(group, moment);
        let mut left = skip;
        loop {
            match moments.recv().await {
                Some(key) if left == 0 => return key,
                Some(_) => left -= 1,
                None => std::future::pending().await,
            }
        }
    }

    /// Fails the power of each machine inside the `nth` change of its disk from now on. Has no
    /// effect when the disk does not get that far within `long`.
    async fn power_off_inside(&self, running: &Running<'_>, hit: &[Key], nth: u64, long: Duration) {
        for key in hit {
            let disk = self.machines.cluster.nodes.disk(*key);
            self.machines.disk_fails(*key);
            let (notify, mut crashed) = tokio::sync::mpsc::unbounded_channel();
            disk.on_crash(Some(Box::new(move || {
                let _ = notify.send(());
            })));
            disk.crash_at(nth);
            let went_off = timeout(long, crashed.recv()).await.is_ok();
            self.works(running, went_off);
            disk.on_crash(None);
            disk.clear_faults();
            self.machines.disk_works(*key);
            if went_off {
                disk.crashed();
                self.machines.blink(*key, BLINK).await;
            }
        }
    }

    async fn power_off_in_recovery(&self, running: &Running<'_>, key: Key, nth: u64) {
        let disk = self.machines.cluster.nodes.disk(key);
        let tear = |torn_overwrites| {
            disk.set_options(SimDiskOptions {
                torn_overwrites,
                ..disk.options()
            });
        };
        self.machines.hold(key, Down::Process).await;
        // An aborted task is dropped when it would run next.
        sleep(ms(1)).await;
        // A conversion overwrites the header of a former state file. A torn one is a lost state.
        if !disk.files().iter().any(|(name, _)| name.ends_with(".redb")) {
            tear(0.5);
        }
        self.machines.release(key);
        self.power_off_inside(running, &[key], nth, running.long)
            .await;
        tear(0.0);
    }

    /// Fails the power of the leader, and of every later leader once it has synced or committed
    /// something. Runs forever.
    async fn leader_chain(&self, running: &Running<'_>, group: GroupId, back: Duration) {
        let mut leads = view::moments(group, Moment::Leads);
        let mut synced = view::moments(group, Moment::Synced);
        let mut commits = view::moments(group, Moment::Commits);
        let mut victim = self.key(Target {
            group,
            member: Member::Leader,
        });
        loop {
            if let Some(key) = victim.take() {
                self.works(running, self.any_up(&[key]));
                let machines = self.machines.clone();
                // A task of its own: it comes back while its successors go down, and even when the
                // event ends before.
                world::sync::spawn(async move { machines.blink(key, back).await });
            }
            let Some(leader) = leads.recv().await else {
                return;
            };
            let deadly = match random_u64().is_multiple_of(2) {
                true => &mut synced,
                false => &mut commits,
            };
            while deadly.try_recv().is_ok() {}
            let dies = async { while deadly.recv().await.is_some_and(|key| key != leader) {} };
            // A leader that is deposed before that never gets there.
            let _ = timeout(ms(1500), dies).await;
            victim = Some(leader);
        }
    }
}
