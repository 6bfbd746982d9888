//! Formats failures with the exception names and messages of Kafka's Java clients.

use ottla_protocol::ErrorCode;

use crate::failure::{ApiError, Failure, print_tool_error};
use crate::io::output::Out;

/// Prints Kafka's `line` about a failure on standard output, and the failure itself on standard error.
pub(super) fn print_on_both(line: &str, failure: &Failure) {
    let mut out = Out::for_kafka_tool();
    // The tool fails whether or not its output is still open.
    let _ = out.line(line).and_then(|()| out.flush());
    print_tool_error(format_args!("ERROR {}", with_class(failure)));
}

/// Prints a failure as Kafka's topic, groups and client metrics commands do.
pub(super) fn print_for_command(name: &str, failure: &Failure) {
    print_on_both(
        &format!("Error while executing {name} command : {}", message_of(failure)),
        failure,
    );
}

/// Formats a failure like a Java exception: `package.Class: message`.
pub(super) fn with_class(failure: &Failure) -> String {
    match failure {
        Failure::Refused(error) => format!("{}: {}", class(error), message(error)),
        // Scripts match this class name to detect a wrong password.
        Failure::Access(why) => format!("{EXCEPTIONS}.SaslAuthenticationException: {why}"),
        Failure::Unreachable(why) => format!("{EXCEPTIONS}.TimeoutException: {why}"),
        other => other.to_string(),
    }
}

/// The Java package of Kafka's exceptions.
pub(super) const EXCEPTIONS: &str = "org.apache.kafka.common.errors";

/// The failure's message without its class.
pub(super) fn message_of(failure: &Failure) -> String {
    match failure {
        Failure::Refused(error) => message(error),
        other => other.to_string(),
    }
}

/// The name of the exception that Java clients throw for a code.
fn class(error: &ApiError) -> String {
    let name = match error.error_code() {
        None => "UnknownServerError".to_owned(),
        Some(ErrorCode::TopicAlreadyExists) => "TopicExists".to_owned(),
        Some(ErrorCode::InvalidConfig) => "InvalidConfiguration".to_owned(),
        Some(ErrorCode::RequestTimedOut) => "Timeout".to_owned(),
        Some(ErrorCode::MessageTooLarge) => "RecordTooLarge".to_owned(),
        Some(ErrorCode::NonEmptyGroup) => "GroupNotEmpty".to_owned(),
        Some(ErrorCode::UnknownServerError) => "UnknownServer".to_owned(),
        Some(code) => {
            let name = format!("{code:?}");
            let name = name.strip_suffix("Exception").map(str::to_owned).unwrap_or(name);
            match name.strip_suffix("AuthorizationFailed") {
                Some(start) => format!("{start}Authorization"),
                None => name,
            }
        }
    };
    format!("{EXCEPTIONS}.{name}Exception")
}

/// The broker's error message, or the Java client's default message for the code.
fn message(error: &ApiError) -> String {
    if let Some(message) = error.message.as_deref().filter(|message| !message.is_empty()) {
        return message.to_owned();
    }
    let text = match error.error_code() {
        Some(ErrorCode::UnknownTopicOrPartition) => {
            "This server does not host this topic-partition."
        }
        Some(ErrorCode::OffsetOutOfRange) => {
            "The requested offset is not within the range of offsets maintained by the server."
        }
        Some(ErrorCode::GroupIdNotFound) => "The group id does not exist.",
        Some(ErrorCode::NonEmptyGroup) => "The group is not empty.",
        Some(ErrorCode::TopicAlreadyExists) => "Topic with this name already exists.",
        Some(ErrorCode::UnknownMemberId) => "The coordinator is not aware of this member.",
        Some(ErrorCode::GroupSubscribedToTopic) => {
            "The consumer group is actively subscribed to the topic."
        }
        Some(ErrorCode::TopicAuthorizationFailed) => "Topic authorization failed.",
        Some(ErrorCode::GroupAuthorizationFailed) => "Group authorization failed.",
        Some(ErrorCode::ClusterAuthorizationFailed) => "Cluster authorization failed.",
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => {
            "Transactional Id authorization failed."
        }
        Some(ErrorCode::DelegationTokenAuthorizationFailed) => {
            "Delegation Token authorization failed."
        }
        _ => return error.message_with_fallback(),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::check;

    #[test]
    fn scripts_find_the_names_of_javas_exceptions() {
        for (code, want) in [
            (36, "org.apache.kafka.common.errors.TopicExistsException: Topic 't' exists"),
            (40, "org.apache.kafka.common.errors.InvalidConfigurationException: Topic 't' exists"),
            (17, "org.apache.kafka.common.errors.InvalidTopicException: Topic 't' exists"),
            (29, "org.apache.kafka.common.errors.TopicAuthorizationException: Topic 't' exists"),
        ] {
            let failure = check("x", code, Some("Topic 't' exists")).unwrap_err();
            assert_eq!(with_class(&failure), want);
        }
        let failure = check("x", 69, None).unwrap_err();
        assert_eq!(message_of(&failure), "The group id does not exist.");
    }
}
