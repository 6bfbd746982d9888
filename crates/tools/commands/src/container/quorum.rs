//! The variables with which Kafka's images choose the initial voters of a dynamic quorum.

use ottla_config::Server;
use ottla_server::FirstVoters;

use super::defaults::{Settings, list};
use super::security::Variables;
use crate::failure::{Failure, Outcome};

/// Bitnami's name for `--initial-controllers`.
const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";
/// Confluent's name for `--no-initial-controllers`.
const IS_DYNAMIC: &str = "IS_DYNAMIC_QUORUM";

pub(super) const VARIABLES: [&str; 3] =
    [INITIAL_CONTROLLERS, "KAFKA_INITIAL_CONTROLLERS_FILE", IS_DYNAMIC];

const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// The initial voters that the variables request.
pub(super) fn first_voters(variables: &Variables) -> Outcome<FirstVoters> {
    let joins = variables.get(IS_DYNAMIC)?.map_or(Ok(false), |value| {
        let invalid = format!("{IS_DYNAMIC}={value}: expected true or false");
        value.to_ascii_lowercase().parse().map_err(|_| Failure::Failed(invalid))
    })?;
    match variables.get(INITIAL_CONTROLLERS)?.filter(|list| !list.trim().is_empty()) {
        Some(_) if joins => Err(Failure::Failed(format!(
            "{INITIAL_CONTROLLERS} bootstraps a new quorum, but {IS_DYNAMIC}=true joins an \
             existing one; remove one of them"
        ))),
        Some(list) => FirstVoters::initial(&list)
            .map_err(|error| Failure::Failed(format!("{error} (set by {INITIAL_CONTROLLERS})"))),
        None if joins => Ok(FirstVoters::Others),
        None => Ok(FirstVoters::Configured),
    }
}

/// Adds the initial controllers to the bootstrap servers; otherwise the node would form its own quorum.
pub(super) fn complete(settings: &mut Settings, voters: &FirstVoters) -> Outcome {
    if !list(settings, "controller.quorum.voters").is_empty() {
        return Ok(());
    }
    let mut servers = list(settings, BOOTSTRAP_SERVERS);
    if *voters == FirstVoters::Others && servers.is_empty() {
        return Err(Failure::Failed(format!(
            "{IS_DYNAMIC}=true joins an existing quorum; list its controllers in \
             KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"
        )));
    }
    if let FirstVoters::Initial(controllers) = voters {
        for controller in controllers {
            let server =
                Server { host: controller.host.clone(), port: controller.port }.to_string();
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        settings.insert(BOOTSTRAP_SERVERS.to_owned(), servers.join(","));
    }
    Ok(())
}
