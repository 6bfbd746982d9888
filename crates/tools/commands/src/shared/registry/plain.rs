//! Warns of plain values in a topic that has a registered schema, because its deserializers fail on them.

use ottla_protocol::records::Record;
use ottla_schema::records::{Client, Source, encode_subject};

use super::records::encoded_parts;
use crate::client::filter::Part;
use crate::client::text::shell_word;
use crate::failure::print_error;

/// Checks the first plain value that `topic produce` writes.
pub(crate) struct SubjectCheck(pub(crate) Option<Client>);

impl SubjectCheck {
    pub(crate) fn check(&mut self, topic: &str, record: &Record<'_>) {
        if let Some(registry) = self.0.take_if(|_| has_plain_value(record))
            && has_value_subject(&registry, topic)
        {
            print_error(format_args!(
                "ottla: warning: the values are written without a schema, although the subject {topic}-value \
                 exists, so deserializers will fail on them; pass --value-schema={}",
                shell_word(&format!("{topic}-value"))
            ));
        }
    }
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
