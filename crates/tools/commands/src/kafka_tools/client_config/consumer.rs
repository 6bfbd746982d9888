//! Combines a consumer tool's options with its properties.

use super::ClientConfig;
use crate::client::share::ShareSettings;
use crate::failure::Outcome;
use crate::io::consume::{ConsumerSettings, ReadOptions, Stop, Subscription};
use crate::kafka_tools::options::Options;
use crate::pattern::Pattern;

impl ClientConfig {
    /// The options for consuming `--topic` or `--include`.
    pub(in crate::kafka_tools) fn consumer(
        &self,
        options: &Options,
        stop: Stop,
    ) -> Outcome<ReadOptions> {
        let values = self.values();
        let settings = ConsumerSettings {
            waits: true,
            may_create_topics: !values.is("allow.auto.create.topics", "false"),
            ..values.consumer()?
        };
        let pattern = options.value("include").or(options.value("whitelist")).unwrap_or_default();
        Ok(ReadOptions {
            subscription: match options.value("topic") {
                Some(topic) => Subscription::Topics(vec![topic.to_owned()]),
                None => Subscription::Pattern(Pattern::topics(pattern)?),
            },
            partitions: Vec::new(),
            start: values.start()?,
            stop,
            isolation: values.isolation(),
            group: options.value("group").or(values.text("group.id")).map(str::to_owned),
            settings,
        })
    }

    /// The settings for consuming `--topic` in a share group, which is named after the tool by default.
    pub(in crate::kafka_tools) fn share_consumer(&self, options: &Options) -> ShareSettings {
        let values = self.values();
        let tool = self.default_id.unwrap_or_default();
        let group = options.value("group").or(values.text("group.id")).unwrap_or(tool);
        let mut settings = ShareSettings::new(group, options.value("topic").unwrap_or_default());
        values.text("client.id").unwrap_or(tool).clone_into(&mut settings.client_id);
        settings.rack = values.text("client.rack").map(str::to_owned);
        values.set_number("max.poll.records", &mut settings.records_max);
        settings.is_record_limit = values.is("share.acquire.mode", "record_limit");
        settings.may_create_topic = !values.is("allow.auto.create.topics", "false");
        settings
    }
}
