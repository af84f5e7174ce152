//! Servers that go down, restart, or are suspended.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::{Down, Fault};
use crate::sim::nodes::Key;
use std::time::Duration;
use tokio::time::sleep;

impl Nemesis {
    pub(super) async fn process(&self, running: &Running<'_>) {
        let (hit, long) = (&running.hit, running.long);
        match running.fault {
            Fault::Down { how, .. } => self.down(running, hit, *how, long).await,
            Fault::Dies { how, .. } => {
                self.works(running, true);
                for key in hit {
                    self.machines.bury(*key, *how).await;
                }
            }
            Fault::PowerCut => self.down(running, hit, Down::Power, long).await,
            Fault::Pause(_) => self.suspend(running, hit, long).await,
            Fault::Stutter {
                still_ms, goes_ms, ..
            } => {
                let since = world::clock::now();
                while since.elapsed() < long {
                    self.suspend(running, hit, ms(*still_ms)).await;
                    sleep(ms(*goes_ms)).await;
                }
            }
            Fault::CrashLoop { times, .. } => {
                let up = long / (*times as u32 + 1);
                for n in 0..*times {
                    let how = match n % 2 {
                        0 => Down::Power,
                        _ => Down::Process,
                    };
                    self.down(running, hit, how, up / 4).await;
                    sleep(up).await;
                }
            }
            Fault::Rolling { .. } => {
                let part = long / (hit.len() as u32).max(1);
                for key in hit {
                    self.down(running, &[*key], Down::Graceful, part / 2).await;
                    sleep(part / 2).await;
                }
            }
            other => unreachable!("no fault of processes: {other:?}"),
        }
    }

    /// Takes these machines down and starts them again after `long`, which includes the time that a
    /// graceful shutdown takes.
    pub(super) async fn down(&self, running: &Running<'_>, hit: &[Key], how: Down, long: Duration) {
        self.works(running, self.any_up(hit));
        let over = sleep(long);
        for key in hit {
            self.machines.hold(*key, how).await;
        }
        over.await;
        hit.iter().for_each(|key| self.machines.release(*key));
    }

    pub(super) async fn suspend(&self, running: &Running<'_>, hit: &[Key], long: Duration) {
        let any = hit.iter().any(|key| self.machines.is_well(*key));
        hit.iter().for_each(|key| self.machines.pause(*key));
        sleep(long).await;
        for key in hit {
            self.machines.unpause(*key);
        }
        self.works(running, any);
    }
}
