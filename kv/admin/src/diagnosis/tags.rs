//! Families of keys that keep paying for transactions across groups, which a hash tag would spare.

use super::words::time;
use super::{Check, Finding};
use ctrler::report::Family;
use std::collections::BTreeMap;
use std::time::Duration;

/// The least transactions of a family that are worth advice.
const LEAST_COUNT: u64 = 100;
/// The least time in which those transactions came.
const LEAST_TIME: Duration = Duration::from_secs(10);
/// The least transactions of a family for each second that are worth advice.
const LEAST_RATE: u64 = 1;

impl Finding {
    /// That of the family which pays most, among those that the leaders
    /// [have counted](crate::survey::Survey::families). It names keys, so no survey shows it.
    pub fn untagged(families: &[Family]) -> Option<Finding> {
        let mut sums = BTreeMap::<_, (u64, Duration)>::new();
        for family in families {
            let (count, lasted) = sums.entry(&family.prefix).or_default();
            *count = count.saturating_add(family.transactions);
            *lasted = Duration::from_millis(family.lasted_ms).max(*lasted);
        }
        sums.retain(|_, (count, lasted)| {
            *count >= LEAST_COUNT.max(LEAST_RATE * lasted.as_secs()) && *lasted >= LEAST_TIME
        });
        let (prefix, (count, lasted)) = sums.into_iter().max_by_key(|(_, sum)| *sum)?;
        let prefix = String::from_utf8_lossy(prefix);
        let problem = format!(
            "keys that begin with {prefix:?} were in {count} transactions across groups within {}. \
             Each took locks and three commits, where one commit would do within a group.",
            time(lasted)
        );
        let remedy = "Give the keys that are changed together a common {tag}, as in cart:{7}:items and \
             cart:{7}:total, or put the name of a queue in braces. That renames the keys. If they \
             cannot share one, leave this advice out:";
        let mend = (remedy, "kvctl doctor --ignore tag");
        Some(Finding::new(Check::Tag, &problem, mend))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn family(prefix: &'static str, transactions: u64, seconds: u64) -> Family {
        Family {
            prefix: prefix.into(),
            example: prefix.into(),
            transactions,
            lasted_ms: 1000 * seconds,
        }
    }

    #[test]
    fn only_a_family_that_keeps_paying_gets_advice() {
        let mut all = vec![
            family("burst:", 5000, 2),
            family("trickle:", 500, 3600),
            family("cart:", 60, 20),
        ];
        assert_eq!(Finding::untagged(&all), None);
        all.push(family("cart:", 60, 15));
        let problem = Finding::untagged(&all).expect("two groups add up").problem;
        assert!(problem.contains("\"cart:\" were in 120 "), "{problem}");
    }
}
