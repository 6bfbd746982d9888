//! Sorts the environment variables of Kafka's images into broker settings, options of the image itself, and
//! variables that have no effect in Ottla. Startup reports the variables without effect.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{Kind, near_miss};

use super::defaults::{Settings, list};
use super::security::{Variables, is_any, is_variable};

/// `log.dir` in Apache's image, but the directory for text logs in Bitnami's.
pub(super) const LOG_DIR: &str = "KAFKA_LOG_DIR";

/// The default `CLUSTER_ID` in `docker/Dockerfile`.
pub(super) const IMAGE_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The configuration read from environment variables.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Environment {
    /// For each setting: (its value, the name of the environment variable that set it).
    pub(super) settings: BTreeMap<String, (String, String)>,
    pub(super) cluster_id: Option<String>,
    /// The value of [`LOG_DIR`].
    pub(super) log_dir: Option<String>,
    /// Debezium's `NODE_ID` or `BROKER_ID`, which applies only to a new node.
    pub(super) node_id: Option<i32>,
    /// Whether a variable is specific to Bitnami's image.
    pub(super) is_bitnami: bool,
    /// Whether [`VOTERS_COMMAND`] is set.
    has_voters_command: bool,
    /// The ZooKeeper connection string, which only shows that the configuration predates KRaft.
    pub(super) zookeeper: Option<String>,
    /// The entries of `KAFKA_CREATE_TOPICS`.
    pub(super) topics: Vec<String>,
    /// The TLS and SASL variables.
    pub(super) security: Variables,
    /// The variables that choose the initial voters.
    pub(super) quorum: Variables,
    /// Messages about variables that have no effect.
    pub(super) notes: Vec<String>,
    /// The variables that misspell a security or durability setting, each with its problem.
    pub(super) near_misses: Settings,
}

/// Ignored variables, grouped by reason. A `*` matches any text.
const WITHOUT_EFFECT: [(&str, &[&str]); 7] = [
    (
        "only tune a JVM, which Ottla does not use; metrics are at /metrics on \
         ottla.admin.listener",
        &[
            "JMX*",
            "KAFKA_DEBUG",
            "KAFKA_GC_LOG_OPTS",
            "KAFKA_HEAP_OPTS",
            "KAFKA_JMX_*",
            "KAFKA_JVM_PERFORMANCE_OPTS",
            "KAFKA_LOG4J_LOGGERS",
            "KAFKA_LOG4J_OPTS",
            "KAFKA_OPTS",
            "KAFKA_TOOLS_LOG4J_LOGLEVEL",
        ],
    ),
    ("configure a REST proxy, which this image does not include", &["KAFKA_REST_*"]),
    ("configure ZooKeeper, which Ottla does not use", &["KAFKA_ZOOKEEPER_*"]),
    (
        "name paths of another image; set KAFKA_LOG_DIRS for the data, and mount \
         server.properties in /mnt/shared/config",
        &[
            "KAFKA_BASE_DIR",
            "KAFKA_CONF_DIR",
            "KAFKA_CONF_FILE",
            "KAFKA_DATA",
            "KAFKA_DATA_DIR",
            "KAFKA_MOUNTED_CONF_DIR",
            "KAFKA_VOLUME_DIR",
        ],
    ),
    (
        "hold shell commands, which this image does not run; set the resulting values instead",
        &[
            "BROKER_ID_COMMAND",
            "HOSTNAME_COMMAND",
            "KAFKA_*_COMMAND",
            "PORT_COMMAND",
            "RACK_COMMAND",
        ],
    ),
    (
        "hold a script, which this image does not run; mount it as a .sh file in a directory \
         that KAFKA_INITSCRIPTS_DIR names",
        &["CUSTOM_INIT_SCRIPT"],
    ),
    (
        "control formatting, but this image formats every empty volume",
        &["KAFKA_SKIP_KRAFT_STORAGE_INIT"],
    ),
];

const NO_SUCH_SETTING: &str = "do not match any Kafka 4.4 broker setting";

/// Variables that only describe an image, or that the start scripts apply.
const OF_IMAGES: [&str; 5] =
    ["KAFKA_ENABLE_KRAFT", "KAFKA_HOME", "KAFKA_INITSCRIPTS_DIR", "KAFKA_URL", "KAFKA_VERSION"];

/// Variables that only Bitnami's image reads.
const OF_BITNAMI: [&str; 4] =
    ["ALLOW_PLAINTEXT_LISTENER", "BITNAMI_*", "KAFKA_CFG_*", "KAFKA_ENABLE_KRAFT"];

const VOTERS: &str = "controller.quorum.voters";
const VOTERS_COMMAND: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND";

/// Prefixes of the Java system properties that the server reads from `KAFKA_OPTS`.
const PROPERTIES: [&str; 3] =
    ["java.security.auth.login.config=", "java.security.krb5.", "javax.net.ssl.trustStore"];

/// The variables that set a new cluster's ID. Ottla's image has a default for `CLUSTER_ID`.
const CLUSTER_IDS: [&str; 3] = ["KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID", "CLUSTER_ID"];

/// The names of `zookeeper.connect` in Bitnami's image, in most others, and in Debezium's.
const ZOOKEEPER: [&str; 3] =
    ["KAFKA_CFG_ZOOKEEPER_CONNECT", "KAFKA_ZOOKEEPER_CONNECT", "ZOOKEEPER_CONNECT"];

impl Environment {
    /// Classifies the variables. `KAFKA_CFG_` overrides `KAFKA_`, and later variables override earlier ones.
    pub(super) fn read(variables: &[(String, String)]) -> Self {
        let mut read = Self::default();
        let mut ignored: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let mut separator = ",";
        let is_cfg = |name: &str| name.starts_with("KAFKA_CFG_");
        let (cfg, others): (Vec<_>, Vec<_>) = variables.iter().partition(|(name, _)| is_cfg(name));
        for (name, value) in others.into_iter().chain(cfg) {
            match name.as_str() {
                "KAFKA_CREATE_TOPICS" | LOG_DIR => {}
                "KAFKA_CREATE_TOPICS_SEPARATOR" if !value.is_empty() => separator = value,
                "KAFKA_LOG4J_ROOT_LOGLEVEL" => read.set("ottla.log.level", &level(value), name),
                // The server reads these Java properties directly from the environment.
                "KAFKA_OPTS" if PROPERTIES.iter().any(|name| value.contains(name)) => {
                    read.notes.extend(unread_java_options(value));
                }
                _ => {
                    if let Some(why) = read.classify(name, value) {
                        ignored.entry(why).or_default().insert(name);
                    }
                }
            }
        }
        let find = |wanted: &&str| {
            let set = variables.iter().rfind(|(name, id)| name == wanted && !id.trim().is_empty());
            set.map(|(_, id)| id.trim().to_owned())
        };
        read.cluster_id = CLUSTER_IDS.iter().find_map(find);
        read.zookeeper = ZOOKEEPER.iter().find_map(find);
        read.log_dir = find(&LOG_DIR);
        read.is_bitnami = variables.iter().any(|(name, _)| is_any(&OF_BITNAMI, name));
        read.has_voters_command = find(&VOTERS_COMMAND).is_some();
        read.apply_debezium(|name| find(&name));
        let topics =
            ["KAFKA_CREATE_TOPICS", "CREATE_TOPICS"].iter().find_map(find).unwrap_or_default();
        let topics = topics.split(separator).flat_map(str::lines).map(str::trim);
        // wurstmeister's image passes the last field on to `kafka-topics`, so it can hold further options.
        let as_fields = |topic: &str| topic.replace(" --config=", ":").replace(" --config ", ":");
        read.topics = topics.filter(|topic| !topic.is_empty()).map(as_fields).collect();
        let note = |(why, names): (&str, BTreeSet<&str>)| {
            let names: Vec<_> = names.into_iter().collect();
            format!("{}: ignored; these variables {why}", names.join(", "))
        };
        read.notes.extend(ignored.into_iter().map(note));
        let has_jaas_file =
            find(&"KAFKA_OPTS").is_some_and(|options| options.contains("auth.login.config="));
        let is_user_password =
            |name: &&String| name.contains("_PASSWORD") && !name.contains("CERTIFICATE");
        if has_jaas_file && let Some(name) = read.security.0.keys().find(is_user_password) {
            read.notes.push(format!(
                "{name}: the users from environment variables replace the PLAIN users of the JAAS \
                file; list the file's users in KAFKA_CLIENT_USERS too"
            ));
        }
        read
    }

    /// Stores a variable where it belongs. Returns the reason if it has no effect and startup should report that.
    fn classify(&mut self, name: &str, value: &str) -> Option<&'static str> {
        if is_any(&super::quorum::VARIABLES, name) {
            self.quorum.0.insert(name.to_owned(), value.to_owned());
            return None;
        }
        if is_variable(name) {
            self.security.0.insert(name.to_owned(), value.to_owned());
            return None;
        }
        if is_any(&OF_IMAGES, name) || is_any(&CLUSTER_IDS, name) {
            return None;
        }
        if let Some(why) = ignore_reason(name, value) {
            if why == NO_SUCH_SETTING
                && let Some(problem) = near_miss(&key_of(name), value)
            {
                self.near_misses.insert(name.to_owned(), format!("{name}: {problem}"));
            }
            return Some(why);
        }
        let key = key_of(name);
        if !key.is_empty() {
            self.set(&key, value, name);
        }
        None
    }

    /// Reads `NAME=VALUE` words.
    #[cfg(test)]
    pub(super) fn of(words: &str) -> Self {
        let pairs = words.split_whitespace().map(|word| word.split_once('=').unwrap());
        Self::read(&pairs.map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>())
    }

    /// The settings and their values.
    pub(super) fn values(&self) -> impl Iterator<Item = (String, String)> {
        self.settings.iter().map(|(key, (value, _))| (key.clone(), value.clone()))
    }

    /// Rejects a configuration that depends on the output of a `*_COMMAND` variable.
    pub(super) fn check_commands(&self, settings: &Settings) -> Result<(), String> {
        if self.has_voters_command && list(settings, VOTERS).is_empty() {
            return Err(format!(
                "this image does not run {VOTERS_COMMAND}, so each node would become a separate \
                 cluster; set KAFKA_CONTROLLER_QUORUM_VOTERS and KAFKA_NODE_ID"
            ));
        }
        for placeholder in ["_{HOSTNAME_COMMAND}", "_{PORT_COMMAND}"] {
            let mut set = self.settings.values();
            if let Some((_, name)) = set.find(|(value, _)| value.contains(placeholder)) {
                return Err(format!(
                    "{name} contains {placeholder}, but this image does not run that command; \
                     replace the placeholder with its value"
                ));
            }
        }
        Ok(())
    }

    /// Applies the variables of Debezium's image, which have no prefix and yield to those with one.
    fn apply_debezium(&mut self, find: impl Fn(&str) -> Option<String>) {
        let id = |name| find(name)?.parse().ok().filter(|id| *id >= 0);
        self.node_id = id("NODE_ID").or_else(|| id("BROKER_ID"));
        let has_voters = self.settings.contains_key(VOTERS);
        for (name, key) in [
            ("ADVERTISED_HOST_NAME", "advertised.host.name"),
            ("ADVERTISED_PORT", "advertised.port"),
            ("NODE_ROLE", "process.roles"),
        ] {
            let Some(value) = find(name) else { continue };
            // The third role, `combined`, is the default.
            let is_role = has_voters && ["broker", "controller"].contains(&value.as_str());
            let applies = name != "NODE_ROLE" || is_role;
            if applies && !self.settings.contains_key(key) {
                self.set(key, &value, name);
            }
        }
    }

    fn set(&mut self, key: &str, value: &str, variable: &str) {
        let value = join_lines(key, value.trim());
        // Decoding the escapes would change the passwords and rules of existing setups.
        if value.contains('\\') {
            self.notes.push(format!("{variable}: backslashes are literal here, unlike in Kafka's images; write the value without properties file escapes"));
        }
        self.settings.insert(key.to_owned(), (value, variable.to_owned()));
    }
}

/// Removes line continuations. Kafka's images copy a value into a properties file, whose reader does that.
fn join_lines(key: &str, value: &str) -> String {
    let mut joined = String::new();
    let mut continues = false;
    for line in value.split_inclusive('\n') {
        let line = if continues { line.trim_start_matches([' ', '\t']) } else { line };
        let text = line.trim_end_matches(['\r', '\n']);
        let backslashes = text.len() - text.trim_end_matches('\\').len();
        continues = line.ends_with('\n') && backslashes % 2 == 1;
        joined.push_str(if continues { text.strip_suffix('\\').unwrap_or(text) } else { line });
    }
    if !key.ends_with("sasl.jaas.config") {
        return joined;
    }
    // No valid login module has only escaped quotes.
    if joined.matches('"').count() == joined.matches("\\\"").count() {
        joined = joined.replace("\\\"", "\"");
    }
    // A folded YAML string has a space in place of the line break. Every second part is a quoted value.
    let parts = joined.split('"').zip([false, true].into_iter().cycle());
    let parts = parts.map(
        |(part, is_quoted)| if is_quoted { part.to_owned() } else { part.replace("\\ ", " ") },
    );
    parts.collect::<Vec<_>>().join("\"")
}

/// Accepted keys that the table of broker settings lacks: legacy addresses and authorizer settings.
const OLD: [&str; 8] = [
    "advertised.host",
    "advertised.host.name",
    "advertised.port",
    "allow.everyone.if.no.acl.found",
    "host",
    "host.name",
    "port",
    "super.users",
];

fn is_key(key: &str) -> bool {
    let prefixes = ["listener.name.", "config.providers.", "rsm.config.", "rlmm.config."];
    let has_prefix = prefixes.iter().any(|prefix| key.starts_with(prefix));
    Kind::Broker.find(key).is_some() || OLD.contains(&key) || has_prefix
}

/// Converts a variable name to a setting name as Kafka's images do: `_` is `.`, `__` is `_`, `___` is `-`.
fn key_of(name: &str) -> String {
    let name = name.strip_prefix("KAFKA_CFG_").or_else(|| name.strip_prefix("KAFKA_"));
    let key = name.unwrap_or_default().to_lowercase().replace('_', ".");
    key.replace("...", "-").replace("..", "_")
}

/// A note about the agents and JMX options in `KAFKA_OPTS`. Any other system property may be a variable of
/// the JAAS file.
fn unread_java_options(options: &str) -> Option<String> {
    let is_unread = |option: &&str| is_any(&["-javaagent*", "-Dcom.sun.management.*"], option);
    let unread = options.split_whitespace().filter(is_unread);
    let names: Vec<_> = unread.filter_map(|option| option.split(['=', ':']).next()).collect();
    let names = names.join(", ");
    (!names.is_empty()).then(|| format!("KAFKA_OPTS: {names} ignored; Ottla does not use a JVM"))
}

/// Converts a log4j level to an Ottla log level.
fn level(text: &str) -> String {
    match text.trim().to_lowercase().as_str() {
        "fatal" => "error".to_owned(),
        "all" => "trace".to_owned(),
        level => level.to_owned(),
    }
}

/// Whether Kubernetes injected the variable for a Service named `kafka` or `kafka-...`, such as
/// `KAFKA_PORT=tcp://10.0.0.1:9092`, `KAFKA_SERVICE_HOST` or `KAFKA_PORT_9092_TCP_ADDR`.
fn is_injected(name: &str, value: &str) -> bool {
    let of_service = name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_");
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let words: Vec<_> = name.split('_').collect();
    let is_port = |number: &str| number.parse::<u16>().is_ok();
    let of_port = words
        .windows(3)
        .any(|three| matches!(three, ["PORT", number, "TCP" | "UDP" | "SCTP"] if is_port(number)));
    of_service || is_url || of_port
}

/// Why a variable has no effect; `None` if it names a setting or its key is empty.
fn ignore_reason(name: &str, value: &str) -> Option<&'static str> {
    let key = key_of(name);
    if !key.is_empty() && is_injected(name, value) {
        Some("are set by Kubernetes for Services with a matching name")
    } else if let Some((why, _)) = WITHOUT_EFFECT.iter().find(|(_, names)| is_any(names, name)) {
        Some(why)
    } else if key.starts_with("zookeeper.") {
        Some("configure ZooKeeper, which Ottla does not use")
    } else if is_key(&key) || key.is_empty() {
        None
    } else {
        Some(NO_SUCH_SETTING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Environment {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Environment::read(&variables.iter().map(owned).collect::<Vec<_>>())
    }

    #[test]
    fn variables_of_every_vendor_become_settings() {
        for (name, key) in [
            ("KAFKA_NUM_PARTITIONS", "num.partitions"),
            ("KAFKA_CFG_NUM_PARTITIONS", "num.partitions"),
            ("KAFKA_BROKER_ID", "broker.id"),
            ("KAFKA_RSM_CONFIG_STORAGE_S3_REGION", "rsm.config.storage.s3.region"),
            ("KAFKA_ADVERTISED_HOST_NAME", "advertised.host.name"),
            ("KAFKA_OTTLA_ADMIN_LISTENER", "ottla.admin.listener"),
            (
                "KAFKA_LISTENER_NAME_MY__LISTENER_SCRAM___SHA___512_SASL_JAAS_CONFIG",
                "listener.name.my_listener.scram-sha-512.sasl.jaas.config",
            ),
            (
                "KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-512_SASL_JAAS_CONFIG",
                "listener.name.secure.scram-sha-512.sasl.jaas.config",
            ),
        ] {
            let read = read(&[(name, " x ")]);
            let want = BTreeMap::from([(key.to_owned(), ("x".to_owned(), name.to_owned()))]);
            assert_eq!(read.settings, want, "{name}");
            assert!(read.notes.is_empty(), "{:?}", read.notes);
        }
        let both = [("KAFKA_CFG_NUM_PARTITIONS", "2"), ("KAFKA_NUM_PARTITIONS", "3")];
        assert_eq!(read(&both).settings["num.partitions"].0, "2");
        assert_eq!(
            read(&[("KAFKA_LOG4J_ROOT_LOGLEVEL", "WARN")]).settings["ottla.log.level"].0,
            "warn"
        );
    }

    #[test]
    fn what_has_no_effect_is_reported_in_one_line_that_names_the_variable() {
        for (name, value) in [
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("KAFKA_JMX_PORT", "9101"),
            ("KAFKA_OPTS", "-Djava.security.krb5.conf=/k -javaagent:/exporter.jar"),
            ("KAFKA_DATA_DIR", "/volume"),
            ("KAFKA_CONF_FILE", "/own.properties"),
            ("KAFKA_SKIP_KRAFT_STORAGE_INIT", "true"),
            ("KAFKA_TLS_INTER_BROKER_AUTH", "required"),
            ("KAFKA_CONTROLLER_USERNAME", "alice"),
            ("HOSTNAME_COMMAND", "hostname -i"),
            ("KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE", "false"),
            ("KAFKA_REST_BOOTSTRAP_SERVERS", "PLAINTEXT://0.0.0.0:9093"),
            ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
            ("KAFKA_CFG_ZOOKEEPER_CONNECT", "zookeeper:2181"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("KAFKA_SERVICE_PORT_CLIENT", "9092"),
            ("KAFKA_PORT_9092_TCP_PROTO", "tcp"),
            ("KAFKA_UI_PORT_8080_TCP_ADDR", "10.0.0.2"),
        ] {
            let read = read(&[(name, value)]);
            assert_eq!(read.settings, BTreeMap::new(), "{name}");
            let [note] = &read.notes[..] else { panic!("{name}: {:?}", read.notes) };
            assert!(note.starts_with(&format!("{name}: ")), "{note}");
            assert!(!note.contains(value), "a value may be a password: {note}");
        }
        let several = [("KAFKA_HEAP_OPTS", ""), ("KAFKA_OPTS", "")];
        assert!(read(&several).notes[0].starts_with("KAFKA_HEAP_OPTS, KAFKA_OPTS: "));
        let login = "-Xmx1G -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf";
        assert_eq!(read(&[("KAFKA_OPTS", login)]), Environment::default());
        for silent in ["KAFKA_VERSION", "PATH", "KAFKA", "DB_SERVICE_HOST"] {
            assert_eq!(read(&[(silent, "x")]), Environment::default(), "{silent}");
        }
    }

    #[test]
    fn debeziums_variables_yield_to_prefixed_ones() {
        let read = Environment::of(
            "BROKER_ID=2 NODE_ROLE=broker ADVERTISED_HOST_NAME=a ADVERTISED_PORT=1 \
             KAFKA_ADVERTISED_PORT=2 KAFKA_CONTROLLER_QUORUM_VOTERS=1@c:3 CREATE_TOPICS=t:1:1",
        );
        let values: Vec<_> = read.values().map(|(_, value)| value).collect();
        assert_eq!(values, ["a", "2", "1@c:3", "broker"]);
        assert_eq!((read.node_id, read.topics), (Some(2), vec!["t:1:1".to_owned()]));
        assert_eq!(Environment::of("NODE_ID=web NODE_ROLE=broker"), Environment::default());
    }

    #[test]
    fn a_setting_that_needs_a_commands_output_is_rejected() {
        for (variable, is_rejected) in [
            ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND=voters", true),
            ("KAFKA_ADVERTISED_LISTENERS=A://_{HOSTNAME_COMMAND}:1", true),
            ("HOSTNAME_COMMAND=hostname", false),
        ] {
            let result = Environment::of(variable).check_commands(&Settings::new());
            assert_eq!(result.is_err(), is_rejected, "{variable}");
        }
    }

    #[test]
    fn the_image_reads_the_cluster_id_and_the_topics_itself() {
        for name in ["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"] {
            assert_eq!(read(&[(name, "abc")]).cluster_id.as_deref(), Some("abc"), "{name}");
            assert_eq!(read(&[(name, "")]).cluster_id, None, "{name}");
            let both = [(name, "abc"), ("CLUSTER_ID", "the image's"), (name, "abc")];
            assert_eq!(read(&both).cluster_id.as_deref(), Some("abc"), "{name}");
        }
        let topics = |variables: &[(&str, &str)]| read(variables).topics;
        assert_eq!(
            topics(&[("KAFKA_CREATE_TOPICS", "a:1:1, b:2:1:compact,\n")]),
            ["a:1:1", "b:2:1:compact"]
        );
        let own = [("KAFKA_CREATE_TOPICS", "a;b"), ("KAFKA_CREATE_TOPICS_SEPARATOR", ";")];
        assert_eq!(topics(&own), ["a", "b"]);
        let options = [("KAFKA_CREATE_TOPICS", "a:1:1:compact --config=b=1 --config c=2")];
        assert_eq!(topics(&options), ["a:1:1:compact:b=1:c=2"]);
    }

    #[test]
    fn line_continuations_are_removed_as_in_a_properties_file() {
        for (key, value, want) in [
            ("listeners", "A://:1,\\\r\n   B://:2", "A://:1,B://:2"),
            (
                "sasl.jaas.config",
                "M required \\\n a=\"b\" \\ c=\"d\\ e\";",
                "M required a=\"b\"  c=\"d\\ e\";",
            ),
            ("sasl.jaas.config", r#"M required a=\"b\";"#, r#"M required a="b";"#),
            ("ssl.key.password", "a\\ b\\\\\n c\\", "a\\ b\\\\\n c\\"),
        ] {
            assert_eq!(join_lines(key, value), want);
        }
    }

    #[test]
    fn surprising_values_get_a_note() {
        for (words, part) in [
            (r"KAFKA_SUPER_USERS=User:CN\=a", "backslashes"),
            (
                "KAFKA_OPTS=-Djava.security.auth.login.config=f KAFKA_CLIENT_PASSWORDS=a",
                "JAAS file",
            ),
        ] {
            assert!(Environment::of(words).notes.concat().contains(part), "{words}");
        }
    }
}
