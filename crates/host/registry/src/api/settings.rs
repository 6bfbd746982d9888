//! Configs and modes. Each field comes from the subject, its context, the global context or the default, in that order.

use ottla_schema::subject;
use ottla_security::Operation;
use serde_json::{Value, json};

use super::access::{check_name, is_context, subject_not_found};
use super::{Call, Change, Reply, delete};
use crate::error::{Result, fail};
use crate::model::{Contract, Object};
use crate::record::{Key, Record};
use crate::state::State;

pub(super) const GLOBAL: &str = ":.__GLOBAL:";
pub(super) const LEVEL: &str = "compatibilityLevel";
const LEVELS: &[&str] = &[
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];
const MODES: &[&str] = &["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

/// The settings that apply to a subject, the most specific first.
fn inherited<'a>(state: &'a State, key: fn(String) -> Key, subject: &str) -> Vec<&'a Object> {
    let scopes =
        [subject.to_owned(), subject::qualify(subject::split(subject).0, ""), GLOBAL.to_owned()];
    scopes.into_iter().filter_map(|scope| state.setting(&key(scope))).collect()
}

pub(super) fn config(call: &Call<'_>, subject: &str) -> Object {
    let mut config = Object::from_iter([(LEVEL.to_owned(), call.options.default_level.into())]);
    config.extend(
        inherited(call.state, Key::Config, subject).into_iter().rev().flat_map(Object::clone),
    );
    config
}

pub(super) fn flag(config: &Object, name: &str) -> Option<bool> {
    config.get(name)?.as_bool()
}

pub(super) fn mode<'a>(state: &'a State, subject: &str) -> &'a str {
    let modes = inherited(state, Key::Mode, subject)
        .into_iter()
        .filter_map(|setting| setting.get("mode")?.as_str());
    // `READONLY_OVERRIDE` wins in any scope. Otherwise the first mode does, which is the most specific one.
    modes.min_by_key(|mode| *mode != "READONLY_OVERRIDE").unwrap_or("READWRITE")
}

pub(super) fn check_writable(state: &State, subject: &str) -> Result<()> {
    match mode(state, subject) {
        "READWRITE" | "IMPORT" => Ok(()),
        mode => fail!(
            NotPermitted,
            "Subject '{subject}' is in read-only mode ({mode}); change that with PUT /mode"
        ),
    }
}

/// The subject or context in the path. Aliases do not apply.
fn scope(call: &Call<'_>, operation: Operation) -> Result<String> {
    let scope = call.request.qualify(call.request.path.get(1).map_or("", String::as_str));
    call.authorize(operation, &scope)?;
    Ok(scope)
}

/// The fields that a scope sets itself, and its level; `None` if a subject sets nothing.
fn own_config(call: &Call<'_>, scope: &str) -> Option<Object> {
    let mut own = call
        .state
        .setting(&Key::Config(scope.to_owned()))
        .cloned()
        .or_else(|| scope.is_empty().then(Object::new))?;
    own.extend(config(call, scope).remove_entry(LEVEL));
    Some(own)
}

fn config_reply(call: &Call<'_>, mut config: Object) -> Reply {
    if call.options.is_legacy {
        config.retain(|name, _| !matches!(&**name, "compatibilityPolicy" | "validateNewSchemas"));
    }
    Reply::json(&config)
}

pub(super) fn get_config(call: &Call<'_>) -> Result<Reply> {
    let scope = scope(call, Operation::DescribeConfigs)?;
    if call.request.flag("defaultToGlobal") || call.request.path.len() == 1 {
        return Ok(config_reply(call, config(call, &scope)));
    }
    let Some(own) = own_config(call, &scope) else {
        fail!(
            ConfigNotFound,
            "Subject '{scope}' does not have subject-level compatibility configured"
        )
    };
    Ok(config_reply(call, own))
}

pub(super) fn put_config(call: &Call<'_>) -> Result<Reply> {
    let subject = scope(call, Operation::AlterConfigs)?;
    check_name(&subject)?;
    let mut config = call.state.setting(&Key::Config(subject.clone())).cloned().unwrap_or_default();
    let (mut changed, mut sent) = (Vec::new(), Vec::new());
    for (name, value) in call.request.json::<Object>()? {
        let name = if name == "compatibility" { LEVEL.to_owned() } else { name };
        let Some(value) = config_value(&name, value)? else { continue };
        // Rules and metadata may hold secrets.
        changed.push(if value.is_object() { name.clone() } else { format!("{name}={value}") });
        sent.push(name.clone());
        config.insert(name, value);
    }
    config.retain(|_, value| !value.is_null());
    for prefix in ["default", "override"] {
        let contract = Contract::of_config(&config, prefix)?;
        contract.check_rules()?;
        config.extend(
            contract.metadata.map(|metadata| (format!("{prefix}Metadata"), json!(metadata))),
        );
    }
    check_writable(call.state, &subject)?;
    let records = vec![call.admit(Record::setting(Key::Config, &subject, config.clone()))?];
    // An older client may know only the fields that it has sent.
    config.retain(|name, _| !call.options.is_legacy || sent.contains(name));
    let level = config.remove(LEVEL);
    config.extend(level.map(|level| ("compatibility".to_owned(), level)));
    Ok(config_reply(call, config).after(Change {
        records,
        action: "AlterSchemaConfig",
        subject,
        detail: changed.join(", "),
    }))
}

/// The stored form of a field; `None` for an unknown field, which newer clients may send.
fn config_value(name: &str, value: Value) -> Result<Option<Value>> {
    let (stored, expected) = match name {
        LEVEL => (one_of(&value, LEVELS).map(Value::from), LEVELS.join(", ")),
        "compatibilityPolicy" => (
            one_of(&value, &["STRICT", "LENIENT"]).map(Value::from),
            "STRICT or LENIENT".to_owned(),
        ),
        "normalize" | "validateFields" | "validateNewSchemas" | "validateRules" => (
            value.as_bool().or_else(|| value.as_str()?.parse().ok()).map(Value::from),
            "true or false".to_owned(),
        ),
        "alias" | "compatibilityGroup" => (value.as_str().map(Value::from), "a string".to_owned()),
        "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet" => {
            return Ok(Some(value));
        }
        _ => return Ok(None),
    };
    if stored.is_none() && !value.is_null() {
        fail!(InvalidConfig, "Invalid {name} {:.100}; use {expected}", value.to_string());
    }
    Ok(Some(stored.unwrap_or_default()))
}

fn one_of(value: &Value, allowed: &[&'static str]) -> Option<&'static str> {
    allowed
        .iter()
        .copied()
        .find(|known| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(known)))
}

pub(super) fn delete_config(call: &Call<'_>) -> Result<Reply> {
    let subject = scope(call, Operation::AlterConfigs)?;
    let old = own_config(call, &subject).ok_or_else(|| subject_not_found(&subject))?;
    check_writable(call.state, &subject)?;
    let records = call.state.tombstones(&Key::Config(subject.clone()));
    Ok(config_reply(call, old).after(Change {
        records,
        action: "AlterSchemaConfig",
        subject,
        detail: "deleted".to_owned(),
    }))
}

/// Whether the scope has a mode of its own. The default context, and a path without a subject, always have one.
fn has_mode(call: &Call<'_>, scope: &str) -> bool {
    call.request.path.len() == 1
        || scope.is_empty()
        || call.state.setting(&Key::Mode(scope.to_owned())).is_some()
}

pub(super) fn get_mode(call: &Call<'_>) -> Result<Reply> {
    let scope = scope(call, Operation::DescribeConfigs)?;
    if !has_mode(call, &scope) && !call.request.flag("defaultToGlobal") {
        fail!(ModeNotFound, "Subject '{scope}' does not have subject-level mode configured");
    }
    Ok(Reply::json(&json!({"mode": mode(call.state, &scope)})))
}

pub(super) fn put_mode(call: &Call<'_>) -> Result<Reply> {
    let subject = scope(call, Operation::AlterConfigs)?;
    check_name(&subject)?;
    let Some(new) = call.request.json::<Object>()?.get("mode").and_then(|mode| one_of(mode, MODES))
    else {
        fail!(InvalidMode, "Invalid mode; use {}", MODES.join(", "))
    };
    let mut records = Vec::new();
    let mut detail = new.to_owned();
    let enters_import = new == "IMPORT" && mode(call.state, &subject) != new;
    if enters_import && !call.request.flag("force") {
        let versions = call.state.in_scope(&subject);
        if versions.iter().any(|version| !version.is_deleted) {
            fail!(
                NotPermitted,
                "Cannot import since found existing subjects; delete them, or pass force=true"
            );
        }
        versions
            .iter()
            .try_for_each(|version| call.authorize(Operation::Delete, &version.slot.subject))?;
        records = delete::purge(call, &versions)?;
        let verb = if call.request.is_dry_run { "deletes" } else { "deleted" };
        detail = format!("{new}, which permanently {verb} {} version(s)", versions.len());
    }
    let fields = Object::from_iter([("mode".to_owned(), new.into())]);
    let record = Record::setting(Key::Mode, &subject, fields.clone());
    // A full registry must still be able to leave read-only mode.
    let is_known = call.state.setting(&Key::Mode(subject.clone())).is_some();
    records.push(if is_known { record } else { call.admit(record)? });
    Ok(Reply::json(&fields).after(Change { records, action: "AlterSchemaMode", subject, detail }))
}

pub(super) fn delete_mode(call: &Call<'_>) -> Result<Reply> {
    let subject = scope(call, Operation::AlterConfigs)?;
    let is_recursive = call.request.flag("recursive") && is_context(&subject);
    if !has_mode(call, &subject) && !is_recursive {
        return Err(subject_not_found(&subject));
    }
    let mut records = call.state.tombstones(&Key::Mode(subject.clone()));
    if is_recursive {
        for key in call.state.setting_keys() {
            if let Key::Mode(inner) = key
                && !is_context(inner)
                && subject::split(inner).0 == subject::split(&subject).0
            {
                call.authorize(Operation::AlterConfigs, inner)?;
                records.extend(call.state.tombstones(key));
            }
        }
    }
    let reply = Reply::json(&json!({"mode": mode(call.state, &subject)}));
    Ok(reply.after(Change {
        records,
        action: "AlterSchemaMode",
        subject,
        detail: "deleted".to_owned(),
    }))
}
