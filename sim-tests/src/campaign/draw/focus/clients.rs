//! Focused plans about what clients report when they get no answer.

use super::super::Drawing;
use super::super::templates::leader;
use super::{GROUP, node};
use crate::campaign::fault::{Down, Fault, Scope};
use crate::campaign::plan::Work;

impl Drawing {
    /// Impatient clients on a bad network. Each write that fails must say truly whether it may have
    /// taken effect. There are many keys, so that each has few writes of unknown outcome.
    pub(super) fn timeouts(&mut self) {
        let options = &mut self.options;
        (options.work, options.keys) = (Work::Appends, 40);
        (options.clients, options.depth, options.redis) = (2, 3, 2);
        options.deadline_ms = self.draw.pick(&[400, 1200, 2500]);
        self.always(Fault::Messages {
            scope: Scope::Clients,
            drop_ppm: 50_000,
            duplicate_ppm: 0,
            delay_ppm: 100_000,
            latest_ms: 500,
            reset_ppm: 30_000,
            flip_ppm: 0,
        });
        for at in self.times(1500, 3000) {
            let (who, how, hears) = (leader(GROUP), Down::Process, true);
            let fault = match self.draw.between(0, 2) {
                0 => Fault::Down { who, how },
                1 => Fault::OneWay { who, hears: false },
                _ => Fault::CutFromClients { who, hears },
            };
            self.add(at, 1400, fault);
        }
    }

    /// Answers are lost, an hour passes, and another client's new session drops the old ones before
    /// the writes are repeated.
    pub(super) fn expiring_sessions(&mut self) {
        let options = &mut self.options;
        (options.work, options.keys, options.shards) = (Work::Appends, 16, 1);
        (options.visitor, options.load_ms) = (true, 12_000);
        for at in self.times(1200, 2000) {
            for who in [1, 2, 3].map(|place| node(GROUP, place)) {
                self.add(at, 200, Fault::CutFromClients { who, hears: true });
                self.add(
                    at + 200,
                    0,
                    Fault::ClockJump {
                        who,
                        by_ms: 4_000_000,
                    },
                );
            }
        }
    }
}
