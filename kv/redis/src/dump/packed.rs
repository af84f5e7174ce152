//! The forms in which Redis packs short elements into one string.

use super::rdb::{Input, Reading};
use crate::number;
use bytes::Bytes;

const END: u8 = 0xff;
/// Bytes of the header of a listpack: its length, and the number of its elements.
const HEADER: usize = 6;

/// Behind each element of a listpack stands its length, in groups of seven bits. Servers differ in
/// the lengths that just fill two, three or four groups, and each misreads what the others write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackLength {
    /// An empty group comes first, as in Redis 7.
    Padded,
    /// As in Redis 8.8 and Valkey 9.1.
    Tight,
}

impl BackLength {
    fn width(self, len: usize) -> usize {
        let fits = |groups: &usize| match (self, groups) {
            (BackLength::Padded, 2..) => len < (1 << (7 * groups)) - 1,
            _ => len < 1 << (7 * groups),
        };
        (1..5).find(fits).unwrap_or(5)
    }

    fn bytes(self, len: usize) -> impl Iterator<Item = u8> {
        let width = self.width(len);
        let group =
            move |place| (len >> (7 * place)) as u8 & 0x7f | u8::from(place + 1 < width) << 7;
        (0..width).rev().map(group)
    }
}

enum Element<'a> {
    Integer(i64),
    Text(&'a [u8]),
}

impl<'a> Input<'a> {
    /// Those of a listpack. One that is only [skimmed](Reading::Skim) has none.
    pub(super) fn listpack(&mut self) -> Option<Vec<Bytes>> {
        let (string, mut all, mut count) = (self.string()?, Vec::new(), 0);
        let (header, rest) = string.split_first_chunk::<HEADER>()?;
        let mut inner = Input::new(rest.strip_suffix(&[END])?, 0);
        while !inner.rest.is_empty() {
            if self.reading != Reading::Skim {
                self.spend(size_of::<Bytes>())?;
            }
            let before = inner.rest.len();
            let element = inner.element()?;
            self.pass_back_length(before - inner.rest.len(), &mut inner)?;
            count += 1;
            match element {
                _ if self.reading == Reading::Skim => {}
                Element::Integer(number) => all.push(number.to_string().into()),
                Element::Text(text) => all.push(Bytes::copy_from_slice(text)),
            }
        }
        let [len @ .., low, high] = *header;
        let stated = u16::from_le_bytes([low, high]);
        let is_whole = u32::from_le_bytes(len) as usize == string.len()
            && (stated == u16::MAX || usize::from(stated) == count);
        (is_whole || self.reading == Reading::Logged).then_some(all)
    }

    fn element(&mut self) -> Option<Element<'a>> {
        let first = self.byte()?;
        let len = match first {
            0..=0x7f => return Some(Element::Integer(first.into())),
            0x80..=0xbf => (first & 0x3f).into(),
            0xc0..=0xdf => {
                let number = i16::from_be_bytes([first, self.byte()?]) << 3 >> 3;
                return Some(Element::Integer(number.into()));
            }
            0xe0..=0xef => u16::from_be_bytes([first & 0xf, self.byte()?]).into(),
            0xf0 => u32::from_le_bytes(self.array()?) as usize,
            _ => {
                let width = *[2, 3, 4, 8].get(usize::from(first - 0xf1))?;
                return self.signed(width).map(Element::Integer);
            }
        };
        self.take(len).map(Element::Text)
    }

    /// Takes from a listpack the bytes behind an element of this length, if they say so.
    fn pass_back_length(&mut self, len: usize, listpack: &mut Input<'_>) -> Option<()> {
        let padded = BackLength::Padded.width(len);
        if self.reading == Reading::Logged {
            return listpack.take(padded).map(drop);
        }
        let form = match listpack.peek()? {
            0 => BackLength::Padded,
            _ => BackLength::Tight,
        };
        if BackLength::Tight.width(len) != padded {
            self.met.disputed = true;
            self.met.unreleased |= form == BackLength::Tight;
        }
        let found = listpack.take(form.width(len))?;
        form.bytes(len).eq(found.iter().copied()).then_some(())
    }

    /// The form before Redis 7.
    pub(super) fn ziplist(&mut self) -> Option<Vec<Bytes>> {
        let element = |input: &mut Input<'_>| {
            if input.byte()? == 0xfe {
                input.take(4)?;
            }
            if *input.rest.first()? < 0xc0 {
                return input.string();
            }
            match input.byte()? {
                0xfe => input.integer(1),
                0xc0 => input.integer(2),
                0xf0 => input.integer(3),
                0xd0 => input.integer(4),
                0xe0 => input.integer(8),
                small @ 0xf1..=0xfd => Some((small - 0xf1).to_string().into()),
                _ => None,
            }
        };
        let (string, mut all) = (self.string()?, Vec::new());
        let rest = string.get(10..)?.strip_suffix(&[END])?;
        let mut inner = Input::new(rest, rest.len());
        while !inner.rest.is_empty() {
            self.spend(size_of::<Bytes>())?;
            all.push(element(&mut inner)?);
        }
        Some(all)
    }

    /// The fields and values of a hash before Redis 2.6.
    pub(super) fn zipmap(&mut self) -> Option<Vec<Bytes>> {
        let (string, mut all) = (self.string()?, Vec::new());
        let mut inner = Input::new(string.get(1..)?.strip_suffix(&[END])?, 0);
        while !inner.rest.is_empty() {
            let len = match inner.byte()? {
                254 => u32::from_le_bytes(inner.array()?) as usize,
                short => short.into(),
            };
            // A value has unused bytes behind it.
            let free = if all.len() % 2 == 1 { inner.byte()? } else { 0 };
            self.spend(size_of::<Bytes>())?;
            all.push(Bytes::copy_from_slice(inner.take(len)?));
            inner.take(free.into())?;
        }
        Some(all)
    }

    pub(super) fn intset(&mut self) -> Option<Vec<Bytes>> {
        let string = self.string()?;
        let mut inner = Input::new(&string, 0);
        let [width, count] =
            [inner.array()?, inner.array()?].map(|n| u32::from_le_bytes(n) as usize);
        self.spend(count * size_of::<Bytes>())?;
        let fits = matches!(width, 2 | 4 | 8) && inner.rest.len() == width * count;
        fits.then(|| (0..count).map(|_| inner.integer(width)).collect())?
    }
}

/// Elements as a listpack.
pub(super) fn listpack(elements: &[Bytes], form: BackLength) -> Vec<u8> {
    let mut out = vec![0; 4];
    out.extend(
        u16::try_from(elements.len())
            .unwrap_or(u16::MAX)
            .to_le_bytes(),
    );
    for element in elements {
        let start = out.len();
        match (number::integer(element), element.len()) {
            (Some(small @ 0..=0x7f), _) => out.push(small as u8),
            (Some(number), _) => out.extend([&[0xf4][..], &number.to_le_bytes()].concat()),
            (None, len @ 0..=0x3f) => out.extend([&[0x80 | len as u8][..], element].concat()),
            (None, len) => out.extend([&[0xf0][..], &(len as u32).to_le_bytes(), element].concat()),
        }
        out.extend(form.bytes(out.len() - start));
    }
    out.push(END);
    let total = (out.len() as u32).to_le_bytes();
    out[..4].copy_from_slice(&total);
    out
}

#[cfg(test)]
mod tests {
    use super::super::rdb::put_string;
    use super::BackLength::{Padded, Tight};
    use super::*;

    fn read(packed: &[u8], reading: Reading) -> Option<Vec<Bytes>> {
        let mut string = Vec::new();
        put_string(&mut string, packed);
        let mut input = Input::new(&string, usize::MAX);
        input.reading = reading;
        input.listpack()
    }

    #[test]
    fn the_two_forms_differ_where_groups_are_just_full() {
        let both = |len| [Padded, Tight].map(|form| Vec::from_iter(form.bytes(len)));
        assert_eq!(both(127), [[0x7f], [0x7f]]);
        assert_eq!(both(128), [[1, 0x80], [1, 0x80]]);
        assert_eq!(both(16_382), [[0x7f, 0xfe], [0x7f, 0xfe]]);
        assert_eq!(both(16_383), [vec![0, 0xff, 0xff], vec![0x7f, 0xff]]);
        assert_eq!(both(16_384), [[1, 0x80, 0x80], [1, 0x80, 0x80]]);
        assert_eq!(both(2_097_151).map(|bytes| bytes.len()), [4, 3]);
        assert_eq!(both(268_435_455).map(|bytes| bytes.len()), [5, 4]);
    }

    #[test]
    fn both_forms_are_read_around_every_boundary() {
        let lengths = [63, 122, 4095, 16_378, 2_097_146].map(|len| len - 1..=len + 1);
        for len in lengths.into_iter().flatten() {
            let all = vec![Bytes::from(vec![b'v'; len]), "y".into(), "5".into()];
            for form in [Padded, Tight] {
                let found = read(&listpack(&all, form), Reading::Whole);
                assert!(found.as_ref() == Some(&all), "{len} {form:?}");
            }
        }
    }

    #[test]
    fn a_wrong_length_is_noticed_except_in_entries_of_the_log() {
        let all = [Bytes::from("one"), "two".into()];
        // The total, the count, and the first back length.
        for at in [0, 4, 10] {
            let mut packed = listpack(&all, Padded);
            packed[at] += 1;
            assert_eq!(read(&packed, Reading::Whole), None, "{at}");
            assert_eq!(read(&packed, Reading::Skim), None, "{at}");
            assert_eq!(read(&packed, Reading::Logged), Some(all.to_vec()), "{at}");
        }
    }
}
