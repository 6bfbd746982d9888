use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::providers::Host;
use crate::{
    BrokerLayer, Change, Operation, Settings, apply_broker, describe_broker, refuse_unsafe,
};

const NODE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
    controller.quorum.voters=1@h:2\nlisteners=PLAINTEXT://h:1,C://h:2\nlog.dirs=/a,/b\n\
    config.providers=env\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";
const ENABLE: &str = "remote.log.storage.system.enable=true";
const S3: &str = "ottla.remote.storage.url=s3://b";
const SECRET: &str = "hunter2";

struct FakeHost;

impl Host for FakeHost {
    fn read(&self, _: &Path) -> Result<Vec<u8>, String> {
        Err("no files".to_owned())
    }

    fn real_path(&self, path: &Path) -> Result<PathBuf, String> {
        Ok(path.into())
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "SECRET").then(|| SECRET.to_owned())
    }
}

struct Started {
    config: BrokerConfig,
    remote: Option<RemoteStorageConfig>,
    warnings: String,
}

/// Starts a node with settings separated by spaces, in which `+` stands for `rsm.config.`.
fn start(words: &str) -> Result<Started, String> {
    let file = format!("{NODE}{}", words.replace(' ', "\n").replace('+', "rsm.config."));
    let run = || -> Result<Started, ConfigError> {
        let (config, warnings) = BrokerConfig::load_with_providers(Some(&file), &[], &FakeHost)?;
        refuse_unsafe(&config)?;
        let remote = RemoteStorageConfig::from_broker(&config)?;
        let warnings = warnings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        Ok(Started { config, remote, warnings })
    };
    run().map_err(|error| error.to_string())
}

fn remote(words: &str) -> RemoteStorageConfig {
    start(words).unwrap().remote.unwrap()
}

fn aiven(store: Store) -> String {
    format!(
        "{ENABLE} remote.log.storage.manager.class.name={STORAGE_MANAGER} +chunk.size=1024 \
         +{BACKEND_CLASS}={}{} +{}=b",
        names::PACKAGE,
        store.class(),
        store.name_key()
    )
}

#[test]
fn a_url_alone_enables_tiered_storage_with_the_defaults() {
    for (url, backend, prefix) in [
        ("s3://b", "s3://b", ""),
        ("s3://b/", "s3://b", ""),
        ("gs://b/p/q", "gs://b", "p/q/"),
        ("az://c/p/", "az://c", "p/"),
        ("file:///x/y", "/x/y", ""),
        ("/x/y@z", "/x/y@z", ""),
    ] {
        let started = start(&format!("{URL}={url}")).unwrap();
        assert!(started.config.has_tiered_storage() && started.warnings.is_empty(), "{url}");
        let got = started.remote.unwrap();
        assert_eq!((got.backend.to_string().as_str(), got.key_prefix.as_str()), (backend, prefix));
        let want = RemoteStorageConfig::with_defaults(got.backend.clone());
        let got = RemoteStorageConfig { key_prefix: String::new(), ..got };
        assert_eq!(format!("{got:?}"), format!("{want:?}"), "{url}");
    }
    let off = start(&format!("{S3} remote.log.storage.system.enable=false")).unwrap();
    assert!(!off.config.has_tiered_storage() && off.remote.is_none());
    assert!(off.warnings.contains("has no effect because"), "{}", off.warnings);
    assert_eq!(
        remote(&format!("{S3} ottla.remote.storage.cache.bytes=2097152")).read_ahead_bytes,
        1 << 20
    );
}

#[test]
fn only_a_single_node_has_the_default_directory_and_a_controller_needs_no_store() {
    let got = remote(ENABLE);
    assert_eq!(got.backend, Backend::Directory("/a/remote-storage".into()));
    assert!(got.is_default_directory);
    for more in [
        "controller.quorum.voters=1@h:2,2@i:2",
        "process.roles=broker controller.quorum.voters=2@i:2 listeners=PLAINTEXT://h:1",
        "+storage.s3.bucket.name=b",
    ] {
        let error = start(&format!("{ENABLE} {more}")).err().unwrap();
        assert!(error.starts_with("ottla.remote.storage.url is not set"), "{more}: {error}");
    }
    let controller = "process.roles=controller listeners=C://h:2 +storage.root=${env:UNSET}";
    let started = start(&format!("{ENABLE} {controller}")).unwrap();
    assert!(started.config.has_tiered_storage() && started.remote.is_none());
}

#[test]
fn the_plugins_settings_are_honoured_under_any_prefix() {
    let words = format!(
        "{} +key.prefix=p- +compression.enabled=TRUE +compression.heuristic.enabled=true \
         +custom.metadata.fields.include=REMOTE_SIZE,OBJECT_KEY +upload.rate.limit.bytes.per.second=2000000 \
         +storage.s3.region=r +storage.s3.endpoint.url=http://127.0.0.1:9/ \
         +storage.s3.path.style.access.enabled=true +storage.s3.multipart.upload.part.size=6000000 \
         +storage.s3.storage.class=STANDARD_IA +storage.s3.api.call.timeout=9000 \
         +storage.aws.access.key.id=id +storage.aws.secret.access.key=${{env:SECRET}} \
         +storage.aws.session.token=t +storage.aws.checksum.check.enabled=true \
         +storage.aws.certificate.check.enabled=false ottla.remote.storage.metadata.endpoint=http://127.0.0.1:8 \
         rlmm.config.remote.log.metadata.topic.num.partitions=5 rlmm.config.remote.log.metadata.topic.min.isr=1 \
         rlmm.config.remote.log.metadata.topic.replication.factor=2 rlmm.config.remote.log.metadata.topic.retention.ms=-1",
        aiven(Store::S3)
    );
    let renamed = format!(
        "{} remote.log.storage.manager.impl.prefix=remote.log. remote.log.metadata.manager.impl.prefix=m.",
        words.replace('+', "remote.log.").replace("rlmm.config.", "m.")
    );
    for words in [words, renamed] {
        let started = start(&words).unwrap();
        assert_eq!(started.warnings, "");
        let got = started.remote.unwrap();
        let want = S3Config {
            credentials_provider: None,
            bucket: "b".into(),
            region: Some("r".into()),
            endpoint: Some("http://127.0.0.1:9".into()),
            path_style: Some(true),
            access_key_id: Some("id".into()),
            secret_access_key: Some(SECRET.into()),
            session_token: Some("t".into()),
            credentials_file: None,
            storage_class: Some("STANDARD_IA".into()),
            checksum: Some(true),
            allow_invalid_certificates: true,
            metadata_endpoint: Some("http://127.0.0.1:8".into()),
        };
        assert_eq!(got.backend, Backend::S3(want));
        assert_eq!(
            (got.key_prefix.as_str(), got.chunk_bytes, got.part_bytes),
            ("p-", 1024, 6_000_000)
        );
        assert!(got.compression && got.compression_heuristic);
        let fields = CustomMetadataFields { remote_size: true, prefix: false, key: true };
        assert_eq!((got.custom_metadata, got.upload_bytes_per_second), (fields, Some(2_000_000)));
        assert_eq!([got.request_timeout, got.operation_timeout], [Duration::from_secs(9); 2]);
        let topic = got.metadata_topic;
        assert_eq!((topic.partitions, topic.replication_factor), (Some(5), Some(2)));
        assert_eq!((topic.min_isr, topic.retention_ms), (Some(1), Some(-1)));
    }
}

/// A key that the table calls read, and that no code reads, would be ignored without a warning.
#[test]
fn every_key_that_is_marked_as_read_changes_the_result() {
    for (usage, keys) in names::STORAGE {
        let store = match usage {
            Use::Read => Store::S3,
            Use::ReadFor(store) => *store,
            _ => continue,
        };
        let result = |more: &str| {
            format!("{:?}", start(&format!("{} {more}", aiven(store))).map(|one| one.remote))
        };
        for key in *keys {
            assert_ne!(result(&format!("+{key}=x:y")), result(""), "{key}");
        }
    }
}

#[test]
fn what_is_invalid_or_unsupported_prevents_startup_without_showing_a_secret() {
    let (plugin, azure) = (aiven(Store::S3), aiven(Store::Azure));
    let (plugin, azure) = (plugin.as_str(), azure.as_str());
    for (base, more, want) in [
        ("", "ottla.remote.storage.url=relative/path", "an absolute path"),
        ("", "ottla.remote.storage.url=file://host/path", "an absolute path"),
        ("", "ottla.remote.storage.url=s3://id:hunter2@b/p", "must not contain credentials"),
        ("", "ottla.remote.storage.url=az://c?sig=hunter2", "must not contain credentials"),
        ("", "ottla.remote.storage.url=s3://127.0.0.1:9/b", "name of a bucket"),
        ("", "ottla.remote.storage.url=s3://b//p", "key prefix"),
        (S3, "ottla.remote.storage.cache.bytes=0", "must be at least"),
        (S3, "ottla.remote.storage.read.ahead.bytes=999999999", "is greater than"),
        (S3, "ottla.remote.storage.metadata.endpoint=127.0.0.1", "expected http://"),
        (S3, "+storage.s3.bucket.name=c", "remove one of them"),
        (S3, "ottla.remote.storage.url=s3://b/p +key.prefix=q", "remove one of them"),
        (plugin, S3, "remove one of them"),
        (plugin, "remote.log.storage.manager.class.name=a.B", "a.B: Java classes"),
        (plugin, "remote.log.metadata.manager.class.name=a.B", "a.B: Java classes"),
        (plugin, "+storage.backend.class=a.B", "a.B: Java classes"),
        (plugin, "+storage.backend.class=", "storage.backend.class is not set"),
        (plugin, "+chunk.size=", "chunk.size is not set"),
        (plugin, "+chunk.size=${env:SECRET}", "chunk.size=[hidden]"),
        (plugin, "+chunk.size=1\\ +storage.aws.secret.access.key=hunter2", "remove the backslash"),
        (plugin, "+encryption.enabled=true", "encryption"),
        (plugin, "+encryption.enabled=", "expected true or false"),
        (plugin, "+segment.format=iceberg", "only the format kafka"),
        (plugin, "+storage.proxy.password=hunter2", "SOCKS5"),
        (plugin, "+storage.s3.sse.kms.key.id=k", "bucket's defaults"),
        (plugin, "+storage.s3.storage.class=GLACIER", "readable at once"),
        (plugin, "+storage.aws.credentials.provider.class=a.B", "a.B: Java classes"),
        (plugin, "+storage.aws.secret.access.key=hunter2", "access.key.id is not set"),
        (
            plugin,
            "+storage.aws.access.key.id= +storage.aws.secret.access.key=",
            "must not be empty",
        ),
        (
            plugin,
            "+storage.aws.access.key.id=a +storage.aws.secret.access.key=${hunter2}",
            "placeholder",
        ),
        (plugin, "+storage.s3.endpoint.url=http://id:hunter2@127.0.0.1", "without credentials"),
        (plugin, "+key.prefix=../p", "key prefix"),
        (plugin, "+compression.heuristic.enabled=true", "requires"),
        (azure, "+storage.azure.connection.string=AccountKey=hunter2", "AccountName"),
    ] {
        let error =
            start(&format!("{base} {more}")).err().unwrap_or_else(|| panic!("{more} starts"));
        assert!(error.contains(want) && !error.contains(SECRET), "{more}: {error}");
    }
}

#[test]
fn settings_without_effect_are_named_and_no_value_is_shown() {
    let jaas = "rlmm.config.remote.log.metadata.common.client.sasl.jaas.config";
    let started = start(&format!(
        "{S3} +fetch.chunk.cache.size=1 +storage.gcs.credentials.json={SECRET} +storage.s3.regoin={SECRET} \
         {jaas}={SECRET} +storage.aws.access.key.id={SECRET} +storage.aws.secret.access.key={SECRET}"
    ))
    .unwrap();
    let want = format!(
        "rsm.config.storage.s3.regoin is not a tiered storage setting; ignored\n\
         tiered storage settings without effect in Ottla: {jaas}, rsm.config.fetch.chunk.cache.size, \
         rsm.config.storage.gcs.credentials.json"
    );
    assert_eq!(started.warnings, want);
    let shown =
        format!("{:?}", (describe_broker(&started.config), &started.config, &started.remote));
    assert!(shown.contains("secret.access.key") && !shown.contains(SECRET));
}

#[test]
fn plugin_settings_cannot_change_dynamically() {
    let (config, name) = (start(S3).unwrap().config, "rsm.config.key.prefix");
    let set = Change { name, operation: Operation::Set, value: Some("p") };
    assert_eq!(apply_broker(BrokerLayer::AllBrokers, &[set], &config).unwrap_err().code(), 42);
    let stored = Settings::from([(name.to_owned(), "p".to_owned())]);
    let (config, warnings) = config.with_dynamic(stored, Settings::new());
    assert_eq!(warnings.len(), 1);
    assert_eq!(RemoteStorageConfig::from_broker(&config).unwrap().unwrap().key_prefix, "");
    let delete = Change { operation: Operation::Delete, ..set };
    assert_eq!(apply_broker(BrokerLayer::AllBrokers, &[delete], &config).unwrap().len(), 1);
}

#[test]
fn a_connection_string_is_split_into_fields() {
    let parse = |text| stores::connection_string(text).unwrap();
    let got =
        parse("DefaultEndpointsProtocol=http;AccountName=a;AccountKey=k==;EndpointSuffix=invalid;");
    assert_eq!(got.endpoint.as_deref(), Some("http://a.blob.invalid"));
    assert_eq!((got.account.as_deref(), got.account_key), (Some("a"), Some("k==".into())));
    let got = parse("BlobEndpoint=http://127.0.0.1:9/a/;SharedAccessSignature=?sv=1&sig=s");
    assert_eq!(got.endpoint.as_deref(), Some("http://127.0.0.1:9/a"));
    assert_eq!((got.account_key, got.sas_token), (None, Some("sv=1&sig=s".into())));
}

#[test]
fn a_credentials_file_needs_both_keys_and_prefers_the_full_names() {
    let text = "rsm.config.storage.aws.access.key.id=full\naws.access.key.id=short\n";
    assert!(S3Config::parse_credentials_file(text).unwrap_err().contains("secret.access.key"));
    let got = S3Config::parse_credentials_file(&format!("{text}aws.secret.access.key=s")).unwrap();
    assert_eq!((got.access_key_id, got.secret_access_key), (Some("full".into()), Some("s".into())));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(39), ..ProptestConfig::default() })]

    #[test]
    fn an_accepted_url_has_a_plain_bucket_and_a_contained_prefix(path in "[a./@?%é]{0,8}") {
        if let Ok(Some(location)) = url::parse(&format!("s3://b{path}")) {
            let key = format!("{}/{}topic", location.name, location.prefix);
            prop_assert!(!key.contains(['@', '?', '%']) && key.ends_with("/topic"));
            prop_assert!(key.split('/').all(|segment| !["", ".", ".."].contains(&segment)));
        }
    }

    #[test]
    fn an_accepted_connection_string_has_an_endpoint_and_one_credential(
        text in "((AccountName|AccountKey|BlobEndpoint|SharedAccessSignature)=(a|é|http://h)?;?){0,4}",
    ) {
        if let Ok(got) = stores::connection_string(&text) {
            prop_assert!(got.endpoint.is_some() && got.account_key.is_some() != got.sas_token.is_some());
        }
    }
}
