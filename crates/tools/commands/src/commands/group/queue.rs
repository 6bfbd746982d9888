//! The state of a share group as a queue, for `ottla group describe`.

use ottla_security::Operation;
use serde_json::{Value, json};

use crate::client::admin::lag::PartitionLag;
use crate::client::admin::offsets::IsolationLevel;
use crate::client::consume::RangeReader;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::io::output::{array, cell};
use crate::shared::optional;
use crate::time::{now_millis, show_duration};

/// The most partitions whose oldest unfinished record is read.
const EXAMINED_MAX: usize = 200;

/// Summarizes a share group. `lag` has the fields of `ottla group lag`. A sum is null if one of its parts is unknown.
pub(super) async fn value(
    group: &str,
    rows: &[PartitionLag],
    lag: &Value,
    cluster: &mut Cluster,
) -> Value {
    let sum = |name: &str| -> Option<i64> {
        let mut counts = array(lag, "partitions").iter().map(|row| row.get(name)?.as_i64());
        counts.try_fold(0, |sum: i64, count| Some(sum.saturating_add(count?)))
    };
    let oldest_ms = optional::fetch(cluster, async |it| oldest_age_ms(rows, it).await).await;
    let topic = optional::fetch(cluster, async |it| it.dead_letter_topic_of(group).await).await;
    let settings = topic.flatten();
    let fallback = settings.as_ref().and_then(|settings| settings.fallback);
    let topic = settings.map(|settings| settings.topic);
    let mut problem = None;
    if let Some(name) = topic.as_deref().filter(|name| !name.is_empty()) {
        problem =
            optional::fetch(cluster, async |it| it.dead_letter_topic_problem(name).await).await;
    }
    json!({
        "in_flight": sum("in_flight"),
        "waiting": sum("waiting"),
        "oldest_ms": oldest_ms.flatten(),
        "expired_locks": sum("expired_locks"),
        "dead_letters": sum("dead_letters"),
        "discarded": sum("discarded"),
        "dead_letter_topic": topic,
        "dead_letter_problem": problem.flatten(),
        "dead_letter_fallback": fallback,
    })
}

/// The age of the oldest unfinished record by its timestamp: 0 without any, `None` if one cannot be read.
async fn oldest_age_ms(rows: &[PartitionLag], cluster: &mut Cluster) -> Outcome<Option<i64>> {
    if rows.iter().any(|row| row.end.is_none()) {
        return Ok(None);
    }
    let lagging: Vec<_> = rows.iter().filter(|row| row.lag() > Some(0)).collect();
    if lagging.is_empty() {
        return Ok(Some(0));
    }
    let mut topics: Vec<_> = lagging.iter().map(|row| row.partition.topic.clone()).collect();
    topics.dedup();
    if lagging.len() > EXAMINED_MAX
        || !cluster.denied_topics(&topics, Operation::Read).await?.is_empty()
    {
        return Ok(None);
    }
    // The age is at least 1, even for a timestamp in the future, because 0 means that no record is unfinished.
    let mut age_ms = 1;
    for row in lagging {
        let (Some(end), Some(lag)) = (row.end, row.lag()) else { return Ok(None) };
        let start = row.committed.as_ref().map_or(end - lag, |committed| committed.offset);
        age_ms = age_ms.max(first_age_ms(&row.partition, start..end, cluster).await?);
    }
    Ok(Some(age_ms))
}

async fn first_age_ms(
    partition: &TopicPartition,
    offsets: std::ops::Range<i64>,
    cluster: &mut Cluster,
) -> Outcome<i64> {
    let reader = RangeReader::new(partition, offsets, IsolationLevel::ReadUncommitted);
    let timestamp = reader.first(cluster).await?.map(|record| record.timestamp.0);
    Ok(timestamp.filter(|it| *it >= 0).map_or(0, |it| now_millis().saturating_sub(it)))
}

pub(super) fn text(queue: &Value) -> String {
    let count = |name| queue.get(name).and_then(Value::as_i64);
    let shown = |name| count(name).map_or_else(|| "unknown".to_owned(), |it| it.to_string());
    let oldest = match count("oldest_ms") {
        None => "unknown".to_owned(),
        Some(0) => "none".to_owned(),
        Some(millis) => format!("{} old", show_duration(millis)),
    };
    let fallback = queue.get("dead_letter_fallback").and_then(Value::as_str);
    let topic = match queue.get("dead_letter_topic").and_then(Value::as_str) {
        None => "unknown".to_owned(),
        Some("") if fallback.is_some() => "no topic is set".to_owned(),
        Some("") => "no topic is set, so failed tasks are discarded".to_owned(),
        Some(_) => cell(queue.get("dead_letter_topic")),
    };
    let problem = queue.get("dead_letter_problem").filter(|it| !it.is_null());
    let problem = problem.map(|it| format!(", which is unusable: {}", cell(Some(it))));
    let lacks_topic = problem.is_some() || queue.get("dead_letter_topic") == Some(&json!(""));
    let fallback = fallback.filter(|_| lacks_topic).map_or_else(String::new, |name| {
        format!("; exhausted tasks get pointers in {name}, and rejected ones are discarded")
    });
    let mut text = format!(
        "In flight:    {}\nWaiting:      {}\nOldest task:  {oldest}\nDead letters: {topic}{}{fallback}\n",
        shown("in_flight"),
        shown("waiting"),
        problem.unwrap_or_default()
    );
    if count("expired_locks").is_some() {
        text += &format!(
            "Failures:     {} expired lock(s), {} dead letter(s) and {} discarded task(s) on the current leaders\n",
            shown("expired_locks"),
            shown("dead_letters"),
            shown("discarded")
        );
    }
    text
}
