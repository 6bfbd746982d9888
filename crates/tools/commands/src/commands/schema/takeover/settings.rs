//! Compares the effective configs and modes.

use std::collections::BTreeSet;

use serde_json::Value;

use super::server::{DEFAULT_LEVEL, ServerSettings};
use super::{Check, Pair};
use crate::commands::schema::inventory::{
    GLOBAL, LEVEL, Object, context_of, describe_field, describe_scope, is_context, is_same, mode,
    setting, setting_path,
};
use crate::failure::Outcome;

impl Pair<'_> {
    /// Compares the server's default level with the old registry's level in the contexts for which the topic sets none.
    /// Also adopts the old registry's level, so that later checks do not repeat the difference.
    pub(super) fn default_level(&mut self, server: &ServerSettings) -> Outcome<Check> {
        let own = server.get(DEFAULT_LEVEL);
        let mut wanted = None;
        // Without a default, an empty level reveals a context for which the topic sets none.
        self.new.default_level.clear();
        for (scope, config) in self.served.configs.iter().filter(|(scope, _)| is_context(scope)) {
            let stored = setting(self.new, "config", scope, true)?.unwrap_or_default();
            if stored.get(LEVEL).is_some_and(|level| level == "") {
                wanted = wanted.or(config.get(LEVEL).and_then(Value::as_str));
            }
        }
        self.new.default_level.push_str(wanted.unwrap_or(own));
        let Some(wanted) = wanted else {
            return Ok(Check::new("the topic sets the compatibility level of every context"));
        };
        let mut check = Check::new(format!("the default compatibility level is {own}"));
        if wanted != own {
            check.differs(
                format!("the default compatibility level would change from {wanted} to {own}"),
                &format!("set {DEFAULT_LEVEL}={wanted}"),
            );
        }
        Ok(check)
    }

    pub(super) fn configs(&mut self) -> Outcome<Check> {
        let mut check = Check::new("all subjects and contexts keep their configs");
        for scope in self.scopes(|scope| self.served.configs.contains_key(scope)) {
            let old = setting(self.old, "config", &scope, true)?;
            let inherited = || {
                self.served
                    .configs
                    .get(&context_of(&scope))
                    .or(self.served.configs.get(""))
                    .cloned()
            };
            let old = old.or_else(inherited).unwrap_or_default();
            let new = setting(self.new, "config", &scope, true)?.unwrap_or_default();
            for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
                let [old, new] = [&old, &new].map(|config| self.effective(config, name));
                if !is_same(Some(&old), Some(&new)) {
                    let name = if name == LEVEL { "compatibility" } else { name };
                    let [old, new] = [old, new].map(|value| describe_field(name, &value));
                    check.differs(
                        format!("{} would change from {old} to {new}", describe_scope(&scope)),
                        &format!("set {old} with PUT /{}", setting_path("config", &scope)),
                    );
                }
            }
        }
        Ok(check)
    }

    pub(super) fn modes(&mut self) -> Outcome<Check> {
        let mut check = Check::new("all subjects and contexts keep their modes");
        for scope in self.scopes(|scope| self.served.modes.contains_key(scope)) {
            let modes = [mode(self.old, &scope, true)?, mode(self.new, &scope, true)?];
            let [old, new] = modes.map(|mode| mode.unwrap_or_else(|| "READWRITE".to_owned()));
            if old != new {
                check.differs(
                    format!("{} would change from {old} to {new}", describe_scope(&scope)),
                    &format!("set mode={old} with PUT /{}", setting_path("mode", &scope)),
                );
            }
        }
        Ok(check)
    }

    /// The contexts, and the subjects that have settings in either registry.
    fn scopes(&self, is_set: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let served = self.served.scopes.iter().filter(|scope| is_context(scope) || is_set(scope));
        served.chain(self.new.scopes()).filter(|scope| *scope != GLOBAL).cloned().collect()
    }

    fn effective(&self, config: &Object, name: &str) -> Value {
        config.get(name).cloned().unwrap_or_else(|| match name {
            LEVEL => self.new.default_level.as_str().into(),
            "normalize" | "validateFields" => false.into(),
            "validateNewSchemas" | "validateRules" => true.into(),
            "compatibilityPolicy" => "STRICT".into(),
            _ => Value::Null,
        })
    }
}
