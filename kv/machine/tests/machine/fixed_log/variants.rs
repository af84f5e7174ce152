//! Finds the variants that a log lacks. Serde tells a decoder all variants of each enum that it
//! meets, so no list of the logged types has to be kept.

use postcard::de_flavors::Slice;
use serde::de::{self, Deserialize, DeserializeSeed, IntoDeserializer, Visitor};
use std::collections::{BTreeMap, BTreeSet};
use world::codec::Undecodable as Error;

type Result<T> = std::result::Result<T, Error>;
type Names = &'static [&'static str];

/// The enums that were met, each with the numbers of the variants that were seen.
#[derive(Default)]
pub struct Variants(BTreeMap<(&'static str, Names), BTreeSet<u32>>);

impl Variants {
    /// Notes the enums in a value, as far as it decodes. Returns whether all of it does.
    pub fn decode<'de, T: Deserialize<'de>>(&'de mut self, bytes: &'de [u8]) -> bool {
        let input = postcard::Deserializer::from_bytes(bytes);
        T::deserialize(&mut Decoder { input, met: self }).is_ok()
    }

    /// The variants that were declared and not seen.
    pub fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for ((name, variants), seen) in &self.0 {
            let unseen = (0..).zip(*variants).filter(|(n, _)| !seen.contains(n));
            missing.extend(unseen.map(|(_, variant)| format!("{name}::{variant}")));
        }
        missing
    }
}

/// Walks through composite values itself, and leaves the others to postcard.
struct Decoder<'de> {
    input: postcard::Deserializer<'de, Slice<'de>>,
    met: &'de mut Variants,
}

macro_rules! left_to_postcard {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.input.$method(visitor)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    left_to_postcard! {
        deserialize_any deserialize_bool deserialize_char deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
        deserialize_unit deserialize_identifier deserialize_ignored_any
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match bool::deserialize(&mut self.input)? {
            true => visitor.visit_some(self),
            false => visitor.visit_none(),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items(usize::deserialize(&mut self.input)?, self))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(Items(usize::deserialize(&mut self.input)?, self))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items(len, self))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_seq(Items(len, self))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_seq(Items(fields.len(), self))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value> {
        let seen = self.met.0.entry((name, variants)).or_default();
        let number = u32::deserialize(&mut self.input)?;
        seen.insert(number);
        visitor.visit_enum(Variant(number, self))
    }
}

/// So many elements, or pairs, are left.
struct Items<'a, 'de>(usize, &'a mut Decoder<'de>);

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.0 == 0 {
            return Ok(None);
        }
        self.0 -= 1;
        seed.deserialize(&mut *self.1).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.1)
    }
}

/// The variant with this number follows.
struct Variant<'a, 'de>(u32, &'a mut Decoder<'de>);

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        seed.deserialize(self.0.into_deserializer())
            .map(|variant| (variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.1)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items(len, self.1))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items(fields.len(), self.1))
    }
}
