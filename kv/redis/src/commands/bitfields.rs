//! Commands on numbers of up to 64 bits at any place in a value.

use super::base::arguments::{Call, Parsed, integer, syntax};
use super::base::op::{Field, FieldOperation, Op, Overflow, Read, Write};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::bits::{offset_of, word};
use crate::channels::Classes;
use crate::limits::too_long;
use crate::{Keyspace, KeyspaceMut, Reply, number};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("bitfield", -2, "write denyoom", (1, 1, 1), "write bitmap slow", "3.2.0", "bitmap", "Perform arbitrary bitfield integer operations on strings")
        .like("T overflow,sat|overflow,fail? set,u8,3,i|incrby,i5,#2,i|get,u4,17+")
        .using(&["RW access update variable_flags"])
        .without(2, &["set", "incrby"], "RO access")
        .parsed(Level(2), bit_field),
    command("bitfield_ro", -2, "readonly fast", (1, 1, 1), "read bitmap fast", "6.0.0", "bitmap", "Perform arbitrary bitfield integer operations on strings. Read-only variant of BITFIELD")
        .like("T get,u8,3|get,i64,100+")
        .using(&["RO access"])
        .parsed(Level(2), read_bit_field),
];

fn bit_field(Call { args, .. }: Call) -> Parsed<Op> {
    let operations = field_operations(&args[1..])?;
    let key = args[0].clone();
    Ok(match only_reads(&operations) {
        Some(fields) => Op::Read(Read::BitField(key, fields)),
        None => Op::Write(Write::BitField(key, operations)),
    })
}

/// `BITFIELD`.
pub(crate) fn run_change_fields<K: KeyspaceMut>(
    db: &mut K,
    key: &Bytes,
    operations: &[FieldOperation],
) -> Result<Reply, K::Error> {
    let written = operations.iter().filter_map(|operation| match operation {
        FieldOperation::Get(_) => None,
        FieldOperation::Set(field, ..) | FieldOperation::Increment(field, ..) => {
            Some(field.end() as usize)
        }
    });
    // The value grows first, whether or not the numbers fit.
    if let Some(end) = written.max() {
        if let Some(refusal) = too_long(db, end as u64) {
            return Ok(refusal);
        }
        if db.stat(key)?.is_none_or(|stat| stat.len < end) {
            db.write(key, end - 1, &[0])?;
        }
        db.notify(Classes::STRING, "setbit", key);
    }
    let mut replies = Vec::with_capacity(operations.len());
    for operation in operations {
        let (field, number, overflow) = match *operation {
            FieldOperation::Get(field) => {
                replies.push(Reply::Integer(field.read(db, key)? as i64));
                continue;
            }
            // A number without a sign is given as 64 bits, whatever their sign.
            FieldOperation::Set(field, number, overflow) if !field.signed => {
                (field, i128::from(number as u64), overflow)
            }
            FieldOperation::Set(field, number, overflow) => (field, i128::from(number), overflow),
            FieldOperation::Increment(field, by, overflow) => {
                (field, field.read(db, key)? + i128::from(by), overflow)
            }
        };
        let before = field.read(db, key)?;
        replies.push(match field.fit(number, overflow) {
            None => Reply::Null,
            Some(now) => {
                field.write(db, key, now)?;
                let set = matches!(operation, FieldOperation::Set(..));
                Reply::Integer(if set { before } else { now } as i64)
            }
        });
    }
    Ok(Reply::Array(replies))
}

fn read_bit_field(Call { args, .. }: Call) -> Parsed<Op> {
    let operations = field_operations(&args[1..])?;
    match only_reads(&operations) {
        Some(fields) => Ok(Op::Read(Read::BitField(args[0].clone(), fields))),
        None => Err(Reply::error("BITFIELD_RO only supports the GET subcommand")),
    }
}

/// `BITFIELD_RO`, and a `BITFIELD` that only reads.
pub(crate) fn run_read_fields<K: Keyspace>(
    db: &mut K,
    key: &Bytes,
    fields: &[Field],
) -> Result<Reply, K::Error> {
    let numbers = fields
        .iter()
        .map(|field| Ok(Reply::Integer(field.read(db, key)? as i64)));
    Ok(Reply::Array(numbers.collect::<Result<_, _>>()?))
}

fn field_operations(args: &[Bytes]) -> Parsed<Vec<FieldOperation>> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = args;
    while let Some((name, values)) = rest.split_first() {
        let name = name[..name.len().min(16)].to_ascii_lowercase();
        rest = match (&name[..], values) {
            (b"get", [kind, offset, rest @ ..]) => {
                operations.push(FieldOperation::Get(field(kind, offset)?));
                rest
            }
            (b"set" | b"incrby", [kind, offset, value, rest @ ..]) => {
                let (field, value) = (field(kind, offset)?, integer(value)?);
                operations.push(match &name[..] {
                    b"set" => FieldOperation::Set(field, value, overflow),
                    _ => FieldOperation::Increment(field, value, overflow),
                });
                rest
            }
            (b"overflow", [kind, rest @ ..]) => {
                overflow = match &kind.to_ascii_lowercase()[..] {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err(Reply::error("Invalid OVERFLOW type specified")),
                };
                rest
            }
            _ => return syntax(),
        };
    }
    Ok(operations)
}

/// A type such as `u8` or `i64`, and a place.
fn field(kind: &[u8], offset: &[u8]) -> Parsed<Field> {
    let invalid = || {
        Reply::error(
            "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        )
    };
    let (signed, most) = match kind.first() {
        Some(b'i') => (true, 64),
        Some(b'u') => (false, 63),
        _ => return Err(invalid()),
    };
    let bits = number::integer(&kind[1..]).filter(|bits| (1..=most).contains(bits));
    let bits = bits.ok_or_else(invalid)? as u8;
    Ok(Field {
        signed,
        bits,
        offset: offset_of(offset, true, bits)?,
    })
}

/// The fields, when all operations only read.
fn only_reads(operations: &[FieldOperation]) -> Option<Vec<Field>> {
    let fields = operations.iter().map(|operation| match operation {
        FieldOperation::Get(field) => Some(*field),
        FieldOperation::Set(..) | FieldOperation::Increment(..) => None,
    });
    fields.collect()
}

impl Field {
    /// The byte behind its last one.
    fn end(&self) -> u64 {
        (self.offset + u64::from(self.bits)).div_ceil(8)
    }

    /// Bytes that it lies in: at most nine.
    fn bytes(&self) -> (usize, usize) {
        let start = self.offset / 8;
        (start as usize, (self.end() - start) as usize)
    }

    /// Bits behind it in these bytes.
    fn shift(&self) -> u32 {
        (8 * self.end() - self.offset - u64::from(self.bits)) as u32
    }

    fn mask(&self) -> u128 {
        (1 << self.bits) - 1
    }

    /// The least and the greatest number that fits.
    fn limits(&self) -> (i128, i128) {
        match self.signed {
            true => (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1),
            false => (0, (1 << self.bits) - 1),
        }
    }

    fn read<K: Keyspace>(&self, db: &mut K, key: &Bytes) -> Result<i128, K::Error> {
        let (start, count) = self.bytes();
        let whole = word(db, key, start, count)?;
        Ok(self.number(whole >> self.shift() & self.mask()))
    }

    /// What some bits mean.
    fn number(&self, bits: u128) -> i128 {
        let negative = self.signed && bits >> (self.bits - 1) & 1 == 1;
        bits as i128 - if negative { 1 << self.bits } else { 0 }
    }

    fn write<K: KeyspaceMut>(&self, db: &mut K, key: &Bytes, number: i128) -> Result<(), K::Error> {
        let (start, count) = self.bytes();
        let whole = word(db, key, start, count)?;
        let others = whole & !(self.mask() << self.shift());
        let whole = others | (number as u128 & self.mask()) << self.shift();
        db.write(key, start, &whole.to_be_bytes()[16 - count..])
    }

    /// The number that is stored for one that may not fit; `None`: none is.
    fn fit(&self, number: i128, overflow: Overflow) -> Option<i128> {
        let (least, greatest) = self.limits();
        match overflow {
            _ if (least..=greatest).contains(&number) => Some(number),
            Overflow::Wrap => Some(self.number(number as u128 & self.mask())),
            Overflow::Saturate => Some(number.clamp(least, greatest)),
            Overflow::Fail => None,
        }
    }
}
