//! The `--property` option of `topic produce`, `consume` and `tail`. A command takes the properties that it applies;
//! each remaining one causes a warning or an error.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use crate::client::{Access, Cluster};
use crate::client_properties::{Client, Kind, Rule, rows};
use crate::commands::schema::is_registry_property;
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::properties::Properties;

/// The prefixes of the properties that configure the connections to the brokers.
const CONNECTION: [&str; 6] =
    ["client.id", "security.protocol", "sasl.", "ssl.", "enable.ssl.", "config.providers"];

/// The properties that the command has not taken yet.
pub(super) struct PropertyArgs {
    client: Client,
    rest: BTreeMap<String, String>,
}

impl PropertyArgs {
    pub(super) fn new(client: Client, pairs: &[(String, String)]) -> Self {
        Self { client, rest: pairs.iter().cloned().collect() }
    }

    /// Takes the properties of a formatter or reader; `None` if there are none.
    pub(super) fn take_format(
        &mut self,
        flags: &[&str],
        texts: &[&str],
    ) -> Outcome<Option<Properties>> {
        let mut taken = None::<Properties>;
        for name in flags {
            if let Some(value) = self.flag(name)? {
                taken.get_or_insert_default().extend([((*name).to_owned(), value.to_string())]);
            }
        }
        for pair in texts.iter().filter_map(|name| self.rest.remove_entry(*name)) {
            taken.get_or_insert_default().extend([pair]);
        }
        Ok(taken)
    }

    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        self.rest.remove(name).map(|value| value.trim().to_owned())
    }

    pub(super) fn choice<T: Copy>(&mut self, name: &str, all: &[(&str, T)]) -> Outcome<Option<T>> {
        let Some(value) = self.text(name) else { return Ok(None) };
        let found = all.iter().find(|(word, _)| word.eq_ignore_ascii_case(&value));
        let words: Vec<_> = all.iter().map(|(word, _)| *word).collect();
        found
            .map(|(_, choice)| Some(*choice))
            .ok_or_else(|| invalid(name, &value, &words.join(" or ")))
    }

    pub(super) fn flag(&mut self, name: &str) -> Outcome<Option<bool>> {
        self.choice(name, &[("true", true), ("false", false)])
    }

    pub(super) fn number<T: FromStr>(&mut self, name: &str) -> Outcome<Option<T>> {
        let Some(value) = self.text(name) else { return Ok(None) };
        if let Some(Kind::Number(min, max)) = rows(name).next().map(|row| row.kind)
            && !value.parse().is_ok_and(|number| (min..=max).contains(&number))
        {
            return Err(invalid(name, &value, &format!("an integer from {min} to {max}")));
        }
        value.parse().map(Some).map_err(|_| invalid(name, &value, "an integer"))
    }

    pub(super) fn millis(&mut self, name: &str) -> Outcome<Option<Duration>> {
        Ok(self.number(name)?.map(Duration::from_millis))
    }

    pub(super) fn set_number<T: FromStr + Copy>(&mut self, name: &str, setting: &mut T) -> Outcome {
        *setting = self.number(name)?.unwrap_or(*setting);
        Ok(())
    }

    pub(super) fn set_millis(&mut self, name: &str, setting: &mut Duration) -> Outcome {
        *setting = self.millis(name)?.unwrap_or(*setting);
        Ok(())
    }

    /// Applies the connection's properties, and reports the rest. Returns the client configuration with its overrides.
    pub(super) async fn finish(
        mut self,
        file: &Properties,
        cluster: &mut Cluster,
    ) -> Outcome<Properties> {
        let is_connection = |name: &String| CONNECTION.iter().any(|start| name.starts_with(start));
        let timeout = self.millis("request.timeout.ms")?;
        for name in self.rest.keys().filter(|name| !is_registry_property(name)) {
            match rows(name).find(|row| row.clients.contains(&self.client)).map(|row| row.rule) {
                Some(Rule::Applied) if is_connection(name) => {}
                None if name.starts_with("config.providers.") => {}
                None | Some(Rule::Harmless) => {
                    print_error(format_args!(
                        "ottla: warning: the property {name} has no effect on this command"
                    ));
                }
                Some(rule) => {
                    let remedy = match rule {
                        _ if name == "bootstrap.servers" => "pass -b",
                        Rule::Applied if self.client == Client::Producer => {
                            "use `ottla kafka-console-producer`"
                        }
                        Rule::Applied => "use `ottla kafka-console-consumer`",
                        _ => "remove it",
                    };
                    return Err(Failure::Usage(format!(
                        "this command does not support the property {name}; {remedy}"
                    )));
                }
            }
        }
        let reconnects = timeout.is_some() || self.rest.keys().any(is_connection);
        let all = overridden(file, self.rest)?;
        if reconnects {
            let access = Access::new(&all).map_err(failed)?;
            let access =
                access.with_client_id(all.first(&["client.id"])).with_request_timeout(timeout);
            *cluster = Cluster::connect(cluster.target.clone().with_access(access)).await?;
        }
        Ok(all)
    }
}

/// Adds properties to a resolved client configuration. They may use its config providers.
pub(super) fn overridden(
    file: &Properties,
    pairs: impl IntoIterator<Item = (String, String)>,
) -> Outcome<Properties> {
    let (mut all, mut added) = (file.clone(), Properties::default());
    added.extend(pairs);
    if added.first(&["sasl.username", "sasl.password"]).is_some() {
        // The file's login module would take precedence.
        all.extend([("sasl.jaas.config".to_owned(), String::new())]);
    }
    let mut unresolved = Properties::default();
    unresolved.extend(
        file.clone()
            .into_iter()
            .filter(|(name, _)| name.starts_with("config.providers"))
            .chain(added),
    );
    all.extend(unresolved.resolved()?);
    Ok(all)
}

/// The value of a setting that both an option and a property can give.
pub(super) fn agreed<T: PartialEq>(
    names: &str,
    option: Option<T>,
    property: Option<T>,
) -> Outcome<Option<T>> {
    match (option, property) {
        (Some(one), Some(other)) if one != other => {
            Err(Failure::Usage(format!("{names} contradict each other; remove one")))
        }
        (option, property) => Ok(option.or(property)),
    }
}

fn invalid(name: &str, value: &str, expected: &str) -> Failure {
    Failure::Usage(format!("invalid property {name}={value}: expected {expected}"))
}
