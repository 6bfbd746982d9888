//! Finds and deletes the repartition and changelog topics of a streams group.

use std::collections::BTreeSet;

use ottla_protocol::messages::streams_group_describe_response::DescribedGroup;

use super::{source_topics, subtopologies};
use crate::client::Cluster;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::kafka_tools::error;
use crate::kafka_tools::group_tool::{Completion, print_error};
use crate::kafka_tools::options::Options;
use crate::kafka_tools::terminal::shown;

/// The internal topics that may be deleted with a group. A member chooses the topology, so a topic counts only
/// if Kafka Streams would have given it that name.
pub(super) fn of(group: &DescribedGroup, out: &mut Out) -> Outcome<Vec<String>> {
    let (id, sources) = (&*group.group_id, source_topics(group));
    let declared = subtopologies(group)
        .flat_map(|sub| sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics));
    let declared: BTreeSet<&str> = declared.map(|topic| &*topic.name).collect();
    let mut topics = Vec::new();
    for topic in declared.difference(&sources) {
        if has_internal_name(topic, id) {
            topics.push((*topic).to_owned());
        } else {
            let message = format!(
                "The internal topic '{topic}' is not inferred as internal and thus will not be \
                 deleted with the group '{id}'."
            );
            print_error(out, &message)?;
        }
    }
    Ok(topics)
}

/// Deletes the internal topics of deleted groups, given as pairs of group and topics.
pub(super) async fn delete_with_groups(
    internal: &[(String, Vec<String>)],
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let mut errors = Vec::new();
    let mut completion = Completion::Complete;
    for (group, topics) in internal {
        let failures = delete(topics, cluster).await?;
        completion = completion.and(completion_of(&failures));
        for (topic, _) in &failures {
            out.line(&format!("Failed to delete internal topic: {}", shown(topic)))?;
        }
        errors.extend(failures.first().map(|(_, failure)| {
            format!(
                "* Internal topics of the streams group '{group}' could not be deleted due to: {}",
                error::with_class(failure)
            )
        }));
    }
    if !errors.is_empty() {
        out.line("Deletion of some associated internal topics failed:")?;
        errors.iter().try_for_each(|line| out.line(&shown(line)))?;
        return Ok(completion);
    }
    let groups: Vec<_> = internal.iter().map(|(group, _)| group.as_str()).collect();
    if groups.is_empty() {
        return Ok(completion);
    }
    out.line(&format!(
        "Deletion of associated internal topics of the streams groups ('{}') was successful.",
        shown(&groups.join("', '"))
    ))?;
    Ok(completion)
}

/// Deletes the internal topics that the options select, after a group's offsets were reset.
pub(super) async fn delete_after_reset(
    options: &Options,
    group: &DescribedGroup,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let topics = if options.has("delete-all-internal-topics") {
        of(group, out)?
    } else {
        options.values("delete-internal-topic").into_iter().map(str::to_owned).collect()
    };
    let failures = delete(&topics, cluster).await?;
    let Some((_, failure)) = failures.last() else { return Ok(Completion::Complete) };
    let why = if failure.is_not_found() {
        "because the topics do not exist.".to_owned()
    } else {
        format!("due to {}", error::with_class(failure))
    };
    let id = &group.group_id;
    print_error(out, &format!("Deleting internal topics for group '{id}' failed {why}"))?;
    Ok(completion_of(&failures))
}

/// A topic that does not exist counts as deleted.
fn completion_of(failures: &[(String, Failure)]) -> Completion {
    Completion::complete_if(failures.iter().all(|(_, failure)| failure.is_not_found()))
}

/// Deletes topics, and returns those that could not be deleted.
async fn delete(topics: &[String], cluster: &mut Cluster) -> Outcome<Vec<(String, Failure)>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let results = cluster.delete_topics(topics).await?.into_iter();
    Ok(results.filter_map(|(topic, result)| Some((topic, result.err()?))).collect())
}

fn has_internal_name(topic: &str, application: &str) -> bool {
    let suffixes = [
        "-changelog",
        "-repartition",
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    // The topics of an unnamed foreign-key join end in a number and `-topic`.
    let is_of_join = topic.strip_suffix("-topic").is_some_and(|name| {
        let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
        let ends_in = |step| stem.ends_with(&format!("-KTABLE-FK-JOIN-SUBSCRIPTION-{step}-"));
        stem.len() < name.len() && ["REGISTRATION", "RESPONSE"].into_iter().any(ends_in)
    });
    topic.starts_with(&format!("{application}-"))
        && (is_of_join || suffixes.iter().any(|suffix| topic.ends_with(suffix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_that_streams_names_for_the_application_are_internal() {
        for (topic, want) in [
            ("app-counts-changelog", true),
            ("app-words-repartition", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE--topic", false),
            ("apple-counts-changelog", false),
            ("app-orders", false),
        ] {
            assert_eq!(has_internal_name(topic, "app"), want, "{topic}");
        }
    }
}
