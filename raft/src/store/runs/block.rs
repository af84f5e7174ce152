//! The bytes of rows and blocks.

use bytes::BufMut;
use std::borrow::Cow;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const PLAIN: u8 = 0;
const LZ4: u8 = 1;
/// No byte of LZ4 stands for more bytes than this.
const MAX_RATIO: usize = 255;

/// Appends a row to the contents of a block. `None` is a deletion marker.
pub(super) fn put_row(contents: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
    put_varint(contents, key.len());
    put_varint(contents, value.map_or(0, |value| value.len() + 1));
    contents.extend_from_slice(key);
    contents.extend_from_slice(value.unwrap_or_default());
}

/// Where the key and the value of the row at `at` are, and where the next row is. `None`: there is
/// no whole row.
pub(super) fn row_at(
    contents: &[u8],
    mut at: usize,
) -> Option<(Range<usize>, Option<Range<usize>>, usize)> {
    let key = varint(contents, &mut at)?;
    let value = varint(contents, &mut at)?.checked_sub(1);
    let key = at..at.checked_add(key)?;
    let end = key.end.checked_add(value.unwrap_or(0))?;
    let value = value.map(|_| key.end..end);
    (end <= contents.len()).then_some((key, value, end))
}

fn put_varint(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn varint(bytes: &[u8], at: &mut usize) -> Option<usize> {
    let mut number = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *bytes.get(*at)?;
        *at += 1;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// The seed of the checksum of the block at `offset` of run `id`.
pub(super) fn seed(id: u64, offset: u64) -> u64 {
    id.wrapping_add(offset)
}

/// Makes a block of the contents that `out` has from `start` on. It is compressed if that is
/// allowed, and saves an eighth. Returns whether it is.
pub(super) fn seal(out: &mut Vec<u8>, start: usize, seed: u64, compress: bool) -> bool {
    let contents = &out[start..];
    let packed = compress.then(|| lz4_flex::block::compress_prepend_size(contents));
    let packed = packed.filter(|packed| packed.len() < contents.len() - contents.len() / 8);
    match &packed {
        Some(packed) => {
            out.truncate(start);
            out.extend_from_slice(packed);
            out.push(LZ4);
        }
        None => out.push(PLAIN),
    }
    let sum = xxh3_64_with_seed(&out[start..], seed);
    out.put_u64_le(sum);
    packed.is_some()
}

/// Verifies a block and returns its contents.
pub(super) fn unseal(block: &[u8], seed: u64) -> Result<Cow<'_, [u8]>, &'static str> {
    let (summed, sum) = block.split_last_chunk().ok_or("is too short")?;
    if xxh3_64_with_seed(summed, seed) != u64::from_le_bytes(*sum) {
        return Err("does not match its checksum");
    }
    match summed.split_last() {
        Some((&PLAIN, contents)) => Ok(contents.into()),
        Some((&LZ4, packed)) => {
            let claimed = packed.first_chunk().map_or(0, |n| u32::from_le_bytes(*n));
            if claimed as usize > MAX_RATIO * packed.len() {
                return Err("claims more bytes than it can hold");
            }
            let contents = lz4_flex::block::decompress_size_prepended(packed);
            contents.map(Cow::from).map_err(|_| "does not decompress")
        }
        _ => Err("has an unknown codec"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_memory_is_taken_for_more_than_a_block_can_hold() {
        let mut block = vec![0xff, 0xff, 0xff, 0xff, 0, LZ4];
        block.put_u64_le(xxh3_64_with_seed(&block, 7));
        assert_eq!(unseal(&block, 7), Err("claims more bytes than it can hold"));
    }

    #[test]
    fn what_compresses_best_is_read_back() {
        let zeros = vec![0; 8 << 20];
        let mut block = zeros.clone();
        assert!(seal(&mut block, 0, 7, true));
        assert!(unseal(&block, 7).is_ok_and(|contents| contents == zeros));
    }
}
