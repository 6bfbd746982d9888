//! Rejects plain values for a topic that has a registered schema, because its deserializers fail on them.

use ottla_protocol::records::Record;
use ottla_schema::records::{Client, Source, encode_subject};

use super::records::encoded_parts;
use crate::client::filter::Part;
use crate::client::text::shell_word;

const ID_BYTES: usize = 4;
const GUID_BYTES: usize = 16;

/// Checks the first plain value that `topic produce` writes.
pub(crate) struct SubjectCheck(pub(crate) Option<Client>);

impl SubjectCheck {
    pub(crate) fn check(&mut self, topic: &str, record: &Record<'_>) -> Result<(), String> {
        if let Some(registry) = self.0.take_if(|_| is_certainly_plain(record))
            && has_value_subject(&registry, topic)
        {
            return Err(format!(
                "rejected a value without a schema, because the subject {topic}-value exists and its deserializers \
                 would fail; pass --value-schema={}, or --plain to write the value as it is",
                shell_word(&format!("{topic}-value"))
            ));
        }
        Ok(())
    }
}

/// Whether a value cannot have the prefix of any schema id or GUID either.
fn is_certainly_plain(record: &Record<'_>) -> bool {
    let may_have_prefix = match record.value.as_deref() {
        Some([0, rest @ ..]) => rest.len() >= ID_BYTES,
        Some([1, rest @ ..]) => rest.len() >= GUID_BYTES,
        _ => false,
    };
    has_plain_value(record) && !may_have_prefix
}

pub(crate) fn has_plain_value(record: &Record<'_>) -> bool {
    record.value.is_some() && encoded_parts(record).all(|part| part != Part::Value)
}

/// A registry that is unavailable, or denies the request, counts as having no subject.
pub(crate) fn has_value_subject(registry: &dyn Source, topic: &str) -> bool {
    let path = format!("subjects/{}/versions", encode_subject(&format!("{topic}-value")));
    let Ok(Some(body)) = registry.find(&path, &|| false) else { return false };
    serde_json::from_slice::<Vec<i32>>(&body).is_ok_and(|versions| !versions.is_empty())
}
