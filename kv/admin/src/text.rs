//! The text of a small file, as an editor or a shell has saved it.

use std::borrow::Cow;

/// The bytes without a byte order mark, and in UTF-8 if that mark says UTF-16, as in the files of
/// Windows PowerShell. What is no text stays as it is.
pub fn decoded(file: &[u8]) -> Cow<'_, [u8]> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match file {
        [0xef, 0xbb, 0xbf, rest @ ..] => return rest.into(),
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return file.into(),
    };
    let (pairs, odd) = rest.as_chunks();
    match String::from_utf16(&Vec::from_iter(pairs.iter().copied().map(unit))) {
        Ok(text) if odd.is_empty() && !text.contains('\0') => text.into_bytes().into(),
        _ => file.into(),
    }
}

#[test]
fn a_byte_order_mark_names_the_encoding_of_text_and_of_nothing_else() {
    let marked = "\u{feff}pässword\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
    for file in [
        marked.into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(decoded(&file), "pässword\r\n".as_bytes());
    }
    for file in [&b"\xff\xfe\x00\xd8"[..], b"\xff\xfeodd", b"\x80\x81"] {
        assert_eq!(decoded(file), file);
    }
}
