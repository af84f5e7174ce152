//! The forms in which Redis packs short elements into one string.

use super::rdb::Input;
use crate::number;
use bytes::Bytes;

const END: u8 = 0xff;

/// Bytes of the length that follows an element of a listpack.
fn trailer(len: usize) -> usize {
    1 + [128, 16_383, 2_097_151, 268_435_455]
        .iter()
        .filter(|least| len >= **least)
        .count()
}

impl Input<'_> {
    /// The elements of a string that has a header of this length, and [`END`] behind them.
    fn packed(
        &mut self,
        header: usize,
        element: fn(&mut Input<'_>) -> Option<Bytes>,
    ) -> Option<Vec<Bytes>> {
        let (string, mut all) = (self.string()?, Vec::new());
        let rest = string.get(header..)?.strip_suffix(&[END])?;
        let mut inner = Input::new(rest, rest.len());
        while !inner.rest.is_empty() {
            self.spend(size_of::<Bytes>())?;
            all.push(element(&mut inner)?);
        }
        Some(all)
    }

    pub(super) fn listpack(&mut self) -> Option<Vec<Bytes>> {
        self.packed(6, |input| {
            let (before, first) = (input.rest.len(), input.byte()?);
            let text = |len, input: &mut Input| input.take(len).map(Bytes::copy_from_slice);
            let element = match first {
                0..=0x7f => first.to_string().into(),
                0x80..=0xbf => text((first & 0x3f).into(), input)?,
                0xc0..=0xdf => (i16::from_be_bytes([first, input.byte()?]) << 3 >> 3)
                    .to_string()
                    .into(),
                0xe0..=0xef => text(
                    u16::from_be_bytes([first & 0xf, input.byte()?]).into(),
                    input,
                )?,
                0xf0 => text(u32::from_le_bytes(input.array()?) as usize, input)?,
                _ => input.integer(*[2, 3, 4, 8].get(usize::from(first - 0xf1))?)?,
            };
            input
                .take(trailer(before - input.rest.len()))
                .map(|_| element)
        })
    }

    /// The form before Redis 7.
    pub(super) fn ziplist(&mut self) -> Option<Vec<Bytes>> {
        self.packed(10, |input| {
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
        })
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
pub(super) fn listpack(elements: &[Bytes]) -> Vec<u8> {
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
        let len = out.len() - start;
        for place in (0..trailer(len)).rev() {
            let continues = u8::from(place + 1 < trailer(len)) << 7;
            out.push((len >> (7 * place)) as u8 & 0x7f | continues);
        }
    }
    out.push(END);
    let total = (out.len() as u32).to_le_bytes();
    out[..4].copy_from_slice(&total);
    out
}
