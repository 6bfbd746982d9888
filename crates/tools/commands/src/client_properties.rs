//! What the tools do with each property of Kafka's clients. `docs/reference/client-properties.md` derives from it.

mod consumer;
mod producer;
mod values;

use self::Client::{Admin, Consumer, Producer, Share};
use self::Kind::{Choice, Number, Text};
use self::Rule::{Applied, Forbidden, Harmless, Only};
pub(crate) use self::values::{Values, check_value, invalid_value};

/// The kind of client that a tool is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    Admin,
    Producer,
    Consumer,
    Share,
}

/// Properties that have the same type and treatment.
pub(crate) struct Row {
    /// The names, separated by spaces.
    pub(crate) names: &'static str,
    pub(crate) clients: &'static [Client],
    pub(crate) kind: Kind,
    pub(crate) rule: Rule,
    /// For a rejected or harmless property, the reason; for an applied one, any difference from Kafka.
    pub(crate) note: &'static str,
}

/// The valid values of a property.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Text,
    /// An integer between these bounds.
    Number(i64, i64),
    /// One of these words, in any case.
    Choice(&'static [&'static str]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    Applied,
    /// Ignored, because it changes neither the records nor the cluster.
    Harmless,
    /// Rejected, unless it is empty or lists only these values.
    Only(&'static [&'static str]),
    /// Rejected with any value, as in Kafka.
    Forbidden,
}

const ALL: &[Client] = &[Admin, Producer, Consumer, Share];
const CONSUMERS: &[Client] = &[Consumer, Share];
const BOOLEAN: Kind = Choice(&["true", "false"]);
const INT: Kind = Number(0, i32::MAX as i64);
const POSITIVE: Kind = Number(1, i32::MAX as i64);
const LONG: Kind = Number(0, i64::MAX);
const SIGNED: Kind = Number(i64::MIN, i64::MAX);
const NO_JAVA: &str = "Ottla cannot load Java classes";

const fn row(
    names: &'static str,
    clients: &'static [Client],
    kind: Kind,
    rule: Rule,
    note: &'static str,
) -> Row {
    Row { names, clients, kind, rule, note }
}

#[rustfmt::skip]
pub(crate) const TABLE: &[Row] = &[
    // Connections
    row("bootstrap.servers", ALL, Text, Applied, "`--bootstrap-server` overrides it"),
    row("bootstrap.controllers", &[Admin], Text, Harmless, "The command line names the servers"),
    row("client.id config.providers", ALL, Text, Applied, ""),
    row("default.api.timeout.ms", &[Admin], INT, Applied, "Also limits the wait for the first broker"),
    row("default.api.timeout.ms", CONSUMERS, INT, Harmless, "`request.timeout.ms` limits each operation"),
    row("request.timeout.ms", &[Admin], INT, Applied, "Limits an attempt that another broker can repeat, and raises the default of `default.api.timeout.ms`"),
    row("request.timeout.ms", &[Producer, Consumer, Share], INT, Applied, ""),
    row("retries", &[Admin], INT, Harmless, "Retries end at the timeout"),
    row("retry.backoff.ms", &[Admin, Consumer, Share], LONG, Harmless, "Only paces retries"),
    row("retry.backoff.max.ms reconnect.backoff.ms reconnect.backoff.max.ms socket.connection.setup.timeout.ms \
         socket.connection.setup.timeout.max.ms", ALL, LONG, Harmless, "Only paces retries"),
    row("bootstrap.resolve.timeout.ms", ALL, LONG, Harmless, "The tools wait for a name as they wait for a broker"),
    row("client.dns.lookup", ALL, Choice(&["use_all_dns_ips", "resolve_canonical_bootstrap_servers_only"]), Harmless,
        "The tools try every address, and authenticate the host name as given"),
    row("connections.max.idle.ms send.buffer.bytes receive.buffer.bytes", ALL, SIGNED, Harmless, "Only tunes sockets"),
    row("metadata.max.age.ms", &[Producer, Consumer], LONG, Applied, "The default is 5 seconds"),
    row("metadata.max.age.ms", &[Admin, Share], LONG, Harmless, "Each operation or new assignment requests metadata"),
    row("metadata.recovery.strategy", ALL, Choice(&["rebootstrap", "none"]), Harmless,
        "The tools always fall back to the bootstrap servers"),
    row("metadata.recovery.rebootstrap.trigger.ms", ALL, LONG, Harmless, "That fallback is immediate"),
    row("metadata.cluster.check.enable", ALL, BOOLEAN, Harmless,
        "Matters only if another node takes over a broker's address, which the tools do not detect"),
    row("enable.metrics.push metric.reporters metrics.num.samples metrics.recording.level metrics.sample.window.ms",
        ALL, Text, Harmless, "The tools have no client metrics"),
    row("client.rack", &[Producer, Consumer], Text, Harmless, "The tools use each partition's leader"),
    row("interceptor.classes", &[Producer, Consumer], Text, Only(&[
        "io.confluent.monitoring.clients.interceptor.MonitoringProducerInterceptor",
        "io.confluent.monitoring.clients.interceptor.MonitoringConsumerInterceptor",
    ]), "Ottla cannot load Java classes, and skips only interceptors that just report metrics"),

    // Producers
    row("acks", &[Producer], Choice(&["all", "-1", "0", "1"]), Applied, ""),
    row("batch.size", &[Producer], INT, Applied,
        "Counts uncompressed bytes. If unset, the sticky partition changes every 16 KiB, and batches grow to 512 KiB"),
    row("compression.type", &[Producer], Choice(&["none", "gzip", "snappy", "lz4", "zstd"]), Applied, ""),
    row("compression.gzip.level", &[Producer], Number(-1, 9), Applied, ""),
    row("compression.zstd.level", &[Producer], Number(-131_072, 22), Applied, ""),
    row("compression.lz4.level", &[Producer], Number(1, 17), Harmless, "Only changes the compression ratio"),
    row("delivery.timeout.ms retries", &[Producer], INT, Applied, ""),
    row("max.block.ms retry.backoff.ms", &[Producer], LONG, Applied, ""),
    row("max.request.size", &[Producer], INT, Applied, "If unset, only the broker limits a record's size"),
    row("enable.idempotence partitioner.ignore.keys", &[Producer], BOOLEAN, Applied, ""),
    row("partitioner.class", &[Producer], Text, Applied,
        "Kafka's `RoundRobinPartitioner`, `UniformStickyPartitioner` or `DefaultPartitioner`; others are rejected"),
    row("partitioner.adaptive.partitioning.enable", &[Producer], BOOLEAN, Harmless, "Only avoids slow brokers"),
    row("partitioner.availability.timeout.ms", &[Producer], LONG, Harmless, "Only avoids slow brokers"),
    row("partitioner.rack.aware", &[Producer], BOOLEAN, Only(&["false"]), "The partitioner ignores racks"),
    row("linger.ms", &[Producer], LONG, Harmless, "A batch is sent when it is full or the input pauses"),
    row("buffer.memory metadata.max.idle.ms", &[Producer], LONG, Harmless, "Only tunes memory use"),
    row("buffer.memory.allocation.strategy", &[Producer], Choice(&["full", "incremental"]), Harmless, "Only tunes memory use"),
    row("max.in.flight.requests.per.connection", &[Producer], POSITIVE, Harmless, "One request is in flight"),
    row("key.serializer value.serializer", &[Producer], Text, Harmless, "Kafka's tools override it too"),
    row("transactional.id", &[Producer], Text, Only(&[]), "The tools do not support transactions"),
    row("transaction.timeout.ms", &[Producer], INT, Harmless, "Needs `transactional.id`"),
    row("transaction.two.phase.commit.enable", &[Producer], BOOLEAN, Harmless, "Needs `transactional.id`"),

    // Consumers
    row("group.id", CONSUMERS, Text, Applied, ""),
    row("allow.auto.create.topics", CONSUMERS, BOOLEAN, Applied, ""),
    row("auto.offset.reset", &[Consumer], Text, Applied, "With `latest`, a partition added later is read from its start"),
    row("enable.auto.commit exclude.internal.topics", &[Consumer], BOOLEAN, Applied, ""),
    row("auto.commit.interval.ms fetch.min.bytes fetch.max.bytes max.partition.fetch.bytes", &[Consumer], INT, Applied, ""),
    row("fetch.max.wait.ms", &[Consumer], INT, Applied, "At most `heartbeat.interval.ms`"),
    row("session.timeout.ms heartbeat.interval.ms", &[Consumer], POSITIVE, Applied, ""),
    row("max.poll.interval.ms", &[Consumer], POSITIVE, Applied,
        "The rebalance timeout. A blocked output ends the membership after the session timeout"),
    row("group.instance.id group.remote.assignor", &[Consumer], Text, Applied, ""),
    row("group.protocol", &[Consumer], Choice(&["classic", "consumer"]), Applied, ""),
    row("partition.assignment.strategy", &[Consumer], Text, Applied,
        "Kafka's four assignors; others are rejected. `StickyAssignor` balances but may move any partition"),
    row("isolation.level", &[Consumer], Choice(&["read_committed", "read_uncommitted"]), Applied, ""),
    row("max.poll.records", &[Consumer], POSITIVE, Harmless, "Records are printed one at a time"),
    row("check.crcs", CONSUMERS, BOOLEAN, Harmless, "Checksums are always verified"),
    row("key.deserializer value.deserializer", CONSUMERS, Text, Harmless,
        "Kafka's tools override it too; use `--formatter-property`"),
    row("internal.throw.on.fetch.stable.offset.unsupported", CONSUMERS, BOOLEAN, Harmless, "Concerns brokers before 2.5"),
    row("share.acquire.mode share.acknowledgement.mode", &[Consumer], Text, Harmless, "Concerns share groups"),

    // Share consumers
    row("client.rack", &[Share], Text, Applied, ""),
    row("max.poll.records", &[Share], POSITIVE, Applied, ""),
    row("share.acquire.mode", &[Share], Choice(&["batch_optimized", "record_limit"]), Applied, ""),
    row("share.acknowledgement.mode", &[Share], Choice(&["implicit", "explicit"]), Harmless,
        "The tool acknowledges each record explicitly"),
    row("fetch.min.bytes fetch.max.bytes fetch.max.wait.ms max.partition.fetch.bytes max.poll.interval.ms", &[Share], INT,
        Harmless, "Only tunes the size and timing of fetches"),
    row("auto.commit.interval.ms exclude.internal.topics", &[Share], Text, Harmless, "Concerns consumer groups"),
    row("auto.offset.reset enable.auto.commit group.instance.id group.protocol group.remote.assignor \
         heartbeat.interval.ms interceptor.classes isolation.level partition.assignment.strategy session.timeout.ms",
        &[Share], Text, Forbidden, "Kafka's share consumer rejects it too"),

    // TLS
    row("security.protocol ssl.cipher.suites ssl.enabled.protocols ssl.endpoint.identification.algorithm \
         ssl.key.password ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.location ssl.keystore.password \
         ssl.keystore.type ssl.truststore.certificates ssl.truststore.location ssl.truststore.password \
         ssl.truststore.type", ALL, Text, Applied, ""),
    row("ssl.protocol", ALL, Text, Harmless, "`ssl.enabled.protocols` selects the versions"),
    row("security.providers ssl.provider ssl.keymanager.algorithm ssl.trustmanager.algorithm \
         ssl.secure.random.implementation", ALL, Text, Harmless, "Selects a JVM implementation of the same protocol"),
    row("ssl.engine.factory.class", ALL, Text, Only(&["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]), NO_JAVA),

    // SASL
    row("sasl.mechanism", ALL, Text, Applied, "Has no default"),
    row("sasl.jaas.config sasl.kerberos.service.name sasl.login.refresh.window.factor sasl.login.retry.backoff.ms \
         sasl.login.retry.backoff.max.ms sasl.oauthbearer.client.credentials.client.id \
         sasl.oauthbearer.client.credentials.client.secret sasl.oauthbearer.header.urlencode sasl.oauthbearer.scope \
         sasl.oauthbearer.token.endpoint.url", ALL, Text, Applied, ""),
    row("sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin sasl.kerberos.ticket.renew.jitter \
         sasl.kerberos.ticket.renew.window.factor sasl.login.connect.timeout.ms sasl.login.read.timeout.ms \
         sasl.login.refresh.buffer.seconds sasl.login.refresh.min.period.seconds sasl.login.refresh.window.jitter",
        ALL, Text, Harmless, "Only tunes the renewal of credentials"),
    row("sasl.oauthbearer.allow.unverified.audience sasl.oauthbearer.allow.unverified.issuer \
         sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience sasl.oauthbearer.expected.issuer \
         sasl.oauthbearer.jwks.endpoint.refresh.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms \
         sasl.oauthbearer.jwks.endpoint.retry.backoff.ms sasl.oauthbearer.jwks.endpoint.url \
         sasl.oauthbearer.jwt.validator.class sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name",
        ALL, Text, Harmless, "The broker validates tokens"),
    row("sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file", ALL, Text, Only(&[]),
        "The tools do not support JWT assertions"),
    row("sasl.oauthbearer.assertion.algorithm sasl.oauthbearer.assertion.claim.aud \
         sasl.oauthbearer.assertion.claim.exp.seconds sasl.oauthbearer.assertion.claim.iss \
         sasl.oauthbearer.assertion.claim.jti.include sasl.oauthbearer.assertion.claim.nbf.seconds \
         sasl.oauthbearer.assertion.claim.sub sasl.oauthbearer.assertion.private.key.passphrase \
         sasl.oauthbearer.assertion.template.file", ALL, Text, Harmless, "Needs the assertion's private key"),
    row("sasl.oauthbearer.jwt.retriever.class", ALL, Text, Only(&[
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
        "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
        "org.apache.kafka.common.security.oauthbearer.FileJwtRetriever",
    ]), NO_JAVA),
    row("sasl.login.callback.handler.class", ALL, Text, Only(&[
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
        "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
        "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
    ]), NO_JAVA),
    row("sasl.client.callback.handler.class sasl.login.class", ALL, Text, Only(&[]), NO_JAVA),
    row("ssl.crl.location ssl.curves.list ssl.sigalgs.list", ALL, Text, Only(&[]),
        "librdkafka's restrictions of TLS, which the tools cannot apply"),
    row("enable.ssl.certificate.verification https.ca.location https.ca.pem sasl.kerberos.keytab sasl.kerberos.principal sasl.mechanisms \
         sasl.oauthbearer.client.id sasl.oauthbearer.client.secret sasl.oauthbearer.config sasl.password sasl.username \
         ssl.ca.location ssl.ca.pem ssl.certificate.location ssl.certificate.pem ssl.key.location ssl.key.pem",
        ALL, Text, Applied, "librdkafka's names"),
];

/// The rows of a property, for all clients.
pub(crate) fn rows(name: &str) -> impl Iterator<Item = &'static Row> {
    TABLE.iter().filter(move |row| row.names.split(' ').any(|known| known == name))
}

/// Whether any of Kafka's clients or tools knows a property.
pub(crate) fn is_known_property(name: &str) -> bool {
    // `kafka-metadata-quorum add-controller` takes a node's own configuration.
    rows(name).next().is_some()
        || ottla_config::Kind::Broker.find(name).is_some()
        || ["config.providers.", "listener.name."].iter().any(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_tools::{KAFKA_VERSION, join_with};

    const PAGE: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/client-properties.md");

    fn markdown(row: &Row) -> String {
        let code = |text: &str| format!("`{text}`");
        let treatment = match row.rule {
            Applied => "applied".to_owned(),
            Harmless => "harmless".to_owned(),
            Forbidden | Only([]) => "rejected".to_owned(),
            Only(values) => {
                format!("rejected, except {}", join_with(values.iter().copied().map(code), ", "))
            }
        };
        let clients = row.clients.iter().map(|client| format!("{client:?}").to_lowercase());
        let clients = if row.clients == ALL { "all".to_owned() } else { join_with(clients, ", ") };
        let names = join_with(row.names.split(' ').map(code), ", ");
        format!("| {names} | {clients} | {treatment} | {} |\n", row.note)
    }

    #[test]
    fn the_reference_page_matches_the_table() {
        let generated = format!(
            "# Client properties\n\n<!-- Generated by `make docs`; do not edit. -->\n\n\
             The [`kafka-*` tools](../CLI.md#kafka-tools) apply, ignore as harmless, or reject \
             each client property of Kafka {KAFKA_VERSION}.\nThey ignore the properties of other \
             client types, and `ssl.*` or `sasl.*` unless `security.protocol` uses them.\nAn \
             unknown property causes a warning.\n\n\
             | Properties | Clients | Treatment | Note |\n| --- | --- | --- | --- |\n{}",
            join_with(TABLE.iter().map(markdown), "")
        );
        ottla_testkit::bless::assert_page(PAGE, &generated);
    }

    #[test]
    fn a_property_has_one_rule_per_client_and_a_reason_unless_it_is_applied() {
        for row in TABLE {
            assert!(row.rule == Applied || !row.note.is_empty(), "{}", row.names);
            for name in row.names.split(' ') {
                let overlaps = |other: &&Row| other.clients.iter().any(|c| row.clients.contains(c));
                assert_eq!(rows(name).filter(overlaps).count(), 1, "{name}");
            }
        }
    }
}
