//! The macros that turn one row into a table entry and a typed way to read it.
//!
//! Rows end with a semicolon. The prefix `pub NAME: Type =` marks a row as read, and fails to compile if the type
//! does not fit the row.

/// Declares an area's `KEYS`, and a [`Key`](crate::Key) handle for each row with a prefix.
macro_rules! broker_settings {
    ($($(pub $handle:ident: $ty:ty =)? $row:expr;)*) => {
        pub(super) const KEYS: &[KeyDef] = &[$($row $(.read_as::<$ty>())?),*];

        $($(
            /// The handle of the broker setting with this name.
            pub const $handle: crate::Key<$ty> = crate::Key::of($row.name);
        )?)*

        #[test]
        fn exactly_the_read_and_refused_rows_have_a_handle() {
            super::tests::assert_handles(KEYS, &[$($($handle.name(),)?)*]);
        }
    };
}

/// Declares the topic `KEYS`, and `TopicSettings` with a field for each row with a prefix.
///
/// A row with several synonyms ends with `, default = FUNCTION`, which selects one and converts its unit.
macro_rules! topic_settings {
    ($($(pub $field:ident: $ty:ty =)? $row:expr $(, default = $default:path)?;)*) => {
        pub(super) const KEYS: &[KeyDef] =
            &crate::def::per_resource([$($row $(.stored_as::<$ty>())?),*]);

        /// The effective settings of a topic: its overrides on top of the broker's defaults.
        #[derive(Clone, Debug, PartialEq)]
        pub struct TopicSettings {
            $($(
                /// The value of the topic setting with this name.
                pub $field: $ty,
            )?)*
            /// Whether somebody has set `flush.messages` or its broker default to the highest value. A leader without
            /// in-sync followers then acknowledges unsynced records, as in Kafka.
            pub is_sync_disabled: bool,
        }

        impl TopicSettings {
            /// Fills each field with the value for its row.
            pub(crate) fn from_rows(value: impl Fn(&KeyDef) -> crate::Value) -> Self {
                Self {
                    $($($field: crate::field::read(&value(&const { $row })),)?)*
                    is_sync_disabled: false,
                }
            }

            /// Sets the field of `row`, if it has one.
            pub(crate) fn set(&mut self, row: &KeyDef, value: &crate::Value) {
                $($(if row.name == const { $row.name } {
                    self.$field = crate::field::read(value);
                })?)*
            }

            /// Calls the `default` function of `row`, if it has one.
            pub(crate) fn converted_default(row: &KeyDef, broker: &BrokerConfig) -> Option<i64> {
                $($(if row.name == const { $row.name } {
                    return Some($default(broker));
                })?)*
                None
            }
        }
    };
}

pub(super) use {broker_settings, topic_settings};
