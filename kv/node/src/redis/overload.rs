//! The lines of INFO about admission control and the account of memory. They are those of the whole
//! server, and CONFIG RESETSTAT does not clear them.

use world::account::{Account, Use};
use world::admission::{Gate, Work};

/// The lines of the section Stats.
pub(super) fn work_lines(gate: &Gate) -> Vec<String> {
    let lines = |(work, name)| {
        let counts = gate.counts(work);
        [
            format!("admitted_{name}:{}", counts.admitted),
            format!("waiting_{name}:{}", counts.waiting),
            format!("refused_{name}:{}", counts.refused),
            format!("stalled_{name}:{}", counts.stalled),
        ]
    };
    Work::ALL.into_iter().flat_map(lines).collect()
}

/// The lines of the section Memory.
pub(super) fn memory_lines(account: &Account) -> Vec<String> {
    let mut lines = vec![
        format!("charged_memory:{}", account.used()),
        format!("charged_memory_limit:{}", account.limit()),
        format!("waiting_charges:{}", account.waiting()),
        format!("refused_charges:{}", account.refused()),
    ];
    let line = |(of, name)| format!("charged_memory_{name}:{}", account.used_for(of));
    lines.extend(Use::ALL.map(line));
    lines
}
