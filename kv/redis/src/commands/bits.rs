//! Commands on the bits of a value. The first bit is the highest one of the first byte; bits beyond
//! the end are 0.

use super::base::arguments::{Call, Parsed, integer, syntax};
use super::base::op::{BitOperation, Op, Read, Span, Write, read};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::channels::Classes;
use crate::level::PRECISE_WATCHES;
use crate::limits::{clamped, range, too_long};
use crate::{Keyspace, KeyspaceMut, MAX_STRING, Reply, number};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("bitcount", -2, "readonly", (1, 1, 1), "read bitmap slow", "2.6.0", "bitmap", "Count set bits in a string")
        .like("T i,i|i,i,bit?")
        .using(&["RO access"])
        .parsed(Level(2), bit_count),
    command("bitop", -4, "write denyoom", (2, -1, 1), "write bitmap slow", "2.6.0", "bitmap", "Perform bitwise operations between strings")
        .like("8: diff|diff1|andor|one T T T? T?; and|or|xor T T T?; not T T")
        .using(&["OW update", "RO access"])
        .parsed(Level(4), bit_op),
    command("bitpos", -3, "readonly", (1, 1, 1), "read bitmap slow", "2.8.7", "bitmap", "Find first bit set or clear in a string")
        .like("T 0|1 i?")
        .using(&["RO access"])
        .parsed(Level(2), bit_position),
    command("getbit", 3, "readonly fast", (1, 1, 1), "read bitmap fast", "2.2.0", "bitmap", "Returns the bit value at offset in the string value stored at key")
        .like("T 0|9|3000")
        .using(&["RO access"])
        .parsed(Level(2), |call| read(Read::GetBit(call.key(), bit_offset(&call.args[1])?))),
    command("setbit", 4, "write denyoom", (1, 1, 1), "write bitmap slow", "2.2.0", "bitmap", "Sets or clears the bit at offset in the string value stored at key")
        .like("T 0|9|3000|200000 0|1")
        .using(&["RW access update"])
        .parsed(Level(2), set_bit),
];

/// `GETBIT`.
pub(crate) fn run_get_bit<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    offset: u64,
) -> Result<Reply, K::Error> {
    let byte = word(db, key, (offset / 8) as usize, 1)? as u8;
    Ok(Reply::Integer(i64::from(byte >> (7 - offset % 8) & 1)))
}

fn set_bit(Call { args, .. }: Call) -> Parsed<Op> {
    let offset = bit_offset(&args[1])?;
    let bit = match &args[2][..] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Reply::error("bit is not an integer or out of range")),
    };
    Ok(Op::Write(Write::SetBit(args[0].clone(), offset, bit)))
}

/// `SETBIT`.
pub(crate) fn run_set_bit<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    offset: u64,
    bit: bool,
) -> Result<Reply, K::Error> {
    let at = (offset / 8) as usize;
    if let Some(refusal) = too_long(db, at as u64 + 1) {
        return Ok(refusal);
    }
    let before = word(db, key, at, 1)? as u8;
    let mask = 0x80 >> (offset % 8);
    let byte = if bit { before | mask } else { before & !mask };
    // One that changes nothing breaks no `WATCH`.
    if db.level() < PRECISE_WATCHES
        || byte != before
        || db.stat(key)?.is_none_or(|stat| stat.len <= at)
    {
        db.write(key, at, &[byte])?;
        db.notify(Classes::STRING, "setbit", key);
    }
    Ok(Reply::Integer(i64::from(before & mask != 0)))
}

fn bit_count(Call { args, .. }: Call) -> Parsed<Op> {
    let span = match args {
        [_] => None,
        [_, start, end] | [_, start, end, _] => Some(Span {
            start: integer(start)?,
            end: Some(integer(end)?),
            bits: in_bits(args.get(3))?,
        }),
        _ => return syntax(),
    };
    Ok(Op::Read(Read::BitCount(args[0].clone(), span)))
}

/// `BITCOUNT`.
pub(crate) fn run_bit_count<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    span: Option<Span>,
) -> Result<Reply, K::Error> {
    let len = db.stat(key)?.map_or(0, |stat| stat.len);
    let Some((first, last)) = bits(span, len, range) else {
        return Ok(Reply::Integer(0));
    };
    let bytes = db.read(key, first / 8..last / 8 + 1)?;
    let before = bytes
        .first()
        .map_or(0, |byte| byte & !(0xff >> (first % 8)));
    let behind = bytes.last().map_or(0, |byte| byte & 0x7f >> (last % 8));
    Ok(Reply::count(ones(&bytes) - ones(&[before, behind])))
}

/// The number of bits that are set.
fn ones(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let all = words.chain(rest.iter().map(|byte| u64::from(*byte)));
    all.map(|word| word.count_ones() as usize).sum()
}

fn bit_position(Call { args, .. }: Call) -> Parsed<Op> {
    let bit = match integer(&args[1])? {
        0 => false,
        1 => true,
        _ => return Err(Reply::error("The bit argument must be 1 or 0.")),
    };
    let span = |args: &[Bytes]| -> Parsed<Option<Span>> {
        let Some(start) = args.first() else {
            return Ok(None);
        };
        if args.len() > 3 {
            return syntax();
        }
        Ok(Some(Span {
            start: integer(start)?,
            bits: in_bits(args.get(2))?,
            end: args.get(1).map(|end| integer(end)).transpose()?,
        }))
    };
    read(Read::BitPosition(args[0].clone(), bit, span(&args[2..])?))
}

/// `BITPOS`.
pub(crate) fn run_bit_position<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    bit: bool,
    span: Option<Span>,
) -> Result<Reply, K::Error> {
    let Some(stat) = db.stat(key)? else {
        return Ok(Reply::Integer(if bit { -1 } else { 0 }));
    };
    let Some((first, last)) = bits(span, stat.len, clamped) else {
        return Ok(Reply::Integer(-1));
    };
    let bytes = db.read(key, first / 8..last / 8 + 1)?;
    let base = first / 8 * 8;
    let wanted = |at: &usize| (bytes[(at - base) / 8] >> (7 - at % 8) & 1 == 1) == bit;
    // Whole bytes without the bit are passed over, 32 at a time and then one by one.
    let none = if bit { 0x00 } else { 0xff };
    let mut at = first;
    while at <= last {
        if at.is_multiple_of(8) {
            let rest = &bytes[(at - base) / 8..];
            let blocks = rest.as_chunks::<32>().0.iter();
            let passed = 32 * blocks.take_while(|block| **block == [none; 32]).count();
            let more = rest[passed..].iter().take_while(|byte| **byte == none);
            at += 8 * (passed + more.count());
            if at > last {
                break;
            }
        }
        if wanted(&at) {
            return Ok(Reply::count(at));
        }
        at += 1;
    }
    // Without an end the value counts as followed by zeros.
    let open = span.is_none_or(|span| span.end.is_none());
    Ok(match !bit && open {
        true => Reply::count(last + 1),
        false => Reply::Integer(-1),
    })
}

fn bit_op(Call { args, .. }: Call) -> Parsed<Op> {
    let operation = match &args[0].to_ascii_lowercase()[..] {
        b"and" => BitOperation::And,
        b"or" => BitOperation::Or,
        b"xor" => BitOperation::Xor,
        b"not" if args.len() != 3 => {
            return Err(Reply::error(
                "BITOP NOT must be called with a single source key.",
            ));
        }
        b"not" => BitOperation::Not,
        name @ (b"diff" | b"diff1" | b"andor") if args.len() < 4 => {
            let name = String::from_utf8_lossy(name).to_uppercase();
            return Err(Reply::error(format_args!(
                "BITOP {name} must be called with at least two source keys."
            )));
        }
        b"diff" => BitOperation::Diff,
        b"diff1" => BitOperation::Diff1,
        b"andor" => BitOperation::AndOr,
        b"one" => BitOperation::One,
        _ => return syntax(),
    };
    Ok(Op::Write(Write::BitOp(
        operation,
        args[1].clone(),
        args[2..].to_vec(),
    )))
}

/// `BITOP`.
pub(crate) fn run_bit_op<K: KeyspaceMut>(
    db: &mut K,
    operation: BitOperation,
    to: &Bytes,
    from: &[Bytes],
) -> Result<Reply, K::Error> {
    let mut longest = 0;
    for key in from {
        longest = longest.max(db.stat(key)?.map_or(0, |stat| stat.len));
    }
    if longest == 0 {
        super::expiry::delete(db, to)?;
        return Ok(Reply::Integer(0));
    }
    let mut result = Vec::from(part(db, &from[0], 0, longest)?);
    result.resize(longest, 0);
    // Of the newer operations: the bits that any other operand has, or that two have.
    let mut seen = Vec::new();
    for key in &from[1..] {
        let operand = part(db, key, 0, longest)?;
        // The zeros behind the end of an operand change nothing in the other operations.
        if operation == BitOperation::And {
            result[operand.len()..].fill(0);
        }
        let pairs = result.iter_mut().zip(&operand[..]);
        match operation {
            BitOperation::And => pairs.for_each(|(byte, other)| *byte &= other),
            BitOperation::Or => pairs.for_each(|(byte, other)| *byte |= other),
            BitOperation::Xor | BitOperation::Not => pairs.for_each(|(byte, other)| *byte ^= other),
            BitOperation::One => {
                seen.resize(longest, 0);
                pairs.zip(&mut seen).for_each(|((byte, other), seen)| {
                    (*seen, *byte) = (*seen | *byte & other, *byte | other)
                });
            }
            BitOperation::Diff | BitOperation::Diff1 | BitOperation::AndOr => {
                seen.resize(longest, 0);
                seen.iter_mut()
                    .zip(&operand[..])
                    .for_each(|(seen, other)| *seen |= other);
            }
        }
    }
    if operation == BitOperation::Not {
        result.iter_mut().for_each(|byte| *byte = !*byte);
    }
    for (byte, seen) in result.iter_mut().zip(seen) {
        *byte = match operation {
            BitOperation::Diff1 => !*byte & seen,
            BitOperation::AndOr => *byte & seen,
            _ => *byte & !seen,
        };
    }
    db.set(to, result.into(), None)?;
    db.notify(Classes::STRING, "set", to);
    Ok(Reply::count(longest))
}

/// The place of a bit.
fn bit_offset(text: &[u8]) -> Parsed<u64> {
    offset_of(text, false, 1)
}

/// The same, where `#3` stands for the fourth number of `bits` bits if `hash` allows it.
pub(super) fn offset_of(text: &[u8], hash: bool, bits: u8) -> Parsed<u64> {
    const INVALID: &str = "bit offset is not an integer or out of range";
    let (digits, unit) = match text {
        [b'#', digits @ ..] if hash => (digits, i64::from(bits)),
        digits => (digits, 1),
    };
    let offset = number::integer(digits).and_then(|offset| offset.checked_mul(unit));
    const LIMIT: u64 = 8 * MAX_STRING as u64;
    match offset.and_then(|offset| u64::try_from(offset).ok()) {
        Some(offset @ ..LIMIT) => Ok(offset),
        Some(offset @ ..=0xffff_ffff) => Err(Reply::error(format_args!(
            "{INVALID}: {offset} is beyond a value of {MAX_STRING} bytes, which is the limit"
        ))),
        // Redis has no such offset either.
        _ => Err(Reply::error(INVALID)),
    }
}

/// Whether the last argument of a span says that it counts bits.
fn in_bits(unit: Option<&Bytes>) -> Parsed<bool> {
    match unit.map(|unit| unit.to_ascii_lowercase()).as_deref() {
        None | Some(b"byte") => Ok(false),
        Some(b"bit") => Ok(true),
        Some(_) => syntax(),
    }
}

/// At most `count` bytes from `start` on. They are fewer where the value ends.
fn part<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    start: usize,
    count: usize,
) -> Result<Bytes, K::Error> {
    let len = db.stat(key)?.map_or(0, |stat| stat.len);
    match start < len {
        true => db.read(key, start..len.min(start + count)),
        false => Ok(Bytes::new()),
    }
}

/// Up to 16 bytes from `start` on as a big-endian number, with zeros where the value has ended.
pub(super) fn word<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    start: usize,
    count: usize,
) -> Result<u128, K::Error> {
    let bytes = part(db, key, start, count)?;
    let byte = |at: usize| u128::from(bytes.get(at).copied().unwrap_or(0));
    Ok((0..count).fold(0, |word, at| word << 8 | byte(at)))
}

/// What a pair of indices means in a value of some length.
type Range = fn(i64, i64, usize) -> Option<(usize, usize)>;

/// The first and the last bit of a span; `None`: none.
fn bits(span: Option<Span>, len: usize, range: Range) -> Option<(usize, usize)> {
    let Some(span) = span else {
        return (len > 0).then(|| (0, 8 * len - 1));
    };
    let unit = if span.bits { 1 } else { 8 };
    let (first, last) = range(span.start, span.end.unwrap_or(-1), 8 * len / unit)?;
    Some((first * unit, last * unit + unit - 1))
}

#[cfg(test)]
mod tests {
    use crate::memory::Memory;
    use crate::testing::check;

    #[test]
    fn bits_are_counted_and_found_in_and_between_words() {
        let db = &mut Memory::default();
        check(
            db,
            "setbit k 3 1 => 0; setbit k 5 1 => 0; setbit k 700 1 => 0; setbit k 1403 1 => 0; \
             bitcount k => 4; bitcount k 4 4 bit => 0; bitcount k 5 1402 bit => 2; \
             bitpos k 1 4 -1 bit => 5; bitpos k 1 1 => 700; bitpos k 1 701 1402 bit => -1; \
             bitop not n k => 176; bitpos n 0 88 => 1403; bitpos n 0 1 86 => -1",
        );
    }

    #[test]
    fn a_short_operand_ends_with_zeros() {
        let db = &mut Memory::default();
        check(
            db,
            "set long ccc => OK; set short a => OK; \
             bitop and to long short => 3; get to => a\\x00\\x00; \
             bitop or to short long => 3; get to => ccc; \
             bitop one to long short => 3; get to => \\x02cc; \
             bitop diff1 to long short => 3; bitcount to => 0",
        );
    }
}
