//! `kafka-cluster`.

use super::options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, exit, usage, with_cluster};
use crate::client::admin::cluster::EndpointType;

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-cluster {cluster-id,unregister,list-endpoints} ...",
    flags: &[("include-fenced-brokers", "With list-endpoints: list fenced brokers too")],
    values: &[
        BOOTSTRAP_SERVER,
        BOOTSTRAP_CONTROLLER,
        COMMAND_CONFIG,
        ("id", "With unregister: the broker's id"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = super::parse(&SPEC, &super::options::long_names(arguments, &ALIASES))?;
    let wrong = |text: &str| usage(&SPEC, &format!("kafka-cluster: error: {text}"));
    let Some(command) = options.words.first() else { return wrong("too few arguments") };
    if options.has("bootstrap-controller") == options.has("bootstrap-server") {
        return wrong(
            "one of the arguments --bootstrap-server/-b --bootstrap-controller/-C is required",
        );
    }
    match command.as_str() {
        "cluster-id" => cluster_id(&options),
        "unregister" => match options.parse_number("id") {
            Ok(Some(id)) => unregister(&options, id),
            Ok(None) => wrong("argument --id/-i is required"),
            Err(error) => wrong(&error),
        },
        "list-endpoints" => list_endpoints(&options),
        other => wrong(&format!(
            "invalid choice: '{other}' (choose from cluster-id, unregister, list-endpoints)"
        )),
    }
}

/// Short and legacy option names, with their current names.
const ALIASES: [(&str, &str); 6] = [
    ("-b", "--bootstrap-server"),
    ("-C", "--bootstrap-controller"),
    ("-c", "--command-config"),
    ("--config", "--command-config"),
    ("-i", "--id"),
    ("-h", "--help"),
];

fn cluster_id(options: &Options) -> Exit {
    exit(with_cluster(options, async |cluster, out| match &cluster.id {
        Some(id) => out.line(&format!("Cluster ID: {id}")),
        None => out.line("No cluster ID found. The Kafka version is probably too old."),
    }))
}

fn unregister(options: &Options, id: i32) -> Exit {
    exit(with_cluster(options, async |cluster, out| {
        cluster.unregister_broker(id).await?;
        out.line(&format!("Broker {id} is no longer registered."))
    }))
}

fn list_endpoints(options: &Options) -> Exit {
    let fenced = options.has("include-fenced-brokers");
    let (kind, name) = if options.has("bootstrap-controller") {
        (EndpointType::Controller, "controller")
    } else {
        (EndpointType::Broker, "broker")
    };
    exit(with_cluster(options, async |cluster, out| {
        let response = cluster.describe_cluster(kind, fenced).await?;
        let host = response.brokers.iter().map(|b| b.host.len()).fold(9, usize::max);
        let racks = response.brokers.iter().filter_map(|b| b.rack.as_deref());
        let racks = racks.map(str::len).fold(10, usize::max);
        let mut line = |cells: [&str; 6]| {
            let [id, name, port, rack, state, kind] = cells;
            // Controllers are never fenced.
            let state = if options.has("bootstrap-controller") {
                String::new()
            } else {
                format!("{state:<10} ")
            };
            out.line(&format!("{id:<10} {name:<host$} {port:<10} {rack:<racks$} {state}{kind:<15}"))
        };
        line(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"])?;
        for broker in &response.brokers {
            let state = if broker.is_fenced { "fenced" } else { "unfenced" };
            let (id, port) = (broker.broker_id.to_string(), broker.port.to_string());
            let rack = broker.rack.as_deref().unwrap_or("null");
            line([&id, &broker.host, &port, rack, state, name])?;
        }
        Ok(())
    }))
}
