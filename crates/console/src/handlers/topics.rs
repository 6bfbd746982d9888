//! The topics.

use std::collections::BTreeMap;

use ottla_metadata::names::is_internal_topic;
use ottla_security::{Operation, Resource};
use serde_json::{Value, json};

use super::health::{Degraded, degradation};
use super::{Context, Handled};
use crate::cluster::rate;
use crate::error::ApiError;
use crate::reports::topics::Topic;

/// A topic at a glance.
#[derive(Debug, Clone, Default)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) partitions: usize,
    replicas: usize,
    /// On all nodes together.
    bytes: u64,
    /// Per second.
    pub(super) records_in: Option<f64>,
    pub(super) bytes_in: Option<f64>,
    pub(super) bytes_out: Option<f64>,
    /// Groups that have committed offsets in it.
    readers: usize,
    offline: usize,
    under_replicated: usize,
}

impl Row {
    pub(super) fn get(&self) -> Value {
        json!({
            "name": self.name,
            "internal": is_internal_topic(&self.name),
            "partitions": self.partitions,
            "replicas": self.replicas,
            "bytes": self.bytes,
            "records_in": self.records_in,
            "bytes_in": self.bytes_in,
            "bytes_out": self.bytes_out,
            "readers": self.readers,
            "leaderless": self.offline,
            "lacking": self.under_replicated,
        })
    }
}

/// The topics that the visitor may know of, by name.
pub(super) async fn rows(ctx: Context<'_>) -> Vec<Row> {
    let cluster = &ctx.console.cluster;
    let reports = cluster.topics().await;
    let groups = cluster.groups().await;
    let mut readers: BTreeMap<&str, usize> = BTreeMap::new();
    for group in groups.latest.values().flatten().flatten() {
        for topic in group.topics.keys() {
            *readers.entry(topic).or_default() += 1;
        }
    }
    let image = cluster.broker.image();
    let seen =
        image.topics().filter(|topic| ctx.may(Operation::Describe, Resource::Topic(&topic.name)));
    let row = |topic: &ottla_metadata::TopicImage| {
        let mut row = Row {
            name: topic.name.to_string(),
            partitions: topic.partition_count(),
            readers: readers.get(&*topic.name).copied().unwrap_or(0),
            ..Row::default()
        };
        for (_, partition) in topic.partitions() {
            row.replicas = row.replicas.max(partition.replicas.len());
            match degradation(&image, partition) {
                Some(Degraded::Offline(_)) => row.offline += 1,
                Some(Degraded::UnderReplicated(_)) => row.under_replicated += 1,
                None => {}
            }
        }
        for (node, topics) in &*reports.latest {
            let Some(now) = topics.as_ref().ok().and_then(|topics| topics.get(&*topic.name)) else {
                continue;
            };
            row.bytes += now.bytes;
            let Some((before, seconds)) = &reports.before else { continue };
            let before = before.get(node).and_then(|topics| topics.as_ref().ok());
            // A topic that was not there then began with nothing.
            let before = before.map(|topics| topics.get(&*topic.name).copied().unwrap_or_default());
            let grown = |of: fn(&Topic) -> u64| rate(of(now), before.as_ref().map(of), *seconds);
            for (sum, rate) in [
                (&mut row.records_in, grown(|topic| topic.records_in)),
                (&mut row.bytes_in, grown(|topic| topic.bytes_in)),
                (&mut row.bytes_out, grown(|topic| topic.bytes_out)),
            ] {
                *sum = sum.map_or(rate, |sum| Some(sum + rate.unwrap_or(0.0)));
            }
        }
        row
    };
    seen.map(row).collect()
}

pub(super) async fn list(ctx: Context<'_>) -> Handled {
    let mut rows = rows(ctx).await;
    let internal = ctx.request.param("internal") == Some("true");
    rows.retain(|row| {
        (internal || !is_internal_topic(&row.name)) && ctx.matches_search(&[&row.name])
    });
    let by = |of: fn(&Row) -> f64| move |a: &Row, b: &Row| of(b).total_cmp(&of(a));
    match ctx.request.param("sort").unwrap_or("name") {
        "name" => {}
        "partitions" => rows.sort_by(by(|row| row.partitions as f64)),
        "bytes" => rows.sort_by(by(|row| row.bytes as f64)),
        "records_in" => rows.sort_by(by(|row| row.records_in.unwrap_or(0.0))),
        "bytes_in" => rows.sort_by(by(|row| row.bytes_in.unwrap_or(0.0))),
        "bytes_out" => rows.sort_by(by(|row| row.bytes_out.unwrap_or(0.0))),
        "readers" => rows.sort_by(by(|row| row.readers as f64)),
        "lacking" => rows.sort_by(by(|row| (row.offline * 1000 + row.under_replicated) as f64)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    let broker = &ctx.console.cluster.broker;
    let (image, config) = (broker.image(), broker.config());
    ctx.page(rows, |row| {
        let settings = ottla_broker::topics::config(&image, &config, &row.name);
        let mut shown = row.get();
        if let Some(members) = shown.as_object_mut() {
            members.insert("retention_ms".into(), settings.retention_ms.into());
            members.insert("retention_bytes".into(), settings.retention_bytes.into());
            members.insert("compacts".into(), settings.compact.into());
            members.insert("deletes".into(), settings.delete.into());
        }
        shown
    })
}
