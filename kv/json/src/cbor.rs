//! A document as Redis 8.8 writes it into its files: CBOR (RFC 8949) with definite lengths, in
//! which an array of numbers of one type is a typed array (RFC 8746).

use crate::{MAX_DEPTH, MAX_VALUES, Number, Value};

/// The tag that Redis gives an array of bfloat16.
const BRAIN_FLOATS: u64 = 0x10000;

/// Reads a document. `None`: it is none.
pub fn read(mut bytes: &[u8]) -> Option<Value<'_>> {
    value(&mut bytes, 0, &mut { MAX_VALUES }).filter(|_| bytes.is_empty())
}

/// The major type of an item, the five bits behind that, and its number.
fn head(rest: &mut &[u8]) -> Option<(u8, u8, u64)> {
    let first = *rest.split_off_first()?;
    let number = match first & 31 {
        small @ ..24 => small.into(),
        width @ 24..28 => {
            let bytes = rest.split_off(..1 << (width - 24))?;
            bytes
                .iter()
                .fold(0, |number, byte| number << 8 | u64::from(*byte))
        }
        _ => return None,
    };
    Some((first >> 5, first & 31, number))
}

/// `left` counts down the values that may still come.
fn value<'a>(rest: &mut &'a [u8], depth: usize, left: &mut usize) -> Option<Value<'a>> {
    *left = left.checked_sub(1)?;
    let (major, minor, number) = head(rest)?;
    Some(match (major, minor) {
        (0, _) => Value::Number(Number::unsigned(number)),
        (1, _) => Value::Number(Number::Signed(!i64::try_from(number).ok()?)),
        (3, _) => Value::String(
            str::from_utf8(rest.split_off(..number as usize)?)
                .ok()?
                .into(),
        ),
        (4..=6, _) if depth >= MAX_DEPTH => return None,
        (4, _) => Value::Array(
            (0..number)
                .map(|_| value(rest, depth + 1, left))
                .collect::<Option<_>>()?,
        ),
        (5, _) => {
            let member = |_| match value(rest, depth + 1, &mut 1)? {
                Value::String(name) => Some((name, value(rest, depth + 1, left)?)),
                _ => None,
            };
            Value::object((0..number).map(member).collect::<Option<_>>()?)
        }
        (6, _) => match head(rest)? {
            (2, _, len) => typed(number, rest.split_off(..len as usize)?, left)?,
            _ => return None,
        },
        (7, 20 | 21) => Value::Bool(minor == 21),
        (7, 22) => Value::Null,
        (7, 25..=27) => float(number, 1 << (minor - 24)),
        _ => return None,
    })
}

/// The float with these bits, of which it has so many bytes.
fn float(bits: u64, width: usize) -> Value<'static> {
    let number = match (width, bits >> 10 & 31) {
        (2, 31) => f64::NAN,
        (2, exponent) => {
            let steps = (bits & 1023 | u64::from(exponent > 0) << 10) << exponent.saturating_sub(1);
            let size = steps as f64 / f64::from(1 << 24);
            if bits >> 15 == 1 { -size } else { size }
        }
        (4, _) => f32::from_bits(bits as u32).into(),
        _ => f64::from_bits(bits),
    };
    match number.is_finite() {
        true => Value::Number(Number::Float(number)),
        false => Value::Null,
    }
}

/// An array of little-endian numbers.
fn typed(tag: u64, bytes: &[u8], left: &mut usize) -> Option<Value<'static>> {
    let width = match tag {
        64 | 72 => 1,
        69..=71 | 77..=79 => 1 << (tag & 3),
        84..=86 => 2 << (tag & 3),
        BRAIN_FLOATS => 2,
        _ => return None,
    };
    let number = |bytes: &[u8]| {
        let bits = bytes
            .iter()
            .rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
        let unused = 64 - 8 * width;
        match tag {
            ..72 => Value::Number(Number::unsigned(bits)),
            72..80 => Value::Number(Number::Signed((bits as i64) << unused >> unused)),
            BRAIN_FLOATS => float(bits << 16, 4),
            _ => float(bits, width),
        }
    };
    *left = left.checked_sub(bytes.len() / width)?;
    let is_whole = bytes.len().is_multiple_of(width);
    is_whole.then(|| Value::Array(bytes.chunks(width).map(number).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_and_typed_arrays_are_read() {
        let text = |bytes: &[u8]| String::from_utf8(read(bytes)?.to_document(0).ok()?).ok();
        for (bytes, expected) in [
            (&b"\xa2\x61a\x83\x01\x38\x63\xf6\x61b\xf5"[..], r#"{"a":[1,-100,null],"b":true}"#),
            (b"\x84\xf9\x3e\x00\xf9\x80\x01\xfa\x47\xc3\x50\x00\xfb\x3f\xf1\x99\x99\x99\x99\x99\x9a", "[1.5,-5.960464477539063e-8,100000.0,1.1]"),
            (b"\x82\xd8\x40\x42\x01\xff\xd8\x4d\x44\xfe\xff\x00\x01", "[[1,255],[-2,256]]"),
            (b"\x82\xd8\x55\x44\x00\x00\x00\x3f\xda\x00\x01\x00\x00\x42\xc0\x3f", "[[0.5],[1.5]]"),
        ] {
            assert_eq!(text(bytes).as_deref(), Some(expected));
            assert!((0..bytes.len()).all(|len| read(&bytes[..len]).is_none()));
        }
        assert!(
            read(&[0x81; 9999]).is_none()
                && read(b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff").is_none()
        );
    }
}
