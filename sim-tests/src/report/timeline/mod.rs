//! Renders the timeline of a run: one HTML page that works offline, from a file.

mod describe;
mod lanes;
mod ownership;
mod rows;
mod spans;
mod tables;
mod text;
mod view;
mod waits;

use super::keys::{self, concerned::Concerned, waits::Activity};
use super::replay::{replay_line, replay_plan_line, seeds};
use crate::campaign::record::Record;
use std::fmt::Write;
use text::{clip, escape, seconds};
use view::{Detail, View, view};
use waits::Waits;

/// Limit for the size of the page (bytes).
pub const LIMIT: usize = 5 << 20;
/// The part of the limit for text: message, options, events, operations of the violation.
const WORDS: usize = 1 << 20;
/// Longest message of a violation (characters).
const MESSAGE: usize = 32 << 10;

/// The page of a run. It depends only on the record.
pub fn page(record: &Record) -> String {
    let mut all = Activity::new(&record.spans, record.last_us());
    let concerned = match &record.violation {
        Some(violation) => Concerned::find(&all, &violation.message),
        None => Concerned::busiest(&all),
    };
    all.first = concerned.iter().flat_map(|it| &it.keys).cloned().collect();
    let waits = concerned.as_ref().map(|it| Waits::new(&all, it));
    let explanation = concerned.as_ref().map(|it| keys::about(&all, it));
    let (view, data) = fitting(record, &all, waits.as_ref());
    let mut page = String::with_capacity(data.len() + (64 << 10));
    page += "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n";
    page += "<meta name=\"viewport\" content=\"width=device-width\">\n";
    let _ = writeln!(page, "<title>{}</title>", escape(&title(record)));
    page += concat!("<style>\n", include_str!("page.css"), "</style>\n");
    page += "</head>\n<body>\n<header>\n";
    header(&mut page, record, &view, explanation.as_deref());
    page += "</header>\n";
    controls(&mut page, record, &view);
    page += "<div id=\"time\"><canvas id=\"axis\"></canvas></div>\n";
    page += "<canvas id=\"body\"></canvas>\n<div id=\"tip\"></div>\n";
    let _ = writeln!(
        page,
        "<script id=\"data\" type=\"application/json\">{data}</script>"
    );
    page += concat!(
        "<script>\n",
        include_str!("draw.js"),
        include_str!("spans.js"),
        include_str!("page.js"),
        "</script>\n</body>\n</html>\n"
    );
    page
}

/// The most detailed view of the run that fits, and its JSON.
fn fitting(record: &Record, all: &Activity, waits: Option<&Waits>) -> (View, String) {
    let mut detail = Detail {
        pieces: 1500,
        operations: 16_000,
    };
    loop {
        let view = view(record, all, waits, detail);
        // Within a script element only "<" could end the element or begin a comment.
        let data = serde_json::to_string(&view).unwrap_or_default();
        let data = data.replace('<', "\\u003c");
        if data.len() <= LIMIT - WORDS || detail.operations <= 100 {
            return (view, data);
        }
        detail.pieces = detail.pieces * 2 / 3;
        detail.operations = detail.operations * 2 / 3;
    }
}

fn title(record: &Record) -> String {
    let what = match &record.violation {
        Some(violation) => format!("{} violated", violation.invariant),
        None => "held".into(),
    };
    format!("{} · {what} · {}", seeds(&record.plan), record.test)
}

fn header(page: &mut String, record: &Record, view: &View, explanation: Option<&str>) {
    let (seed, test) = (seeds(&record.plan), escape(&record.test));
    let _ = match &record.violation {
        Some(violation) => writeln!(
            page,
            "<h1><span class=\"bad\">{} violated</span> at {} · {seed} of {test}</h1>",
            escape(&violation.invariant),
            seconds(violation.at_us)
        ),
        None => writeln!(
            page,
            "<h1><span class=\"good\">held</span> · {seed} of {test}</h1>"
        ),
    };
    let _ = writeln!(page, "<p class=\"soft\">{}</p>", escape(&summary(record)));
    if let Some(violation) = &record.violation {
        let message = clip(&violation.message, MESSAGE);
        let _ = writeln!(page, "<pre>{}</pre>", escape(&message));
    }
    if let Some(text) = explanation {
        let open = if record.violation.is_some() {
            " open"
        } else {
            ""
        };
        let _ = writeln!(
            page,
            "<details{open}><summary>What has happened to the keys</summary>\
             <pre class=\"lines\">{}</pre></details>",
            escape(&clip(text, MESSAGE))
        );
    }
    tables::violating(page, record);
    // The picture of a violation must be in sight when the page opens.
    let open = if record.violation.is_none() {
        " open"
    } else {
        ""
    };
    let _ = writeln!(
        page,
        "<details{open}><summary>The plan, and how to replay it</summary>"
    );
    for (what, line) in [
        ("as the seed draws it", replay_line(record)),
        ("exactly these events", replay_plan_line(record, "…/")),
    ] {
        let _ = writeln!(
            page,
            "<div class=\"replay\"><span>{what}</span><code>{}</code>\
             <button data-copy>copy</button></div>",
            escape(&line)
        );
    }
    page.push_str("<div class=\"two\">\n<details open>");
    page.push_str("<summary>Options that differ from the default</summary>\n");
    tables::options(page, record);
    page.push_str("</details>\n");
    tables::events(page, record, view);
    page.push_str("</div></details>\n");
    page.push_str(HELP);
}

const HELP: &str = "<details><summary>How to read the picture</summary>\n\
<p><b>Time</b> runs from left to right. Wheel: zoom at the pointer. Drag: move. Over the names on the \
left, or with Shift, the wheel scrolls. Keys: ← → + − 0 (whole run) v (violation). A click on a row of \
a table above, on a fault or on an operation leads there.</p>\n\
<p><b>A transaction's lane</b> is named by the last digits of its secret and by its coordinator's \
server. Grey: its coordinator lives. Amber and hatched: it has a place in a lock queue. Blue: it \
holds keys. Red: a lock or a place that has outlived its coordinator. The thin bars are its calls, \
and the ticks are entries and faults. An arrow leads from a waiter to the lock or the place that is \
in its way. <b>A key's lane</b> shows who holds it.</p>\n\
<p><b>A server's lane</b>: the strip on top is its role, in the colour of its term: full colour and \
white text, leader; pale, follower; hatched, candidate. Below it the line is the commit index and the \
area the applied one, on one scale for the group, stretched to what is shown. Grey and hatched: down. Small ticks at the \
bottom: starts (green), votes, snapshots and other rare events. A tint over a lane is a fault that \
hits this server.</p>\n\
<p><b>A shard's lane</b>: in full colour, the group that serves it; pale and hatched, a group that \
holds it without serving (arriving, frozen, held). Two full colours at one moment must never be.</p>\n\
<p><b>A client's lane</b>: an operation from call to answer, reads grey, writes blue; one that fades \
out was never answered, so it may have taken effect at any later moment or never; red belongs to the \
violation.</p></details>\n";

fn summary(record: &Record) -> String {
    let mut groups = std::collections::BTreeMap::new();
    for server in &record.servers {
        *groups.entry(server.group).or_insert(0) += 1;
    }
    let controllers = groups.remove(&0).unwrap_or(0);
    let mut sizes: Vec<String> = groups.values().map(|n: &i32| n.to_string()).collect();
    sizes.dedup();
    let mut text = format!(
        "{} simulated · {controllers} controllers, {} of {} · {} operations, {} answered · {} fault events",
        seconds(record.end_us),
        match groups.len() {
            1 => "1 group".into(),
            n => format!("{n} groups"),
        },
        sizes.join(" or "),
        record.summary.operations,
        record.summary.answered,
        record.plan.events.len(),
    );
    for (family, times) in &record.summary.faults {
        let _ = write!(text, " · {family} {times}");
    }
    if let Some(at) = record.healed_us {
        let _ = write!(text, " · healed at {}", seconds(at));
    }
    text
}

fn controls(page: &mut String, record: &Record, view: &View) {
    page.push_str("<nav><button id=\"all\">whole run</button>");
    if record.violation.is_some() {
        page.push_str("<button id=\"opening\">the violation</button>");
        page.push_str("<button id=\"violation\">its last second</button>");
        page.push_str("<button id=\"near\">0.1 s</button>");
    }
    if record.violation.is_none() && !view.waits.is_empty() {
        page.push_str("<button id=\"waits\">the longest wait</button>");
    }
    if record.healed_us.is_some() {
        page.push_str("<button id=\"heal\">around the healing</button>");
    }
    if !view.clients.is_empty() {
        page.push_str("<label>only key <input id=\"key\" size=\"14\"></label>");
        if record.operations.iter().any(|o| o.violating) {
            page.push_str(
                "<label><input type=\"checkbox\" id=\"only\"> only keys of the violation</label>",
            );
        }
    }
    page.push_str("<span class=\"soft\">wheel: zoom · drag: move · hover: details</span>");
    page.push_str("<button id=\"theme\">light / dark</button></nav>\n");
}

#[cfg(test)]
mod tests {
    use super::super::demo;
    use super::*;

    fn data(page: &str) -> serde_json::Value {
        let (_, rest) = page
            .split_once("<script id=\"data\" type=\"application/json\">")
            .expect("data");
        let (json, _) = rest.split_once("</script>").expect("an end");
        serde_json::from_str(json).expect("json")
    }

    #[test]
    fn everything_is_on_the_page() {
        let mut record = demo::record();
        record.summary.operations = 2;
        let page = page(&record);
        let data = data(&page);
        let count = |name: &str| data[name].as_array().map_or(0, Vec::len);
        assert_eq!(
            (count("servers"), count("shards"), count("clients")),
            (12, 6, 5)
        );
        assert_eq!(count("bands"), record.bands.len());
        assert_eq!(
            (&data["healed"], &data["violated"]),
            (&46_000_000.into(), &48_000_000.into())
        );
        let operations = data["clients"].as_array().expect("clients").iter();
        let operations: usize = operations
            .map(|c| c["operations"].as_array().map_or(0, Vec::len))
            .sum();
        assert_eq!(operations, record.operations.len());
        let leaders = record
            .points
            .iter()
            .filter(|p| p.kind == "role" && lanes::field(p, "role") == Some(3));
        let roles = data["servers"].as_array().expect("servers").iter();
        let roles = roles.flat_map(|s| s["roles"].as_array().expect("roles"));
        assert_eq!(roles.filter(|r| r["role"] == 3).count(), leaders.count());
        for part in [
            "I8 violated",
            "MADSIM_TEST_SEED=7 cargo sim",
            "client 4 get",
            "PowerCut",
            "2 operations",
        ] {
            assert!(page.contains(part), "no {part}");
        }
    }

    #[test]
    fn nothing_of_a_run_becomes_markup() {
        let page = page(&demo::record());
        assert!(!page.contains("<script>alert(1)") && !page.contains("</script><b>"));
        assert!(page.contains("&lt;/script&gt;&lt;script&gt;alert(1)"));
        // The page has two scripts of its own: the data and the program.
        assert_eq!(page.matches("</script").count(), 2);
        assert_eq!(page.matches("<script").count(), 2);
        assert!(!page.contains("http:") && !page.contains("https:"));
    }

    #[test]
    fn the_page_opens_at_the_waits_and_leads_from_the_waiter_to_the_holder() {
        let page = page(&keys::tests::record());
        let data = data(&page);
        assert_eq!(data["opening"], serde_json::json!([1_000_000, 3_000_000]));
        let section = &data["waits"][0];
        let lane = |end: &serde_json::Value| {
            let place = end[0].as_u64().expect("a lane") as usize;
            section["lanes"][place]["name"].as_str().expect("a name")
        };
        let arrows = section["arrows"].as_array().expect("arrows").iter();
        assert_eq!(
            Vec::from_iter(arrows.map(|it| (lane(&it["waiter"]), lane(&it["by"])))),
            [("T000002 · kv-2", "T000001 · kv-1")]
        );
        let commands = &data["activity"][1]["lanes"];
        assert_eq!(commands.as_array().map(Vec::len), Some(3));
        assert!(page.contains("&lt;/script&gt;k") && !page.contains("</script>k"));
    }

    #[test]
    fn the_same_record_gives_the_same_page() {
        assert_eq!(page(&demo::record()), page(&demo::record()));
    }

    #[test]
    fn a_power_cut_is_a_gap_in_every_lane() {
        let data = data(&page(&demo::record()));
        for server in data["servers"].as_array().expect("servers") {
            let cut = serde_json::json!([23_000_000, 26_000_000, true]);
            assert_eq!(server["down"], serde_json::json!([cut]));
            let inside = |r: &&serde_json::Value| {
                r["from"].as_u64() < Some(26_000_000) && r["to"].as_u64() > Some(23_000_000)
            };
            assert_eq!(
                server["roles"]
                    .as_array()
                    .expect("roles")
                    .iter()
                    .filter(inside)
                    .count(),
                0
            );
        }
    }

    #[test]
    fn a_moved_shard_never_has_two_servers() {
        let data = data(&page(&demo::record()));
        let holdings = data["shards"][0]["holdings"].as_array().expect("holdings");
        let serving: Vec<_> = holdings.iter().filter(|h| h["accepts"] == true).collect();
        let groups: Vec<_> = serving
            .iter()
            .map(|h| h["group"].as_u64().expect("a group"))
            .collect();
        assert_eq!(groups, [1, 1, 3, 3, 1]);
        assert!(
            serving
                .windows(2)
                .all(|w| w[0]["to"].as_u64() <= w[1]["from"].as_u64())
        );
        assert_eq!(data["shards"][0]["rows"], 2);
    }

    #[test]
    fn a_long_run_stays_below_the_limit_and_keeps_what_matters() {
        let mut record = demo::record();
        let template = record.operations[0].clone();
        for i in 0..60_000u64 {
            let mut more = template.clone();
            more.called_us = 3_000_000 + i * 800;
            more.returned_us = Some(more.called_us + 100);
            more.answer = "a long answer ".repeat(40);
            record.operations.push(more);
        }
        for i in 0..100_000u64 {
            let mut more = record.points[20].clone();
            (more.at_us, more.kind) = (i * 600, "commit".into());
            more.fields = vec![("index".into(), i)];
            record.points.push(more);
        }
        record.points.sort_by_key(|p| p.at_us);
        let spans = keys::tests::record().spans.into_iter();
        record.spans = spans.flat_map(|span| vec![span; 2000]).collect();
        record.violation.as_mut().expect("violated").message = "x<".repeat(1 << 20);
        let page = page(&record);
        assert!(page.len() <= LIMIT, "{} bytes", page.len());
        let data = data(&page);
        assert!(data["hidden"].as_u64() > Some(40_000));
        let operations = data["clients"].as_array().expect("clients").iter();
        let bad = operations.flat_map(|c| c["operations"].as_array().expect("operations"));
        assert_eq!(bad.filter(|o| o["bad"] == true).count(), 2);
        assert_eq!(data["shards"].as_array().map(Vec::len), Some(6));
    }

    #[test]
    fn an_empty_record_has_a_page() {
        let page = page(&Record::default());
        assert!(page.contains("held"));
        assert_eq!(data(&page)["servers"], serde_json::json!([]));
    }
}
