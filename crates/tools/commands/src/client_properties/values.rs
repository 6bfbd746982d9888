//! Checks and reads the values of client properties.

use std::str::FromStr;
use std::time::Duration;

use super::{Client, Kind, Row, Rule, rows};
use crate::failure::{Failure, Outcome};
use crate::properties::Properties;

/// A client's properties that have passed [`check_value`].
pub(crate) struct Values<'a> {
    pub(crate) client: Client,
    pub(crate) properties: &'a Properties,
}

impl<'a> Values<'a> {
    /// The trimmed value of an applied property; `None` if it is unset or blank.
    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        let applies = |row: &Row| row.rule == Rule::Applied && row.clients.contains(&self.client);
        assert!(rows(name).any(applies), "the table does not list {name} as applied");
        self.properties.first(&[name])
    }

    pub(crate) fn is(&self, name: &str, value: &str) -> bool {
        self.text(name).is_some_and(|text| text.eq_ignore_ascii_case(value))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    pub(crate) fn millis(&self, name: &str) -> Option<Duration> {
        self.number(name).map(Duration::from_millis)
    }

    pub(crate) fn set_number<T: FromStr + Copy>(&self, name: &str, setting: &mut T) {
        *setting = self.number(name).unwrap_or(*setting);
    }

    pub(crate) fn set_millis(&self, name: &str, setting: &mut Duration) {
        *setting = self.millis(name).unwrap_or(*setting);
    }
}

pub(crate) fn check_value(row: &Row, name: &str, value: &str) -> Outcome {
    let is_among = |all: &[&str], text: &str| all.iter().any(|one| one.eq_ignore_ascii_case(text));
    let mut items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
    match (row.kind, row.rule) {
        (Kind::Number(min, max), _) if !value.parse().is_ok_and(|n| (min..=max).contains(&n)) => {
            Err(invalid_value(name, value, &format!("an integer from {min} to {max}")))
        }
        (Kind::Choice(all), _) if !is_among(all, value) => {
            Err(invalid_value(name, value, &format!("one of {}", all.join(", "))))
        }
        (_, Rule::Only(all)) if items.any(|item| !is_among(all, item)) => {
            Err(Failure::Usage(format!(
                "Unsupported value {value} for configuration {name}. {}; remove the property",
                row.note
            )))
        }
        (_, Rule::Forbidden) => {
            Err(Failure::Usage(format!("{name} cannot be set when using a share group.")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn invalid_value(name: &str, value: &str, expected: &str) -> Failure {
    Failure::Usage(format!("Invalid value {value} for configuration {name}: expected {expected}"))
}
