//! Parses a topic given as `NAME[:PARTITIONS[:REPLICAS[:KEY=VALUE]...]]`.

use std::str::FromStr;

use ottla_metadata::names::validate_topic_name;

const EXPECTED: &str = "expected NAME[:PARTITIONS[:REPLICAS[:KEY=VALUE]...]]";

/// A topic to create. The controller validates its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSpec {
    /// The topic's name, which is valid.
    pub name: String,
    /// The partition count; `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor; `None` for the broker's default.
    pub replicas: Option<i16>,
    /// The topic's settings.
    pub configs: Vec<(String, String)>,
}

impl FromStr for TopicSpec {
    type Err = String;

    /// As in `KAFKA_CREATE_TOPICS`, an empty field means the default, and a setting without a key is the
    /// cleanup policy.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut fields = text.split(':').map(str::trim);
        let name = fields.next().unwrap_or_default().to_owned();
        validate_topic_name(&name).map_err(|error| error.to_string())?;
        let partitions = count(fields.next(), "partition count")?;
        let replicas = count(fields.next(), "replication factor")?;
        let configs = fields.filter(|field| !field.is_empty()).map(|field| {
            let (key, value) = field.split_once('=').unwrap_or(("cleanup.policy", field));
            (key.trim().to_owned(), value.trim().to_owned())
        });
        Ok(Self { name, partitions, replicas, configs: configs.collect() })
    }
}

fn count<T: FromStr + Default + Ord>(field: Option<&str>, what: &str) -> Result<Option<T>, String> {
    let Some(field) = field.filter(|field| !matches!(*field, "" | "-1")) else { return Ok(None) };
    match field.parse() {
        Ok(count) if count > T::default() => Ok(Some(count)),
        _ => Err(format!("{field:?} is not a valid {what}; {EXPECTED}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_fields_are_the_defaults() {
        for (text, partitions, replicas, configs) in [
            ("a", None, None, vec![]),
            ("a:3", Some(3), None, vec![]),
            (" a : -1 : 2 :", None, Some(2), vec![]),
            ("a:::compact,delete", None, None, vec![("cleanup.policy", "compact,delete")]),
            ("a:1:1:b=c=d:e=", Some(1), Some(1), vec![("b", "c=d"), ("e", "")]),
        ] {
            let configs = configs.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
            let want = TopicSpec { name: "a".to_owned(), partitions, replicas, configs };
            assert_eq!(text.parse(), Ok(want), "{text}");
        }
        for text in ["", ":3", "a,b", "..", "a:0", "a:x", "a:-2", "a:1:32768", "a:b=c"] {
            assert!(text.parse::<TopicSpec>().is_err(), "{text}");
        }
    }

    #[test]
    fn every_short_text_is_rejected_or_gives_a_valid_topic() {
        const PIECES: [&str; 8] = ["a", ":", "=", "0", "-1", "99999", " ", "é"];
        for number in 0..8_usize.pow(6) {
            let text: String = (0..6).map(|place| PIECES[(number >> (3 * place)) % 8]).collect();
            let Ok(topic) = text.parse::<TopicSpec>() else { continue };
            assert_eq!(validate_topic_name(&topic.name), Ok(()), "{text}");
            assert!(topic.partitions.unwrap_or(1) > 0 && topic.replicas.unwrap_or(1) > 0, "{text}");
        }
    }
}
