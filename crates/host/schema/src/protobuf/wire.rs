//! Writes a Protobuf message field by field. The generated descriptor types cannot hold extensions in their options.

use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};

#[derive(Default)]
pub(super) struct Wire(pub(super) Vec<u8>);

impl Wire {
    /// Begins a descriptor, whose first field is its name.
    pub(super) fn named(name: &str) -> Self {
        Self::default().bytes(1, [name])
    }

    pub(super) fn bytes(
        mut self,
        number: u32,
        values: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Self {
        for value in values {
            encode_key(number, WireType::LengthDelimited, &mut self.0);
            encode_varint(value.as_ref().len() as u64, &mut self.0);
            self.0.extend(value.as_ref());
        }
        self
    }

    pub(super) fn numbers(mut self, number: u32, values: impl IntoIterator<Item = i64>) -> Self {
        for value in values {
            encode_key(number, WireType::Varint, &mut self.0);
            encode_varint(value as u64, &mut self.0);
        }
        self
    }
}

impl AsRef<[u8]> for Wire {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
