//! Removing entries with regard to the groups that read them, and giving pending ones up.

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, array, at_least, each, fail, int, tally};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::stream_groups::no_key_or_group;
use super::streams::{References, open, parse_id};
use crate::Reply;
use crate::collection::stream::{Id, Pending};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("xackdel", -6, "write fast", (1, 1, 1), "write stream fast", "8.2.0", "stream", "Acknowledge entries, and remove them")
        .like("8: X g|h keepref|delref|acked~ D")
        .using(&["RW update delete"]).dated().executed(Level(4), |cx| delete(cx, Some(&cx.args[1]))),
    command("xdelex", -5, "write fast", (1, 1, 1), "write stream fast", "8.2.0", "stream", "XDEL with regard to groups")
        .like("8: X keepref|delref|acked~ D")
        .using(&["RW delete"]).dated().executed(Level(4), |cx| delete(cx, None)),
    command("xnack", -7, "write fast", (1, 1, 1), "write stream fast", "8.8.0", "stream", "Give pending entries back to their group")
        .like("X g|h silent|fail|fatal D force?")
        .using(&["RW update"]).dated().executed(Level(4), give_back),
];

const NO_ENTRY: Reply = Reply::Integer(-1);

/// The words behind `IDS` and their number. The errors are for a wrong number, and too few words.
fn counted<'a>(
    options: &mut Options<'a>,
    [no_count, too_few]: [&str; 2],
) -> CommandResult<&'a [Bytes]> {
    let count = at_least(1, options.value()?, no_count)?;
    let ids = options.rest.split_off(..count as usize);
    ids.ok_or_else(|| Reply::error(too_few))
}

/// `XDELEX`, or with a group `XACKDEL`.
fn delete(cx: &Cx, acknowledged: Option<&Bytes>) -> CommandResult<Reply> {
    let mut stream = open(cx)?;
    let mut options = Options {
        rest: &cx.args[1 + usize::from(acknowledged.is_some())..],
    };
    let (mut references, mut ids) = (None, None);
    while let Some(option) = options.next() {
        match References::named(&option) {
            Some(named) if references.is_none() => references = Some(named),
            None if option == b"ids" => {
                let errors = [
                    "Number of IDs must be a positive integer",
                    "The `numids` parameter must match the number of arguments",
                ];
                ids = Some(counted(&mut options, errors)?);
            }
            _ => return syntax(),
        }
    }
    let ids = ids.ok_or_else(|| Reply::error("IDS option is required"))?;
    let (references, groups) = (references.unwrap_or(References::Keep), stream.groups()?);
    if !stream.stored.exists()
        || acknowledged.is_some_and(|name| groups.iter().all(|one| one.name != name))
    {
        return Ok(array(ids.iter().map(|_| NO_ENTRY)));
    }
    let (ids, before) = (
        ids.iter()
            .map(parse_id)
            .collect::<CommandResult<Vec<Id>>>()?,
        stream.len(),
    );
    let pending = stream.stored.index.len();
    let replies = each(ids, |id| {
        if let Some(group) = acknowledged
            && !stream.acknowledge(group, id)?
        {
            return Ok(NO_ENTRY);
        } else if !references.release(&mut stream, &groups, id)? {
            return Ok(Reply::Integer(2));
        }
        Ok(match stream.remove(id)? || acknowledged.is_some() {
            true => Reply::Integer(1),
            false => NO_ENTRY,
        })
    })?;
    if stream.len() < before {
        stream.save_as("xdel")?;
    } else if stream.stored.index.len() < pending {
        stream.save()?;
    }
    Ok(replies)
}

/// The entries go to the consumer whose name is empty, and count as idle since 1970.
fn give_back(cx: &Cx) -> CommandResult<Reply> {
    let (mut stream, group) = (open(cx)?, &cx.args[1]);
    if stream.group(group)?.is_none() {
        return Err(no_key_or_group(&cx.args[0], group, ""));
    }
    let mut options = Options {
        rest: &cx.args[2..],
    };
    let counts: fn(u64) -> u64 = match options.next().as_deref() {
        Some(b"silent") => |before| before.saturating_sub(1),
        Some(b"fail") => |before| before,
        Some(b"fatal") => |_| i64::MAX as u64,
        _ => return fail("mode must be SILENT, FAIL, or FATAL"),
    };
    let (mut ids, mut deliveries, mut forces) = (None, None, false);
    while let Some(option) = options.next() {
        match &option[..] {
            b"ids" => {
                let errors = [
                    "numids must be a positive integer",
                    "number of IDs doesn't match numids",
                ];
                ids = Some(counted(&mut options, errors)?);
            }
            b"retrycount" => match integer(options.value()?)? {
                ..0 => return fail("Invalid RETRYCOUNT value, must be >= 0"),
                count => deliveries = Some(count as u64),
            },
            b"force" => forces = true,
            _ => {
                return fail(format!(
                    "Unrecognized XNACK option '{}'",
                    option.escape_ascii()
                ));
            }
        }
    }
    let ids = ids.ok_or_else(|| Reply::error("syntax error, expected IDS keyword"))?;
    let count = tally(
        ids.iter()
            .map(parse_id)
            .collect::<CommandResult<Vec<Id>>>()?,
        |id| {
            let before = match stream.pending(group, id)? {
                Some(pending) => pending.deliveries,
                None if forces && stream.entry(id)?.is_some() => 0,
                None => return Ok(false),
            };
            let deliveries = deliveries.unwrap_or(counts(before));
            stream
                .put_pending(
                    group,
                    &Pending {
                        id,
                        deliveries,
                        ..Pending::default()
                    },
                )
                .map(|()| true)
        },
    )?;
    if count > 0 {
        stream.put_consumer(group, &Bytes::new(), cx.unix_ms())?;
        stream.save()?;
    }
    Ok(int(count))
}

#[cfg(test)]
mod tests {
    use crate::memory::Memory;
    use crate::testing::{check, run};

    /// Four entries. The group `g` has read three of them, and `h` two.
    fn read_by_two_groups() -> Memory {
        let mut db = Memory::default();
        (1..=4).for_each(|id| drop(run(&mut db, &format!("xadd x {id} a b"))));
        for (group, count) in [("g", 3), ("h", 2)] {
            run(&mut db, &format!("xgroup create x {group} 0"));
            run(
                &mut db,
                &format!("xreadgroup group {group} c count {count} streams x >"),
            );
        }
        db
    }

    #[test]
    fn an_entry_stays_until_every_group_has_acknowledged_it() {
        let db = &mut read_by_two_groups();
        check(
            db,
            "xackdel x g acked ids 3 1 3 4 => [2 2 -1]; xackdel x h acked ids 2 1 2 => [1 2]",
        );
        check(
            db,
            "xtrim x acked maxlen 0 => 0; xack x g 2 => 1; xtrim x maxlen 0 acked => 1; xlen x => 2",
        );
    }

    #[test]
    fn delref_takes_an_entry_out_of_all_groups() {
        let db = &mut read_by_two_groups();
        check(
            db,
            "xdelex x delref ids 2 1 9 => [1 -1]; xack x g 1 => 0; xdelex x ids 1 3 => [1]; xack x g 3 => 1",
        );
        check(
            db,
            "xadd x delref maxlen 1 5 a b => 5-0; xack x h 2 => 0; xread streams x + => [[x [[5-0 [a b]]]]]",
        );
    }

    #[test]
    fn an_entry_that_is_given_back_is_claimed_before_new_ones() {
        let db = &mut read_by_two_groups();
        db.unix_ms = 100;
        check(
            db,
            "xclaim x g c 0 1 3 justid => [1-0 3-0]; xnack x g silent ids 2 2 4 => 1",
        );
        check(
            db,
            "xreadgroup group g d claim 50 streams x > => [[x [[2-0 [a b] 100 0] [4-0 [a b] 0 0]]]]",
        );
        check(db, "xreadgroup group g e claim 50 streams x > => nil");
    }

    #[test]
    fn a_stream_of_redis_8_8_is_restored_with_what_was_given_back() {
        // Two entries: one was read and given back, and one was added with IDMP.
        let hex = "1b01100000000000000001000000000000000131310000000f00020100010101816102000102010001000181620204010201\
            f4376050d0a201000009dfff028162020401ff0281000001a2d0506038000101000002010167010101010000000000000001\
            0000000000000001000000000000000001010163ba5f50d0a2010000ba5f50d0a20100000001000000000000000100000000\
            00000001406440640001000e00be599589d28b6cff";
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
        let payload = (0..hex.len()).step_by(2).map(byte).collect();
        let db = &mut Memory::default();
        crate::testing::run_words(db, &["restore".into(), "x".into(), "0".into(), payload]);
        check(
            db,
            "xlen x => 2; xclaim x g c 0 1-1 justid => [1-1]; xack x g 1-1 => 1",
        );
    }
}
