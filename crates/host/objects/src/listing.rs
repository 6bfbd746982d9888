//! The results of a listing.

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedObject {
    /// The whole key, including the prefix.
    pub key: String,
    /// The size.
    pub bytes: u64,
    /// When the object was written, by the store's clock.
    pub modified_ms: i64,
}

/// A part of a listing. It may be empty even if more follow.
pub(crate) struct Page<Cursor> {
    pub(crate) objects: Vec<ListedObject>,
    /// Where the listing continues; `None` at its end.
    pub(crate) next: Option<Cursor>,
}
