//! The types of the fields of `TopicSettings`, and their conversion from parsed values.

use crate::def::{KeyDef, Valid};
use crate::key::KeyType;
use crate::tiering::RestoreState;
use crate::value::Value;

/// The value of `cleanup.policy`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CleanupPolicy {
    /// Whether retention deletes old segments.
    pub delete: bool,
    /// Whether the log is compacted.
    pub compact: bool,
}

/// Codec of stored batches.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CompressionType {
    /// The producer's codec.
    Producer,
    /// Stored uncompressed.
    Uncompressed,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// The source of a record's timestamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimestampType {
    /// The producer's clock.
    CreateTime,
    /// The broker's clock.
    LogAppendTime,
}

/// Which replicas of a topic are throttled (KIP-73).
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ThrottledReplicas {
    /// These (partition, broker) pairs; none by default.
    Some(Vec<(i32, i32)>),
    /// All replicas.
    All,
}

impl ThrottledReplicas {
    /// Whether the replica of `partition` on `broker` is throttled.
    pub fn contains(&self, (partition, broker): (i32, i32)) -> bool {
        match self {
            Self::All => true,
            Self::Some(pairs) => pairs.contains(&(partition, broker)),
        }
    }
}

/// A type that can hold a topic setting.
pub(crate) trait Field {
    /// The type that the row parses to.
    type Raw: KeyType;
    /// Whether the row must reject negative values.
    const IS_UNSIGNED: bool = false;
    fn from_raw(raw: <Self::Raw as KeyType>::Read<'_>) -> Self;
}

impl KeyDef {
    /// Marks the row as read. Fails to compile if a field of type `T` cannot hold its values.
    pub(crate) const fn stored_as<T: Field>(self) -> Self {
        let is_unsigned = matches!(self.valid, Valid::AtLeast(0..) | Valid::Between(0.., _));
        assert!(is_unsigned || !T::IS_UNSIGNED, "an unsigned field needs a minimum of 0 or more");
        self.read_as::<T::Raw>()
    }
}

/// Converts a row's value for its field.
#[allow(clippy::expect_used, reason = "`stored_as` checked the type at compile time")]
pub(crate) fn read<T: Field>(value: &Value) -> T {
    T::from_raw(T::Raw::read(value).expect("a setting and its default have the row's type"))
}

macro_rules! unconverted {
    ($($ty:ty),*) => {$(
        impl Field for $ty {
            type Raw = Self;
            fn from_raw(raw: <Self as KeyType>::Read<'_>) -> Self {
                raw.to_owned()
            }
        }
    )*};
}

unconverted!(bool, i16, i32, i64, f64, String, Vec<String>);

impl<T: Field> Field for Option<T> {
    type Raw = Option<T::Raw>;
    const IS_UNSIGNED: bool = T::IS_UNSIGNED;
    fn from_raw(raw: <Self::Raw as KeyType>::Read<'_>) -> Self {
        raw.map(T::from_raw)
    }
}

impl Field for u32 {
    type Raw = i32;
    const IS_UNSIGNED: bool = true;
    fn from_raw(number: i32) -> Self {
        number.cast_unsigned()
    }
}

impl Field for CleanupPolicy {
    type Raw = Vec<String>;
    fn from_raw(policies: &[String]) -> Self {
        let has = |name: &str| policies.iter().any(|policy| policy == name);
        Self { delete: has("delete"), compact: has("compact") }
    }
}

impl Field for CompressionType {
    type Raw = String;
    fn from_raw(name: &str) -> Self {
        match name {
            "uncompressed" => Self::Uncompressed,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => Self::Producer,
        }
    }
}

impl Field for TimestampType {
    type Raw = String;
    fn from_raw(name: &str) -> Self {
        if name == "LogAppendTime" { Self::LogAppendTime } else { Self::CreateTime }
    }
}

impl Field for Option<RestoreState> {
    type Raw = String;
    fn from_raw(name: &str) -> Self {
        RestoreState::parse(name)
    }
}

impl Field for ThrottledReplicas {
    type Raw = Vec<String>;
    fn from_raw(items: &[String]) -> Self {
        if items.iter().any(|item| item == "*") {
            return Self::All;
        }
        let pair = |item: &String| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        };
        Self::Some(items.iter().filter_map(pair).collect())
    }
}
