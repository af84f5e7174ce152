//! The autopilot in words.

use crate::Io;
use crate::backup::utc;
use crate::table::{Table, count, folded, shown_bytes, size};
use ctrler::autopilot::{Entry, Mode, Overview};
use ctrler_client::config::GroupId;
use kv_admin::diagnosis::time;

/// When a new group gets its shards.
pub(crate) const PACE: &str = "the autopilot moves shards, a few at a time, once all members of \
                               both groups have been healthy for a minute";

/// When the leaders move into the preferred zone.
pub(super) const LEADERS_PACE: &str = "one leader moves every 10 s, once its group's member in that zone has been healthy for a minute";

/// A text of a server, which a terminal must not obey.
fn plain(text: &str) -> String {
    shown_bytes(text.as_bytes())
}

pub(super) fn groups(all: &[GroupId]) -> String {
    let name = |group: &GroupId| match group {
        0 => "controllers".to_owned(),
        group => format!("group {group}"),
    };
    all.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub(super) fn headline(overview: &Overview) -> String {
    let settings = overview.settings;
    let mut line = format!("autopilot {}", settings.mode.name());
    if settings.mode != Mode::Off {
        line += &format!(": replaces a member after {}", time(settings.replace_after));
        if let Some(kept) = settings.keeps {
            line += &format!("; forms groups beyond {}", count(kept as usize, "spare"));
        }
        if settings.grows {
            line += "; grows at 70 % of the quotas";
        }
        if let Some(zone) = &overview.preferred_zone {
            line += &format!("; keeps leaders in the zone {}", plain(zone));
        }
    }
    line
}

pub(super) fn entry(entry: &Entry) -> String {
    let (at, text) = (
        utc::readable(entry.unix_ms.max(0) as u64),
        plain(&entry.text),
    );
    format!(
        "{at}  {}{text}",
        if entry.is_dry { "(dry run) " } else { "" }
    )
}

/// What it does for some groups, and what it waits for.
pub(super) fn doings(overview: &Overview, is_meant: impl Fn(GroupId) -> bool) -> Vec<String> {
    let copies = overview.copies.iter().filter(|(id, _)| is_meant(*id));
    let unless = match overview.settings.mode {
        Mode::On => "",
        Mode::Dry | Mode::Off => ", if that is a learner already; otherwise when it is on again",
    };
    let copying =
        |(id, to): &(_, String)| format!("{}: copying to {}{unless}", groups(&[*id]), plain(to));
    let copies = copies.map(copying);
    let waits = overview.outlook.waits.iter();
    let waits = waits.filter(|of| is_meant(of.group));
    let waits = waits.map(|of| format!("{}: waiting, {}", groups(&[of.group]), plain(&of.text)));
    copies.chain(waits).collect()
}

/// The drains and the new groups that were asked for, and a preferred zone that has no effect.
pub(super) fn orders(overview: &Overview) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(zone) = &overview.preferred_zone
        && overview.settings.mode != Mode::On
    {
        lines.push(format!(
            "leaders prefer the zone {}, but none moves until `kvctl autopilot on`",
            plain(zone)
        ));
    }
    for drain in &overview.drains {
        let end = drain
            .ends_in
            .map(|left| format!(" for another {}", time(left)));
        let (machine, end) = (plain(&drain.machine), end.unwrap_or_default());
        lines.push(match drain.groups.as_deref() {
            Some([]) => format!("{machine} is drained{end}"),
            Some(left) => format!(
                "{machine} is to be drained{end}; still there: {}",
                groups(left)
            ),
            None => format!("{machine} is to be drained{end}"),
        });
    }
    lines.extend(
        overview
            .forming
            .map(|group| format!("group {group} is being formed")),
    );
    if let wanted @ 1.. = overview.wanted_groups {
        lines.push(format!(
            "asked for: {}",
            count(wanted as usize, "new group")
        ));
    }
    lines
}

pub(crate) fn print(overview: &Overview, io: &mut Io<'_>) -> std::io::Result<()> {
    writeln!(io.out, "{}", folded("", &headline(overview)))?;
    let mut table = Table::new(&["SPARE", "PROGRAM", "ZONE", "MACHINE", "DISK", "STATE"]);
    for spare in &overview.spares {
        let server = &spare.server;
        table.row(vec![
            plain(&server.address),
            if spare.is_controller { "ctrler" } else { "kv" }.into(),
            plain(if server.zone.is_empty() {
                "-"
            } else {
                &server.zone
            }),
            plain(&server.machine),
            match server.capacity {
                u64::MAX => "?".into(),
                bytes => size(bytes),
            },
            plain(spare.obstacle.as_deref().unwrap_or("ready")),
        ]);
    }
    let mut lines = Vec::new();
    match overview.spares.is_empty() {
        true => lines.push("no spares".to_owned()),
        false => table.print(io.out, "  ")?,
    }
    lines.extend(
        overview
            .outlook
            .missing
            .iter()
            .map(|(id, address, absence)| {
                format!(
                    "{}: {} is missing for {}",
                    groups(&[*id]),
                    plain(address),
                    time(*absence)
                )
            }),
    );
    lines.extend(doings(overview, |_| true));
    lines.extend(orders(overview));
    if overview.unconfirmed > 0 {
        lines.push("a controller was replaced; see `kvctl doctor`".to_owned());
    }
    lines.extend(overview.log.iter().map(entry));
    (lines.iter()).try_for_each(|line| writeln!(io.out, "{}", folded("  ", line)))
}
