//! Limits on the size of one request. A command runs under the quorum's lock, which Raft needs too, so a long
//! command would cause an election.
//!
//! Each limit keeps its API below a quarter of the default fetch timeout; `benchmarks/run controller-locks` measures
//! that. Every item of a request beyond a limit gets POLICY_VIOLATION, as in Kafka.

use ottla_config::Operation;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::{AlterConfigsRequest, IncrementalAlterConfigsRequest};

use crate::command::CommandError;
use crate::image::{ConfigResource, Image};

pub(super) const CREDENTIALS: Limit = Limit { max: 30_000, noun: "credentials" };
pub(super) const DELETED_TOPICS: Limit = Limit { max: 50_000, noun: "topics" };
pub(super) const ELECTIONS: Limit = Limit { max: 100_000, noun: "partitions" };
pub(super) const QUOTAS: Limit = Limit { max: 70_000, noun: "quotas" };
pub(super) const REASSIGNMENTS: Limit = Limit { max: 80_000, noun: "partitions" };
pub(super) const SETTINGS: Limit = Limit { max: 60_000, noun: "settings" };
const CONFIG_RESOURCES: Limit = Limit { max: 30_000, noun: "resources" };
/// Validation parses a resource's existing values too.
const VALUE_BYTES: Limit = Limit { max: 4 << 20, noun: "bytes of new and existing values" };
/// Each broker resource also counts the cluster-wide settings.
const BROKER_SETTINGS: Limit = Limit { max: 20_000, noun: "new and existing broker settings" };

/// Building a broker's configuration costs as much as this many settings.
const SETTINGS_PER_BROKER: usize = 10;
const PATTERN_COST_MAX: usize = 300;
const CLASS_COST: usize = 2;
/// The cost of folding the case of a class that may have all characters.
const FOLDED_CLASS_COST: usize = 60;
/// `\w` has about an eighth of all characters.
const FOLDED_WORD_CLASS_COST: usize = 12;
const PATTERNS_KEY: &str = "match";

/// The most items of one kind that a request may have.
pub(super) struct Limit {
    max: usize,
    /// The name of the items, in the plural.
    noun: &'static str,
}

impl Limit {
    pub(super) fn check(&self, count: usize) -> Result<(), CommandError> {
        let Self { max, noun } = *self;
        if count <= max {
            return Ok(());
        }
        let message =
            format!("the request has {count} {noun}; split it, because the limit is {max}");
        Err(CommandError::new(ErrorCode::PolicyViolation, message))
    }
}

/// The size of an AlterConfigs or IncrementalAlterConfigs request.
#[derive(Default)]
pub(super) struct ConfigRequestSize {
    resources: usize,
    settings: usize,
    value_bytes: usize,
    broker_settings: usize,
    pattern_cost: usize,
}

impl ConfigRequestSize {
    pub(super) fn of_replacement(request: &AlterConfigsRequest, image: &Image) -> Self {
        let mut size = Self { resources: request.resources.len(), ..Self::default() };
        for resource in &request.resources {
            size.settings += resource.configs.len();
            for config in &resource.configs {
                size.add_value(resource.resource_type, &config.name, config.value.as_deref());
            }
            if resource.resource_type == ConfigResource::BROKER {
                size.add_broker(&resource.resource_name, resource.configs.len(), image);
            }
        }
        size
    }

    pub(super) fn of_changes(request: &IncrementalAlterConfigsRequest, image: &Image) -> Self {
        let mut size = Self { resources: request.resources.len(), ..Self::default() };
        for resource in &request.resources {
            size.settings += resource.configs.len();
            for config in &resource.configs {
                size.add_value(resource.resource_type, &config.name, config.value.as_deref());
            }
            if resource.resource_type != ConfigResource::BROKER {
                size.add_kept_values(resource, image);
            } else if !deletes_from_one_resource(request) {
                size.add_broker(&resource.resource_name, resource.configs.len(), image);
            }
        }
        size
    }

    /// Adds the resource's existing values that the request neither sets nor deletes, which are validated again.
    fn add_kept_values(&mut self, resource: &AlterConfigsResource, image: &Image) {
        let kind = resource.resource_type;
        let existing = image.config(&ConfigResource::new(kind, &resource.resource_name));
        for (name, value) in existing.into_iter().flatten() {
            if !resource.configs.iter().any(|config| replaces(config, name)) {
                self.add_value(kind, name, Some(value));
            }
        }
    }

    fn add_broker(&mut self, name: &str, changes: usize, image: &Image) {
        let count = |resource| image.config(&resource).map_or(0, |settings| settings.len());
        let own = name.parse().map_or(0, |id| count(ConfigResource::broker(BrokerId(id))));
        self.broker_settings +=
            SETTINGS_PER_BROKER + changes + own + count(ConfigResource::default_broker());
    }

    fn add_value(&mut self, kind: i8, name: &str, value: Option<&str>) {
        let Some(value) = value else { return };
        self.value_bytes += value.len();
        if kind == ConfigResource::CLIENT_METRICS && name == PATTERNS_KEY {
            self.pattern_cost += value.split(',').map(pattern_cost).sum::<usize>();
        }
    }

    pub(super) fn check(&self) -> Result<(), CommandError> {
        CONFIG_RESOURCES.check(self.resources)?;
        SETTINGS.check(self.settings)?;
        VALUE_BYTES.check(self.value_bytes)?;
        BROKER_SETTINGS.check(self.broker_settings)?;
        if self.pattern_cost > PATTERN_COST_MAX {
            let message = "the new and existing client metrics patterns take too long to compile; change fewer \
                           subscriptions at once, or use fewer character classes, above all with (?i)";
            return Err(CommandError::new(ErrorCode::PolicyViolation, message));
        }
        Ok(())
    }
}

/// Such a request is always allowed, so that a broker with too many settings can be repaired.
fn deletes_from_one_resource(request: &IncrementalAlterConfigsRequest) -> bool {
    let [resource] = request.resources.as_slice() else { return false };
    resource.configs.iter().all(|config| config.config_operation == Operation::Delete as i8)
}

/// Overestimates the milliseconds that compiling a regular expression takes. A class such as `\w` has hundreds of
/// Unicode ranges, and a counted repetition copies them. `(?i)` folds each character of a class in brackets and of a
/// Unicode property; `\w`, `\d`, `\s` and their negations need no folding by themselves.
fn pattern_cost(pattern: &str) -> usize {
    let has_case_flag = |group: &str| {
        group.chars().take_while(|char| char.is_ascii_alphabetic()).any(|flag| flag == 'i')
    };
    let ignores_case = pattern.split("(?").skip(1).any(has_case_flag);
    let folds_brackets = ignores_case && pattern.contains('[');
    let escape_cost = |letter| match letter {
        'd' | 's' => CLASS_COST,
        'w' if folds_brackets => FOLDED_WORD_CLASS_COST,
        'p' | 'P' if ignores_case => FOLDED_CLASS_COST,
        _ if folds_brackets => FOLDED_CLASS_COST,
        _ => CLASS_COST,
    };
    let escaped = pattern.split('\\').skip(1).filter_map(|rest| rest.chars().next());
    let escapes_cost: usize = escaped.filter(|char| char.is_alphabetic()).map(escape_cost).sum();
    let other_classes = pattern.chars().filter(|char| !char.is_ascii()).count()
        + pattern.matches("[^").count()
        + pattern.matches("[:^").count();
    let class_cost = if folds_brackets { FOLDED_CLASS_COST } else { CLASS_COST };
    let repetition_cost = if pattern.contains('{') { 30 } else { 0 };
    1 + pattern.len() / 100 + escapes_cost + other_classes * class_cost + repetition_cost
}

fn replaces(config: &AlterableConfig, name: &str) -> bool {
    let operation = Operation::from_wire(config.config_operation);
    &*config.name == name && matches!(operation, Some(Operation::Set | Operation::Delete))
}
