//! Describes everything that a command can change, as one line for each item.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ottla_client::admin::acls::ANY_FILTER;
use ottla_client::admin::configs::{ConfigResource, ConfigType};
use ottla_client::admin::offsets::{IsolationLevel, OffsetSpec};
use ottla_client::failure::Outcome;
use ottla_client::{Cluster, Target, TopicPartition};
use serde_json::Value;

use crate::support::http;

pub(super) type State = BTreeSet<String>;

/// The topics, settings, groups, ACLs, users, quotas and features of a cluster. It omits the internal topics.
pub(super) fn of_cluster(address: &str) -> State {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let target = Target::parse(address, Duration::from_secs(60)).unwrap();
    let read = async {
        let mut cluster = Cluster::connect(target).await?;
        let mut state = State::new();
        add_topics(&mut cluster, &mut state).await?;
        add_groups(&mut cluster, &mut state).await?;
        add_access(&mut cluster, &mut state).await?;
        let default = ConfigResource { kind: ConfigType::Broker, name: String::new() };
        for resource in [default, ConfigResource::broker(1)] {
            add_settings(&mut cluster, &resource, &mut state).await?;
        }
        let features = cluster.finalized_features().await?;
        state.extend(features.iter().map(|(name, level)| format!("feature {name} {level}")));
        Outcome::Ok(state)
    };
    runtime.block_on(read).unwrap()
}

/// The subjects of a schema registry, with their versions, configs and modes.
pub(super) fn of_registry(address: &str, headers: &str) -> State {
    let get = |path: &str| {
        let response = http(address, &format!("GET {path} HTTP/1.1"), headers, "");
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    };
    let mut state = State::from([format!("registry {} {}", get("/config"), get("/mode"))]);
    let subjects: Value = serde_json::from_str(&get("/subjects")).unwrap();
    for subject in subjects.as_array().unwrap().iter().map(|it| it.as_str().unwrap()) {
        let encoded = String::from_iter(subject.bytes().map(|byte| format!("%{byte:02X}")));
        for path in ["/subjects/@/versions", "/config/@", "/mode/@"] {
            state.insert(format!("subject {subject} {}", get(&path.replace('@', &encoded))));
        }
    }
    state
}

/// The files below a directory, with the times of their last changes.
pub(super) fn of_files(directory: &Path) -> State {
    let mut state = State::new();
    let mut pending = vec![directory.to_owned()];
    while let Some(path) = pending.pop() {
        // A running node may remove a file in the meantime.
        if let Ok(entries) = fs::read_dir(&path) {
            pending.extend(entries.flatten().map(|entry| entry.path()));
        } else if let Ok(modified) = fs::metadata(&path).and_then(|it| it.modified()) {
            let name = path.strip_prefix(directory).unwrap().display();
            state.insert(format!("file {name} {modified:?}"));
        }
    }
    state
}

async fn add_topics(cluster: &mut Cluster, state: &mut State) -> Outcome {
    for topic in cluster.all_topics().await? {
        let name = topic.name.as_deref().unwrap();
        if name.starts_with('_') {
            continue;
        }
        add_settings(cluster, &ConfigResource::topic(name), state).await?;
        for described in &topic.partitions {
            let partition = TopicPartition::new(name, described.partition_index);
            let mut offsets = Vec::new();
            for bound in [OffsetSpec::Earliest, OffsetSpec::Latest] {
                let wanted = [(partition.clone(), bound)];
                let found = cluster.list_offsets(&wanted, IsolationLevel::ReadCommitted).await?;
                offsets.extend(found.into_values());
            }
            state.insert(format!("topic {name} has the id {} and {partition}", topic.topic_id));
            state.insert(format!("topic {name} has the offsets {offsets:?} in {partition}"));
            state.insert(format!("replicas of {partition}: {:?}", described.replica_nodes));
        }
    }
    Ok(())
}

async fn add_groups(cluster: &mut Cluster, state: &mut State) -> Outcome {
    for group in cluster.list_groups().await? {
        let id = &*group.group_id;
        if &*group.group_type == "share" {
            for (partition, described) in cluster.describe_share_partitions(id).await? {
                state.insert(format!("group {id} {partition} {:?}", described?.start));
            }
        } else {
            for (partition, committed) in cluster.list_consumer_group_offsets(id).await? {
                state.insert(format!("group {id} {partition} {}", committed.offset));
            }
        }
    }
    Ok(())
}

async fn add_access(cluster: &mut Cluster, state: &mut State) -> Outcome {
    for acl in cluster.describe_acls(&ANY_FILTER).await? {
        state.insert(format!("acl {} {acl}", acl.principal));
    }
    for (user, credentials) in cluster.describe_user_scram_credentials(None).await? {
        state.insert(format!("user {user} {credentials:?}"));
    }
    for quotas in cluster.describe_client_quotas(&[], false).await? {
        state.insert(format!("quota {:?} {:?}", quotas.entity, quotas.values));
    }
    Ok(())
}

async fn add_settings(
    cluster: &mut Cluster,
    resource: &ConfigResource,
    state: &mut State,
) -> Outcome {
    let kind = if resource.kind == ConfigType::Topic { "topic" } else { "broker" };
    let settings = cluster.describe_config(resource, false).await?;
    for setting in settings.iter().filter(|setting| setting.is_set(resource.kind)) {
        state.insert(format!("{kind} {} {}={:?}", resource.name, setting.name, setting.value));
    }
    Ok(())
}
