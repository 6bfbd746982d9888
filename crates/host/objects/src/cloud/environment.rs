//! The environment variables of a store's client.

use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Environment {
    /// The environment variables that are not empty.
    pub(crate) variables: BTreeMap<String, String>,
}

impl Environment {
    pub(crate) fn of_process() -> Self {
        let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty()).filter_map(
            |(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)),
        );
        Self { variables: variables.collect() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Returns the name of the first variable that is set.
    pub(super) fn first_of(&self, names: &[&'static str]) -> Option<&'static str> {
        names.iter().copied().find(|name| self.get(name).is_some())
    }

    /// Checks that the variables are set which the variable or setting `reason` needs.
    pub(super) fn require(&self, reason: &str, names: &[&str]) -> Result<(), String> {
        let Some(missing) = names.iter().find(|name| self.get(name).is_none()) else {
            return Ok(());
        };
        Err(format!("{reason} is set without {missing}; set both or neither"))
    }
}
