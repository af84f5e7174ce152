//! Judges what one subscriber has heard, by what was published.

use crate::serial::End;
use std::collections::BTreeSet;

/// A message. Its number is its place among all.
#[derive(Clone, Debug)]
pub struct Sent {
    /// Its channel.
    pub channel: usize,
    /// When it was published.
    pub called: u64,
    /// What its publisher was told, and when.
    pub end: End,
    /// It is in no transaction. One that is may reach its shard after the reply.
    pub is_alone: bool,
    /// A later one waits for it even then. The notification of another key does not.
    pub is_ordered: bool,
}

/// One subscription, until its connection has ended.
#[derive(Clone, Debug)]
pub struct Heard {
    /// When it was asked for.
    pub called: u64,
    /// When it was confirmed.
    pub confirmed: u64,
    /// The numbers of its messages, as they came.
    pub messages: Vec<usize>,
}

/// The error names a message that is wrong or missing.
pub fn check(sent: &[Sent], heard: &Heard) -> Result<(), String> {
    let is_done_by = |message: &Sent, time| matches!(message.end, End::Done(at) if at < time);
    let mut seen = BTreeSet::new();
    for &number in &heard.messages {
        let message = sent
            .get(number)
            .filter(|message| !matches!(message.end, End::Refused));
        let message = message.ok_or(format!("message {number} was not published"))?;
        if !seen.insert(number) {
            return Err(format!("message {number} has come twice"));
        }
        if message.is_alone && is_done_by(message, heard.called) {
            return Err(format!("message {number} is older than the subscription"));
        }
        let is_owed = |other: &Sent| {
            other.channel == message.channel
                && other.is_ordered
                && other.called > heard.confirmed
                && is_done_by(other, message.called)
        };
        if let Some(missing) = (0..sent.len()).find(|n| is_owed(&sent[*n]) && !seen.contains(n)) {
            let later = heard.messages.contains(&missing);
            let fate = if later { "comes later" } else { "never comes" };
            let channel = message.channel;
            return Err(format!(
                "message {missing} is missing before {number} in channel {channel}, and {fate}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_wrong_delivery_is_named() {
        let ends = [
            End::Done(1),
            End::Done(11),
            End::Refused,
            End::Unknown,
            End::Done(41),
        ];
        let message = |(n, end): (u64, End)| Sent {
            channel: 0,
            called: 10 * n,
            end,
            is_alone: true,
            is_ordered: true,
        };
        let sent: Vec<_> = (0..).zip(ends).map(message).collect();
        let judge = |messages: &[usize]| {
            check(
                &sent,
                &Heard {
                    called: 2,
                    confirmed: 3,
                    messages: messages.to_vec(),
                },
            )
        };
        for right in [&[1][..], &[1, 4], &[1, 3, 4], &[1, 4, 3]] {
            assert_eq!(judge(right), Ok(()));
        }
        for (wrong, why) in [
            ([0, 1], "older"),
            ([1, 1], "twice"),
            ([1, 2], "not published"),
            ([4, 1], "1 is missing"),
        ] {
            assert!(
                judge(&wrong).is_err_and(|error| error.contains(why)),
                "{wrong:?}"
            );
        }
    }
}
