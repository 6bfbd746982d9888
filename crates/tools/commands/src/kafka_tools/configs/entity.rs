//! Parses the entity types and names that `kafka-configs` operates on.

use super::super::options::Options;

/// An entity type and an optional name. `Some("")` is the default entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::kafka_tools) struct Entity {
    pub(in crate::kafka_tools) kind: &'static str,
    pub(in crate::kafka_tools) name: Option<String>,
}

const TYPES: [&str; 8] =
    ["topics", "clients", "users", "brokers", "ips", "client-metrics", "groups", "broker-loggers"];

/// The options that name an entity, as (option, entity type), in the order that Kafka's tool checks them.
const FLAGS: [(&str, &str); 12] = [
    ("topic", "topics"),
    ("client", "clients"),
    ("user", "users"),
    ("broker", "brokers"),
    ("broker-logger", "broker-loggers"),
    ("ip", "ips"),
    ("client-metrics", "client-metrics"),
    ("group", "groups"),
    ("client-defaults", "clients"),
    ("user-defaults", "users"),
    ("broker-defaults", "brokers"),
    ("ip-defaults", "ips"),
];

/// Parses the entities in the options, and checks that the combination is valid for the action.
pub(super) fn entities(options: &Options, action: &str) -> Result<Vec<Entity>, String> {
    let typed = typed(options)?;
    let flagged = FLAGS.iter().filter(|(option, _)| options.has(option)).map(|(option, kind)| {
        let name = options.value(option).unwrap_or_default().to_owned();
        Entity { kind, name: Some(name) }
    });
    let flagged: Vec<_> = flagged.collect();
    let general = ["entity-type", "entity-name", "entity-default"];
    // Mixing `--entity-*` options with flags such as `--topic` is an error, but errors in the types of both
    // forms are reported first.
    let mixed = !flagged.is_empty() && general.iter().any(|name| options.has(name));
    let found = if flagged.is_empty() || mixed { typed } else { flagged.clone() };
    let mut kinds: Vec<_> = found.iter().map(|entity| entity.kind).collect();
    if mixed {
        kinds.extend(flagged.iter().map(|entity| entity.kind));
    }
    let again = |(at, kind): &(usize, &&str)| kinds.iter().take(*at).any(|before| before == *kind);
    if let Some((_, kind)) = kinds.iter().enumerate().find(again) {
        return Err(format!("Duplicate entity type(s) specified: {kind}"));
    }
    if kinds.is_empty() {
        return Err("At least one entity type must be specified".to_owned());
    }
    if kinds.len() > 1 && !kinds.iter().all(|kind| ["users", "clients"].contains(kind)) {
        return Err("Only 'users' and 'clients' entity types may be specified together".to_owned());
    }
    if mixed {
        let text = "--entity-{type,name,default} should not be used in conjunction with specific \
                    entity flags";
        return Err(text.to_owned());
    }
    check_names(&found, action)?;
    Ok(found)
}

/// Pairs each `--entity-type` with the `--entity-name` at the same position.
fn typed(options: &Options) -> Result<Vec<Entity>, String> {
    let names = options.in_order().filter_map(|(option, value)| match option {
        "entity-name" => Some(value.unwrap_or_default().to_owned()),
        "entity-default" => Some(String::new()),
        _ => None,
    });
    let names = names.map(Some).chain(std::iter::repeat(None));
    let types = options.values("entity-type").into_iter().zip(names);
    let entity = |(value, name): (&str, _)| {
        let kind = TYPES.iter().find(|kind| **kind == value).ok_or_else(|| {
            format!(
                "Invalid entity type {value}, the entity type must be one of {} with a \
                 --bootstrap-server or --bootstrap-controller argument",
                TYPES.join(", ")
            )
        })?;
        Ok(Entity { kind, name })
    };
    types.map(entity).collect()
}

/// Checks that the entities have the names or defaults that their types and the action require.
fn check_names(entities: &[Entity], action: &str) -> Result<(), String> {
    for Entity { kind, name } in entities {
        let with_default = ["users", "clients", "brokers", "ips"].contains(kind);
        let id = name.as_deref().filter(|name| !name.is_empty());
        let of_broker = ["brokers", "broker-loggers"].contains(kind);
        if let Some(id) = id.filter(|id| of_broker && id.parse::<i32>().is_err()) {
            return Err(format!(
                "The entity name for {kind} must be a valid integer broker id, but it is: {id}"
            ));
        }
        match (action, name.as_deref()) {
            ("describe", Some("")) if !with_default => {
                return Err(format!(
                    "--entity-default must not be specified with --describe of {kind}"
                ));
            }
            ("describe", None) if *kind == "broker-loggers" => {
                return Err(format!("An entity name must be specified with --describe of {kind}"));
            }
            ("alter", None) if with_default => {
                let text = "An entity-name or default entity must be specified with --alter of \
                            users, clients, brokers or ips";
                return Err(text.to_owned());
            }
            ("alter", None | Some("")) if !with_default => {
                return Err(format!("An entity name must be specified with --alter of {kind}"));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::SPEC;
    use super::*;

    #[test]
    fn entities_are_named_as_kafkas_tool_lets_them_be() {
        let of = |line: &str| {
            let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            let found = entities(&Options::parse(&SPEC, &words).unwrap(), "describe")?;
            let show = |entity: &Entity| {
                format!("{}={}", entity.kind, entity.name.as_deref().unwrap_or("*"))
            };
            Ok::<_, String>(found.iter().map(show).collect::<Vec<_>>().join(" "))
        };
        for (line, want) in [
            (
                "--entity-type users --entity-type clients --entity-name u --entity-name c",
                "users=u clients=c",
            ),
            ("--user-defaults", "users="),
            ("--user u --client c", "clients=c users=u"),
            ("--entity-type topics", "topics=*"),
            ("--entity-type topics --entity-name a --entity-name b", "topics=a"),
        ] {
            assert_eq!(of(line).as_deref(), Ok(want), "{line}");
        }
        for (line, want) in [
            ("", "At least one entity type must be specified"),
            ("--entity-type foo", "Invalid entity type foo"),
            ("--entity-type topics --topic t", "Duplicate entity type(s) specified: topics"),
            ("--entity-type users --client c", "--entity-{type,name,default} should not be used"),
            ("--topic t --broker 1", "Only 'users' and 'clients' entity types"),
            ("--broker x", "The entity name for brokers must be a valid integer"),
            ("--entity-type topics --entity-default", "--entity-default must not be specified"),
        ] {
            assert!(of(line).unwrap_err().starts_with(want), "{line}");
        }
    }
}
