//! The commands of an operator of supervised machines. Each is repeated until it succeeds.

use super::fleet::Fleet;
use crate::campaign::fault::Down;
use ctrler::autopilot::{self, Mode, Order, Tuning};
use ctrler_client::Client;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::sync::lock;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(2);
/// Time limit of one command.
const ASK: Duration = Duration::from_secs(10);

struct Operator {
    fleet: Arc<Fleet>,
    is_tuned: bool,
    has_added: bool,
    /// The name under which a machine is drained.
    drained: Option<String>,
}

/// Gives the orders that the plan's steps ask for, until it is aborted.
pub(super) async fn run(fleet: Arc<Fleet>) {
    let mut operator = Operator {
        fleet,
        is_tuned: false,
        has_added: false,
        drained: None,
    };
    loop {
        sleep(PAUSE).await;
        if let Some(ctrlers) = operator.fleet.controllers() {
            operator.round(&ctrlers).await;
        }
    }
}

async fn order(ctrlers: &Client, order: Order) -> bool {
    autopilot::order(ctrlers, order, ASK).await.is_ok()
}

impl Operator {
    async fn round(&mut self, ctrlers: &Client) {
        let (wants_group, retired, is_healed) = {
            let known = lock(&self.fleet.known);
            (known.wants_group, known.retired, known.is_healed)
        };
        if !self.is_tuned {
            self.is_tuned = order(ctrlers, self.tuning(Mode::On)).await;
            return;
        }
        if wants_group && !self.has_added {
            self.has_added = order(ctrlers, Order::AddGroups(1)).await;
        }
        if let Some(number) = retired {
            self.drain(ctrlers, number).await;
        }
        // After two failed copies a group rests for an hour, unless the autopilot is turned off.
        if is_healed
            && let Ok(overview) = autopilot::overview(ctrlers, 0, ASK).await
            && (overview.outlook.waits.iter()).any(|wait| wait.cause == "resting")
        {
            self.is_tuned = false;
            order(ctrlers, self.tuning(Mode::Off)).await;
        }
    }

    fn tuning(&self, mode: Mode) -> Order {
        Order::Tune(Tuning {
            mode,
            replace_after: Some(Duration::from_secs(self.fleet.supervised.replace_after_s)),
            ..Tuning::default()
        })
    }

    /// Drains a machine unless it is dead, and turns it off when no group needs it any more.
    async fn drain(&mut self, ctrlers: &Client, number: usize) {
        let machine = self.fleet.machines[number - 1].clone();
        let state = machine.state();
        if state.is_dead {
            return;
        }
        let Some(name) = self.drained.clone() else {
            if let Some(name) = state.status.address.map(|it| it.to_string())
                && order(ctrlers, Order::Drain(name.clone(), None)).await
            {
                self.drained = Some(name);
            }
            return;
        };
        let Ok(overview) = autopilot::overview(ctrlers, 0, ASK).await else {
            return;
        };
        let drain = overview.drains.iter().find(|it| it.machine == name);
        let is_done = drain.is_some_and(|it| it.groups.as_ref().is_some_and(Vec::is_empty));
        if is_done && machine.hold() {
            lock(&machine.state).is_dead = true;
            self.fleet.down(&machine, Down::Power).await;
        }
    }
}
