//! Config providers, class settings and secrets, in static and dynamic configuration.

use std::path::{Path, PathBuf};

use ottla_config::providers::{Host, expand};
use ottla_config::{
    BrokerConfig, BrokerLayer, Change, Operation, Settings, apply_broker, describe_broker,
    describe_topic, keys, refuse_unsafe,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const BASE: &str = "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\n\
    controller.quorum.bootstrap.servers=h:2\nconfig.providers=file, dir,env,classless\n\
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";

const JAAS: &str = "listener.name.client.plain.sasl.jaas.config";

struct FakeHost;

impl Host for FakeHost {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        match self.real_path(path)?.to_str().unwrap() {
            "/run/secrets/all" => Ok(b"a=old\na=from-file\nnested=${env:SECRET}\n".to_vec()),
            "/run/secrets/one" => Ok(b"from-dir".to_vec()),
            "/run/secrets2/all" | "/etc/private" => Ok(b"a=private".to_vec()),
            _ => Err("no such file".to_owned()),
        }
    }

    fn real_path(&self, path: &Path) -> Result<PathBuf, String> {
        Ok(if path == Path::new("/run/secrets/link") { "/etc/private".into() } else { path.into() })
    }

    fn variable(&self, name: &str) -> Option<String> {
        let all = [("SECRET", "from-env"), ("SECRET_2", "private"), ("COUNT", "7654")];
        all.into_iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_owned())
    }
}

/// The configuration of a node that starts, with its warnings.
fn start(lines: &str) -> Result<(BrokerConfig, String), String> {
    let loaded = BrokerConfig::load_with_providers(Some(&format!("{BASE}{lines}")), &[], &FakeHost);
    let (config, warnings) = loaded.map_err(|error| error.to_string())?;
    refuse_unsafe(&config).map_err(|error| error.to_string())?;
    Ok((config, warnings.iter().map(ToString::to_string).collect()))
}

fn settings(name: &str, value: &str) -> Settings {
    Settings::from([(name.to_owned(), value.to_owned())])
}

#[test]
fn the_three_providers_resolve_placeholders_once() {
    let (config, warnings) = start(&format!(
        "{JAAS}=${{file:/run/secrets/all:a}} ${{dir:/run/secrets:one}} ${{env:SECRET}}\n\
         ssl.key.password=${{file:/run/secrets/all:nested}}\nnum.partitions=${{env:COUNT}}\n\
         super.users=User:${{env:SECRET}}\nconfig.providers.file.param.allowed.paths=/x,/run/secrets\n\
         config.providers.env.param.allowlist.pattern=SECRET|COUNT"
    ))
    .unwrap();
    assert_eq!(config.text(JAAS), Some("from-file from-dir from-env"));
    assert_eq!(config.text("ssl.key.password"), Some("${env:SECRET}"));
    assert_eq!(config.text("super.users"), Some("User:from-env"));
    assert_eq!((config.get(keys::NUM_PARTITIONS), warnings.as_str()), (7654, ""));
}

#[test]
fn a_placeholder_that_is_not_resolved_prevents_startup() {
    let limits = "config.providers.file.param.allowed.paths=/run/secrets\n\
                  config.providers.dir.param.allowed.paths=/run/secrets\n\
                  config.providers.env.param.allowlist.pattern=SECRET|UNSET\n";
    for (value, want) in [
        ("${file:/run/secrets/all:missing}", "has no key missing"),
        ("${file:/run/secrets/missing:a}", "no such file"),
        ("${file:/run/secrets2/all:a}", "allowed.paths does not allow"),
        ("${file:/run/secrets/link:a}", "allowed.paths does not allow"),
        ("${file:a}", "${file:PATH:KEY}"),
        ("${dir:/etc:private}", "allowed.paths does not allow"),
        ("${dir:/run/secrets:/etc/private}", "directly in"),
        ("${env:UNSET}", "is not set"),
        ("${env:SECRET_2}", "allowlist.pattern does not allow"),
        ("${env:path:SECRET}", "${env:VARIABLE}"),
        ("${classless:a}", "config.providers.classless.class is not set"),
        ("${vault:a:hunter2}", "no config provider resolves"),
        ("${hunter2}", "no config provider resolves"),
        ("${env:SECRET} ${hunter2}", "no config provider resolves"),
    ] {
        for key in [JAAS, "delegation.token.secret.key", "listener.name.a.b.plain.sasl.jaas.config"]
        {
            let error = start(&format!("{limits}{key}={value}")).unwrap_err();
            assert!(error.contains(want) && error.contains(key), "{value}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
    let error = start("config.providers.env.class=com.example.Vault").unwrap_err();
    assert!(error.contains("com.example.Vault"), "{error}");
}

#[test]
fn provided_values_and_passwords_in_urls_are_not_described() {
    let (config, _) = start(
        "broker.rack=${env:SECRET}\nlog.retention.ms=${env:COUNT}\nssl.provider=${env:SECRET}\n\
         listener.name.a.ssl.provider=visible\nottla.schema.registry.url=http://me:hun/ter2@h",
    )
    .unwrap();
    let (config, _) = config.with_dynamic(settings("log.retention.ms", "5"), Settings::new());
    let entries = describe_broker(&config);
    let text = format!("{entries:?}");
    assert!(["from-env", "7654", "ter2"].iter().all(|secret| !text.contains(secret)));
    let entry = |name: &str| entries.iter().find(|entry| entry.name == name).unwrap();
    assert!(entry("broker.rack").sensitive && entry("ottla.schema.registry.url").sensitive);
    assert_eq!(entry("log.retention.ms").value.as_deref(), Some("5"));
    assert!(!format!("{:?}", describe_topic(&Settings::new(), &config)).contains("7654"));
}

#[test]
fn errors_do_not_repeat_provided_values() {
    for key in ["num.partitions", "controller.quorum.voters", "listeners", "sasl.login.class"] {
        let error = start(&format!("{key}=${{env:SECRET}}")).unwrap_err();
        assert!(!error.contains("from-env") && error.contains("[hidden]"), "{error}");
    }
}

#[test]
fn the_lines_of_a_pasted_key_are_neither_logged_nor_described() {
    let lines = ["MIIEvQIBADANBgkq", "hkiG9w0B+AQE/FAAS", "abcdefgh==", "eyJhbGci.eyJzdWIi.c2ln"];
    let (config, warnings) =
        start(&format!("ssl.keystore.key=-----BEGIN PRIVATE KEY-----\n{}", lines.join("\n")))
            .unwrap();
    assert!(warnings.contains("10, 11, 12, 13"), "{warnings}");
    let shown = format!("{warnings}{config:?}{:?}", describe_broker(&config));
    assert!(lines.iter().all(|line| !shown.contains(line.trim_end_matches('='))));
}

#[test]
fn dynamic_configuration_takes_no_placeholder_provider_or_custom_class() {
    let (config, _) = start("").unwrap();
    for (name, value) in [
        ("listener.name.a.ssl.keystore.location", "${file:/etc/private:a}"),
        ("listener.name.a.ssl.keystore.password", "${PASSWORD}"),
        (JAAS, "${env:SECRET}"),
        ("config.providers", "file"),
        ("config.providers.file.param.allowed.paths", "/"),
        ("principal.builder.class", "com.example.Custom"),
        ("listener.name.a.ssl.engine.factory.class", "com.example.Custom"),
    ] {
        let set = [Change { name, operation: Operation::Set, value: Some(value) }];
        let error = apply_broker(BrokerLayer::OneBroker, &set, &config).unwrap_err();
        assert_eq!(error.code(), 42, "{name}");
        // The metadata log may have the setting from Kafka. It is not used, and it can be deleted.
        let (stored, warnings) = config.with_dynamic(Settings::new(), settings(name, value));
        assert_eq!((stored.text(name), warnings.len()), (config.text(name), 1), "{name}");
        let delete = [Change { name, operation: Operation::Delete, value: None }];
        let delta = apply_broker(BrokerLayer::OneBroker, &delete, &stored).unwrap();
        assert_eq!(delta, [(name.to_owned(), None)]);
    }
}

#[test]
fn a_stored_custom_class_prevents_startup_until_the_file_overrides_it() {
    let name = "listener.name.a.plain.sasl.server.callback.handler.class";
    for (lines, starts) in [(String::new(), false), (format!("{name}="), true)] {
        let (config, _) = start(&lines).unwrap();
        let (config, _) =
            config.with_dynamic(Settings::new(), settings(name, "com.example.Custom"));
        assert_eq!(refuse_unsafe(&config).is_ok(), starts, "{lines}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), ..ProptestConfig::default() })]

    #[test]
    fn text_without_a_declared_provider_is_unchanged(text in "(\\$\\{|\\}|:|env|é|\\$){0,12}") {
        let expanded = expand(&settings("key", &text), "key", &FakeHost).unwrap();
        prop_assert_eq!(expanded.text, text);
    }

    #[test]
    fn a_credential_never_keeps_a_placeholder(
        text in "(\\$\\{|\\}|:|env|dir|SECRET|é|\\$\\{env:SECRET\\}){0,8}"
    ) {
        if let Ok((config, _)) = start(&format!("{JAAS}={text}")) {
            let value = config.text(JAAS).unwrap();
            let has_placeholder = value.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
            prop_assert!(!has_placeholder);
        }
    }
}

#[test]
fn an_error_repeats_neither_a_default_value_nor_a_line_behind_a_stray_backslash() {
    for (lines, want) in [
        ("ssl.key.password=${env:UNSET:-S3CRET}", "default value"),
        ("num.io.threads=8\\\nssl.key.password=S3CRET", "backslash"),
        ("ssl.keystore.location=/a\\\nssl.key.password=S3CRET", "backslash"),
    ] {
        let error = start(lines).err().unwrap();
        assert!(error.contains(want) && !error.contains("S3CRET"), "{error}");
    }
}

#[test]
fn a_client_cannot_confirm_a_guess_of_a_provided_password() {
    let (config, _) = start("ssl.key.password=${env:SECRET}").unwrap();
    let value = Some("guess-from-env-guess");
    let change = Change { name: "listeners", operation: Operation::Set, value };
    let error = apply_broker(BrokerLayer::OneBroker, &[change], &config).unwrap_err().to_string();
    assert!(!error.contains("[hidden]"), "{error}");
}
