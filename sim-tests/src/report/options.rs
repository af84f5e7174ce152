//! A plan as a list, for the text and for the page of a report.

use super::replay::seeds;
use crate::campaign::plan::{Options, Plan};
use serde_json::{Value, json};

/// The options of a plan that differ from the default, as names and values.
pub fn options(plan: &Plan) -> Vec<(String, String)> {
    let mut all = Vec::new();
    differences(
        "",
        &json!(plan.options),
        &json!(Options::default()),
        &mut all,
    );
    all
}

fn differences(name: &str, own: &Value, usual: &Value, all: &mut Vec<(String, String)>) {
    match own {
        _ if own == usual => {}
        Value::Object(parts) => {
            for (part, value) in parts {
                let name = format!("{name}.{part}");
                differences(name.trim_start_matches('.'), value, &usual[part], all);
            }
        }
        _ => all.push((name.into(), own.to_string())),
    }
}

/// A plan for people: its seed, the options that differ from the default, and its faults.
pub fn plan_text(plan: &Plan) -> String {
    let mut text = format!("{}\noptions that differ from the default\n", seeds(plan));
    let options = options(plan).into_iter();
    text.extend(options.map(|(name, value)| format!("  {name}: {value}\n")));
    text += &format!("faults ({})\n", plan.events.len());
    text.extend(plan.events.iter().map(|event| format!("  {event}\n")));
    text
}

#[test]
fn only_what_differs_is_listed() {
    let mut plan = Plan::default();
    assert_eq!(options(&plan), []);
    (plan.options.clients, plan.options.crowd.teams) = (0, 2);
    plan.options.sites.insert("call: it is lost".into(), 40);
    let each = options(&plan).into_iter();
    assert_eq!(
        Vec::from_iter(each.map(|(name, value)| format!("{name}={value}"))),
        ["clients=0", "crowd.teams=2", "sites.call: it is lost=40"]
    );
}
