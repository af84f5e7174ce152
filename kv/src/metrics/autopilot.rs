//! The metrics of the autopilot. Only the leader of the controllers has values for them.

use super::sheet::Sheet;
use ctrler::autopilot::{Mode, Overview};
use std::collections::BTreeMap;

pub(super) fn add(sheet: &mut Sheet, overview: Option<Overview>) {
    let Some(overview) = overview else {
        return;
    };
    let modes = sheet.gauge(
        "holdfast_autopilot_mode",
        "1 for the mode of the autopilot.",
    );
    for mode in [Mode::Off, Mode::Dry, Mode::On] {
        modes.whole(&[("mode", mode.name())], mode == overview.settings.mode);
    }
    let help = "1 if the machines run `holdfast start`.";
    (sheet.gauge("holdfast_autopilot_supervised", help)).whole(&[], overview.is_supervised);
    let spares = sheet.gauge(
        "holdfast_autopilot_spares",
        "Servers that wait for a group.",
    );
    for (program, is_controller) in [("kv", false), ("ctrler", true)] {
        let own = overview
            .spares
            .iter()
            .filter(|one| one.is_controller == is_controller);
        spares.whole(&[("program", program)], own.count());
    }
    sheet
        .gauge(
            "holdfast_autopilot_copies",
            "Servers that are becoming members of a group.",
        )
        .whole(&[], overview.copies.len());
    let mut causes = BTreeMap::from([("no-spare", 0)]);
    for wait in &overview.outlook.waits {
        *causes.entry(&wait.cause).or_default() += 1;
    }
    let waits = sheet.gauge(
        "holdfast_autopilot_waits",
        "Groups that it cannot help now.",
    );
    for (cause, count) in causes {
        waits.whole(&[("cause", cause)], count);
    }
}
