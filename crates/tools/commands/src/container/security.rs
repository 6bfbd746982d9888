//! Translates the TLS and SASL variables of Kafka's images, which name files and users, into broker settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_config::{BrokerConfig, SecurityProtocol, Value};
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_security::sasl::Mechanism;
use ottla_security::{Acl, Secret, principal};

use super::defaults::{Settings, list, protocols};
use super::generated_users::{self, GeneratedUsers};
use crate::failure::{Failure, Outcome};
use crate::scram::{ITERATIONS, credential};
use crate::secrets::{self, ADMIN, NODE_USER, PLAIN_USER};

/// The TLS variables, as patterns for [`is_any`].
const TLS: [&str; 9] = [
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS",
    "KAFKA_SSL_KEYSTORE_FILENAME",
    "KAFKA_SSL_KEY_CREDENTIALS",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
    "KAFKA_SSL_TRUSTSTORE_FILENAME",
    "KAFKA_TLS_*CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];

/// The SASL variables.
const SASL: [&str; 8] = [
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS",
    USERS_DIR,
];

/// Names a directory of `ottla container secrets`, whose users replace those of the other variables.
const USERS_DIR: &str = "KAFKA_USERS_DIR";

/// Each variable that names a key store or trust store file, with the setting that it maps to.
/// [`CREDENTIALS`] lists the variables that name password files in the same way.
const NAMES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
const CREDENTIALS: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// The default SASL mechanisms of Bitnami's image.
const MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

/// The directories where Kafka's images look for keys.
pub(super) struct Folders {
    /// The secrets directory in Apache's and Confluent's images.
    pub(super) secrets: PathBuf,
    /// The certificate directories in Bitnami's image; the user mounts one of them.
    pub(super) certificates: [PathBuf; 2],
}

impl Default for Folders {
    fn default() -> Self {
        Self {
            secrets: "/etc/kafka/secrets".into(),
            certificates: [
                "/opt/bitnami/kafka/config/certs".into(),
                "/bitnami/kafka/config/certs".into(),
            ],
        }
    }
}

/// The variables of [`TLS`] and [`SASL`] that are set.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Variables(pub(super) BTreeMap<String, String>);

/// The SASL users. Entries with the same name share one password.
struct Users {
    clients: Vec<(String, String)>,
    /// The user and password for inter-broker connections.
    broker: Option<(String, String)>,
    /// The user and password for connections to controllers.
    controller: Option<(String, String)>,
    source: Source,
}

/// Where the users come from, which decides their mechanisms and listeners.
enum Source {
    /// The variables of Bitnami's image. Every user has every mechanism on every listener.
    Variables,
    /// A directory of an earlier release, in which the nodes and all clients are [`ADMIN`], with every mechanism.
    SharedDir,
    /// A directory with separate users. [`ADMIN`] has only SCRAM credentials, with this initial password. The
    /// others have only PLAIN passwords, on the listeners that they need.
    SeparateDir { admin: String },
}

/// Whether `name` is a TLS or SASL variable.
pub(super) fn is_variable(name: &str) -> bool {
    is_in_any_form(&TLS, name) || is_in_any_form(&SASL, name)
}

/// Whether `name` is one of `names` or its `_FILE` form.
fn is_in_any_form(names: &[&str], name: &str) -> bool {
    is_any(names, name) || name.strip_suffix("_FILE").is_some_and(|name| is_any(names, name))
}

/// Whether `name` matches any of `names`, where one `*` matches any text.
pub(super) fn is_any(names: &[&str], name: &str) -> bool {
    names.iter().any(|one| match one.split_once('*') {
        Some((begin, end)) => name.strip_prefix(begin).is_some_and(|rest| rest.ends_with(end)),
        None => *one == name,
    })
}

/// Completes the settings of TLS and SASL listeners. Returns a note about variables that no listener uses,
/// or else about a shared password.
pub(super) fn complete(
    settings: &mut Settings,
    variables: &Variables,
    folders: &Folders,
) -> Outcome<Option<String>> {
    use SecurityProtocol::{SaslPlaintext, SaslSsl, Ssl};
    let listeners = protocols(settings);
    let has = |wanted: [_; 2]| listeners.iter().any(|(_, protocol)| wanted.contains(protocol));
    let (has_tls, has_sasl) = (has([Ssl, SaslSsl]), has([SaslPlaintext, SaslSsl]));
    if has_tls {
        if let Some(auth) = variables.get("KAFKA_TLS_CLIENT_AUTH")? {
            settings.entry("ssl.client.auth".to_owned()).or_insert(auth);
        }
        named_keys(settings, variables, folders)?;
        mounted_keys(settings, variables, folders)?;
        for (name, _) in &listeners {
            let variable = format!("KAFKA_TLS_{}_CLIENT_AUTH", name.to_uppercase());
            if let Some(auth) = variables.get(&variable)? {
                let key = format!("listener.name.{}.ssl.client.auth", name.to_lowercase());
                settings.entry(key).or_insert(auth);
            }
        }
    }
    let mut shared_note = None;
    if has_sasl && let Some(users) = Users::read(variables)? {
        match users.source {
            Source::Variables => {}
            Source::SharedDir => shared_note = Some(generated_users::shared_note()),
            Source::SeparateDir { .. } => use_node_user(settings)?,
        }
        let is_sasl = |protocol| [SaslPlaintext, SaslSsl].contains(protocol);
        let names = listeners.iter().filter(|(_, protocol)| is_sasl(protocol));
        modules(settings, &users, names.map(|(name, _)| name.as_str()));
    }
    let is_unused = |name: &&str| if is_in_any_form(&TLS, name) { !has_tls } else { !has_sasl };
    let unused: Vec<_> = variables.0.keys().map(String::as_str).filter(is_unused).collect();
    let why = "ignored; these variables apply to TLS or SASL listeners, and none is configured";
    Ok(if unused.is_empty() { shared_note } else { Some(format!("{}: {why}", unused.join(", "))) })
}

/// Makes [`NODE_USER`] a super user, and has the nodes authenticate with PLAIN.
fn use_node_user(settings: &mut Settings) -> Outcome {
    for between in ["inter.broker", "controller"] {
        let key = format!("sasl.mechanism.{between}.protocol");
        let mechanism = settings.entry(key.clone()).or_insert_with(|| "PLAIN".to_owned());
        if mechanism.starts_with("SCRAM") {
            return Err(Failure::Failed(format!(
                "{key}={mechanism}: the user {NODE_USER} of {USERS_DIR} has no SCRAM credential; \
                 use PLAIN"
            )));
        }
    }
    if list(settings, "authorizer.class.name").is_empty() {
        return Ok(());
    }
    let super_users = settings.entry("super.users".to_owned()).or_default();
    if !super_users.is_empty() && !super_users.ends_with(';') {
        super_users.push(';');
    }
    super_users.push_str(&principal::user(NODE_USER));
    Ok(())
}

/// Returns each variable that asks for authentication which no listener performs, with its problem.
pub(super) fn unsafe_variables(config: &BrokerConfig, variables: &Variables) -> Settings {
    // A dedicated controller may share its variables with the brokers.
    let lacks = |has: fn(SecurityProtocol) -> bool| {
        config.is_broker() && !config.listeners().any(|it| has(it.protocol))
    };
    let reason = |name: &str| {
        let value = variables.get(name).ok()??;
        if name == USERS_DIR {
            return lacks(SecurityProtocol::has_sasl).then(|| "no listener uses SASL".to_owned());
        }
        let listener =
            name.strip_prefix("KAFKA_TLS_")?.strip_suffix("CLIENT_AUTH")?.trim_end_matches('_');
        if !value.eq_ignore_ascii_case("required") {
            return None;
        }
        if listener.is_empty() {
            return lacks(SecurityProtocol::has_tls).then(|| "no listener uses TLS".to_owned());
        }
        let has_tls = config.protocol(listener).is_some_and(SecurityProtocol::has_tls);
        (!has_tls).then(|| format!("no listener with TLS is named {listener}"))
    };
    let problem = |name: &str| {
        let advice = "correct it or KAFKA_LISTENER_SECURITY_PROTOCOL_MAP";
        Some((
            name.to_owned(),
            format!("{name} has no effect, because {}; {advice}", reason(name)?),
        ))
    };
    variables
        .0
        .keys()
        .map(|name| name.strip_suffix("_FILE").unwrap_or(name))
        .filter_map(problem)
        .collect()
}

/// The initial ACLs of a new cluster.
pub(super) fn first_acls(variables: &Variables) -> Outcome<Vec<Acl>> {
    let has_plain_user = Users::read(variables)?.is_some_and(|users| {
        matches!(users.source, Source::SeparateDir { .. }) && !users.clients.is_empty()
    });
    Ok(if has_plain_user { secrets::plain_user_acls() } else { Vec::new() })
}

/// The initial SCRAM credentials of a new cluster.
pub(super) fn first_users(
    config: &BrokerConfig,
    variables: &Variables,
) -> Outcome<Vec<ScramCredentialUpsertion>> {
    let texts = |key: &str| match config.value(key) {
        Some(Value::List(names)) => names.clone(),
        Some(Value::Text(name)) => vec![name.clone()],
        _ => Vec::new(),
    };
    let keys = [
        "sasl.enabled.mechanisms",
        "sasl.mechanism.inter.broker.protocol",
        "sasl.mechanism.controller.protocol",
    ];
    let names: Vec<_> = keys.into_iter().flat_map(texts).collect();
    let Some(users) = Users::read(variables)? else { return Ok(Vec::new()) };
    // Without a SASL listener, these users create no cluster. The volume must have them once the user adds that listener.
    let awaits_listener =
        !matches!(users.source, Source::Variables) && !config.is_set("sasl.enabled.mechanisms");
    let is_used = |mechanism: &Mechanism| {
        awaits_listener || names.iter().any(|name| name == mechanism.name())
    };
    let mut made = Vec::new();
    for mechanism in Mechanism::ALL.into_iter().filter(is_used) {
        let Mechanism::Scram(hash) = mechanism else { continue };
        for (user, password) in users.scram() {
            made.push(credential(user, hash, &Secret::from(password), ITERATIONS));
        }
    }
    Ok(made)
}

/// Sets key stores and passwords from file name variables, as Apache's and Confluent's images do.
fn named_keys(settings: &mut Settings, variables: &Variables, folders: &Folders) -> Outcome {
    for (variable, key) in NAMES {
        if let Some(name) = variables.get(variable)? {
            settings.insert(key.to_owned(), text(&folders.secrets.join(name)));
        }
    }
    for (variable, key) in CREDENTIALS {
        if let Some(name) = variables.get(variable)? {
            let password = read(variable, &folders.secrets.join(name))?;
            settings.insert(key.to_owned(), password);
        }
    }
    Ok(())
}

/// Uses the keys in Bitnami's certificate directory, unless the settings already specify a key store. With
/// those keys, client certificates are required by default, as in Bitnami's image.
fn mounted_keys(settings: &mut Settings, variables: &Variables, folders: &Folders) -> Outcome {
    let own = ["ssl.keystore.location", "ssl.keystore.key"];
    let is_pem =
        variables.get("KAFKA_TLS_TYPE")?.is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
    let kind = if is_pem { "pem" } else { "jks" };
    let has_keys = |folder: &&PathBuf| folder.join(format!("kafka.keystore.{kind}")).exists();
    let folder = folders.certificates.iter().find(has_keys);
    let Some(folder) = folder else { return Ok(()) };
    let has_key_store = own.iter().any(|key| settings.contains_key(*key));
    if has_key_store {
        return Ok(());
    }
    let trusted = variables.get("KAFKA_TLS_TRUSTSTORE_FILE")?;
    let trusted =
        trusted.map_or_else(|| folder.join(format!("kafka.truststore.{kind}")), PathBuf::from);
    let password = variables.get("KAFKA_CERTIFICATE_PASSWORD")?;
    let mut found = vec![
        ("ssl.keystore.type", kind.to_uppercase()),
        ("ssl.truststore.type", kind.to_uppercase()),
        ("ssl.truststore.location", text(&trusted)),
    ];
    // The setting does not apply to SASL_SSL.
    if protocols(settings).iter().any(|(_, protocol)| *protocol == SecurityProtocol::Ssl) {
        found.push(("ssl.client.auth", "required".to_owned()));
    }
    if is_pem {
        let file = |name: &str| read("KAFKA_TLS_TYPE", &folder.join(name));
        found.push(("ssl.keystore.key", file("kafka.keystore.key")?));
        found.push(("ssl.keystore.certificate.chain", file("kafka.keystore.pem")?));
    } else {
        found.push(("ssl.keystore.location", text(&folder.join("kafka.keystore.jks"))));
        let passwords = ["ssl.keystore.password", "ssl.truststore.password"];
        found.extend(passwords.into_iter().filter_map(|key| Some((key, password.clone()?))));
    }
    found.extend(password.map(|password| ("ssl.key.password", password)));
    for (key, value) in found {
        settings.entry(key.to_owned()).or_insert(value);
    }
    Ok(())
}

/// Sets a JAAS login module for each mechanism of each SASL listener.
fn modules<'a>(settings: &mut Settings, users: &Users, listeners: impl Iterator<Item = &'a str>) {
    settings.entry("sasl.enabled.mechanisms".to_owned()).or_insert_with(|| MECHANISMS.to_owned());
    let enabled = list(settings, "sasl.enabled.mechanisms");
    let controllers = list(settings, "controller.listener.names");
    let inter_broker = settings.get("inter.broker.listener.name").cloned().unwrap_or_default();
    for name in listeners {
        let prefix = format!("listener.name.{}", name.to_lowercase());
        let is_this_listener = |other: &str| other.eq_ignore_ascii_case(name);
        let is_controller = controllers.iter().any(|controller| is_this_listener(controller));
        // `own` is the user with which this node connects to the same listener of other nodes.
        let (own, mechanisms) = if is_controller {
            let own = users.controller.as_ref();
            let mechanism = ensure_mechanism(settings, "controller", &enabled);
            let key = format!("{prefix}.sasl.enabled.mechanisms");
            settings.entry(key).or_insert_with(|| mechanism.clone());
            (own, vec![mechanism])
        } else if is_this_listener(&inter_broker) {
            ensure_mechanism(settings, "inter.broker", &enabled);
            (users.broker.as_ref(), enabled.clone())
        } else {
            (None, enabled.clone())
        };
        let plain = users.plain(own, is_controller);
        for mechanism in mechanisms {
            if let Some(module) = module(&mechanism, own, &plain) {
                let key = format!("{prefix}.{}.sasl.jaas.config", mechanism.to_lowercase());
                settings.entry(key).or_insert(module);
            }
        }
    }
}

/// Returns `sasl.mechanism.<between>.protocol`, and sets it to the first enabled mechanism if it is unset.
fn ensure_mechanism(settings: &mut Settings, between: &str, enabled: &[String]) -> String {
    let key = format!("sasl.mechanism.{between}.protocol");
    settings.entry(key).or_insert_with(|| enabled.first().cloned().unwrap_or_default()).clone()
}

/// Renders a JAAS login module. `own` holds the credentials for this node's outgoing connections, and `plain`
/// the listener's PLAIN users.
fn module(
    mechanism: &str,
    own: Option<&(String, String)>,
    plain: &[(&str, &str)],
) -> Option<String> {
    let package = "org.apache.kafka.common.security";
    let option = |name: &str, value: &str| {
        format!(" {name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
    };
    let login =
        own.map(|(user, password)| option("username", user) + &option("password", password));
    let login = login.unwrap_or_default();
    match Mechanism::from_name(mechanism)? {
        Mechanism::Plain => {
            let user = |(name, password): (&str, &str)| option(&format!("user_{name}"), password);
            let known: String = plain.iter().copied().map(user).collect();
            Some(format!("{package}.plain.PlainLoginModule required{login}{known};"))
        }
        Mechanism::Scram(_) => Some(format!("{package}.scram.ScramLoginModule required{login};")),
        Mechanism::OauthBearer | Mechanism::Gssapi => None,
    }
}

impl Users {
    fn read(variables: &Variables) -> Outcome<Option<Self>> {
        match (variables.get(USERS_DIR)?, Self::of_variables(variables)?) {
            (None, users) => Ok(users),
            (Some(dir), None) => Ok(Some(Self::of_dir(GeneratedUsers::read(Path::new(&dir))?))),
            (Some(_), Some(_)) => Err(Failure::Failed(format!(
                "{USERS_DIR} conflicts with KAFKA_CLIENT_USERS, KAFKA_INTER_BROKER_USER and \
                 KAFKA_CONTROLLER_USER; remove those, and add further users with `ottla user add`"
            ))),
        }
    }

    fn of_dir(GeneratedUsers { admin, node, plain }: GeneratedUsers) -> Self {
        let Some(node) = node else {
            let admin = (ADMIN.to_owned(), admin);
            return Self {
                clients: vec![admin.clone()],
                broker: Some(admin.clone()),
                controller: Some(admin),
                source: Source::SharedDir,
            };
        };
        let node = Some((NODE_USER.to_owned(), node));
        Self {
            clients: plain.into_iter().map(|password| (PLAIN_USER.to_owned(), password)).collect(),
            broker: node.clone(),
            controller: node,
            source: Source::SeparateDir { admin },
        }
    }

    fn of_variables(variables: &Variables) -> Outcome<Option<Self>> {
        let words = |name: &str| -> Outcome<Vec<String>> {
            let text = variables.get(name)?.unwrap_or_default();
            let words = text.split([',', ';']).map(str::trim).filter(|word| !word.is_empty());
            Ok(words.map(str::to_owned).collect())
        };
        let pair = |of: &str| -> Outcome<Option<(String, String)>> {
            let (user, password) = (format!("KAFKA_{of}_USER"), format!("KAFKA_{of}_PASSWORD"));
            match (variables.get(&user)?, variables.get(&password)?) {
                (Some(_), Some(value)) if value.trim().is_empty() => Err(Failure::Failed(format!(
                    "the file that {password}_FILE names is empty; write a password to it"
                ))),
                (Some(user), Some(password)) => Ok(Some((user, password))),
                (None, None) => Ok(None),
                _ => Err(Failure::Failed(format!("{user} and {password} must be set together"))),
            }
        };
        let (names, passwords) = (words("KAFKA_CLIENT_USERS")?, words("KAFKA_CLIENT_PASSWORDS")?);
        if names.len() != passwords.len() {
            return Err(Failure::Failed(format!(
                "KAFKA_CLIENT_USERS has {} users, but KAFKA_CLIENT_PASSWORDS has {} passwords; \
                 set one password per user",
                names.len(),
                passwords.len()
            )));
        }
        let users = Self {
            clients: names.into_iter().zip(passwords).collect(),
            broker: pair("INTER_BROKER")?,
            controller: pair("CONTROLLER")?,
            source: Source::Variables,
        };
        let known = users.all();
        let twice = users.each().find(|(name, password)| known.get(name) != Some(password));
        match twice {
            Some((name, _)) => Err(Failure::Failed(format!(
                "user {name} has conflicting passwords in KAFKA_CLIENT_PASSWORDS, \
                 KAFKA_INTER_BROKER_PASSWORD and KAFKA_CONTROLLER_PASSWORD; use the same \
                 password"
            ))),
            None => Ok((!known.is_empty()).then_some(users)),
        }
    }

    fn each(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.clients.iter().chain(&self.broker).chain(&self.controller);
        all.map(|(name, password)| (name.as_str(), password.as_str()))
    }

    fn all(&self) -> BTreeMap<&str, &str> {
        self.each().collect()
    }

    /// The users that get SCRAM credentials in a new cluster.
    fn scram(&self) -> Vec<(&str, &str)> {
        match &self.source {
            Source::SeparateDir { admin } => vec![(ADMIN, admin.as_str())],
            Source::Variables | Source::SharedDir => self.all().into_iter().collect(),
        }
    }

    /// The PLAIN users of a listener. `own` is the user with which nodes connect to it.
    fn plain<'a>(
        &'a self,
        own: Option<&'a (String, String)>,
        is_controller: bool,
    ) -> Vec<(&'a str, &'a str)> {
        if !matches!(self.source, Source::SeparateDir { .. }) {
            return self.all().into_iter().collect();
        }
        // Only nodes may authenticate to a controller listener.
        let clients: &[(String, String)] = if is_controller { &[] } else { &self.clients };
        let users = clients.iter().chain(own);
        users.map(|(name, password)| (name.as_str(), password.as_str())).collect()
    }
}

impl Variables {
    /// The value of a variable, or the content of the file that its `_FILE` variant names.
    pub(super) fn get(&self, name: &str) -> Outcome<Option<String>> {
        let set = |name: &str| self.0.get(name).filter(|value| !value.trim().is_empty());
        if let Some(value) = set(name) {
            return Ok(Some(value.trim().to_owned()));
        }
        let variable = format!("{name}_FILE");
        set(&variable).map(|path| read(&variable, Path::new(path.trim()))).transpose()
    }
}

/// Reads the file that a variable names, without trailing newlines.
fn read(variable: &str, path: &Path) -> Outcome<String> {
    let text = crate::client::text_file::read(path).map_err(|error| {
        Failure::Failed(format!("failed to read {} (set by {variable}): {error}", path.display()))
    })?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_variable_that_asks_for_authentication_needs_its_listener() {
        for (protocol, variable, is_unsafe) in [
            ("PLAINTEXT", "KAFKA_USERS_DIR=/a", true),
            ("SASL_SSL", "KAFKA_USERS_DIR=/a", false),
            ("PLAINTEXT", "KAFKA_TLS_CLIENT_AUTH=required", true),
            ("PLAINTEXT", "KAFKA_TLS_CLIENT_AUTH=none", false),
            ("SSL", "KAFKA_TLS_PLAINTEXTS_CLIENT_AUTH=required", true),
            ("SSL", "KAFKA_TLS_PLAINTEXT_CLIENT_AUTH=required", false),
        ] {
            let map = format!("PLAINTEXT:{protocol},CONTROLLER:PLAINTEXT");
            let (config, _) = BrokerConfig::load(
                None,
                &[("listener.security.protocol.map", &map), ("sasl.enabled.mechanisms", "GSSAPI")],
            )
            .unwrap();
            let variables = super::super::environment::Environment::of(variable).security;
            assert_eq!(
                unsafe_variables(&config, &variables).len(),
                usize::from(is_unsafe),
                "{protocol} {variable}"
            );
        }
    }

    fn folders(name: &str, files: &[(&str, &str)]) -> (PathBuf, Folders) {
        let dir = ottla_testkit::scratch(name);
        for (path, content) in files {
            let path = dir.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let folder = |name: &str| dir.join(name);
        let folders =
            Folders { secrets: folder("secrets"), certificates: [folder("opt"), folder("certs")] };
        (dir, folders)
    }

    fn pairs<T: FromIterator<(String, String)>>(pairs: &[(&str, &str)]) -> T {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn completed(
        map: &str,
        variables: &[(&str, &str)],
        folders: &Folders,
    ) -> Outcome<(Settings, Option<String>)> {
        let mut settings = pairs(&[
            ("listeners", "OUTSIDE://:1,INSIDE://:2,CONTROLLER://:3"),
            ("listener.security.protocol.map", map),
            ("controller.listener.names", "CONTROLLER"),
            ("inter.broker.listener.name", "INSIDE"),
        ]);
        let note = complete(&mut settings, &Variables(pairs(variables)), folders)?;
        Ok((settings, note))
    }

    #[test]
    fn names_of_files_become_key_stores_and_passwords() {
        let files = [("secrets/creds", "geheim\n"), ("certs/kafka.keystore.jks", "x")];
        let (dir, folders) = folders("image-keys", &files);
        let path = |name: &str| text(&dir.join(name));
        let named = [
            ("KAFKA_SSL_KEYSTORE_FILENAME", "kafka.jks"),
            ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "creds"),
        ];
        let map = "OUTSIDE:SSL,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT";
        let (settings, note) = completed(map, &named, &folders).unwrap();
        assert_eq!(settings["ssl.keystore.location"], path("secrets/kafka.jks"));
        assert_eq!(settings["ssl.keystore.password"], "geheim");
        assert_eq!((settings.get("ssl.client.auth"), note), (None, None));
        // Bitnami's image uses a mounted key store, and requires client certificates by default.
        for (auth, want) in [("", "required"), ("none", "none")] {
            let mounted = [
                ("KAFKA_CERTIFICATE_PASSWORD_FILE", path("secrets/creds")),
                ("KAFKA_TLS_CLIENT_AUTH", auth.to_owned()),
                ("KAFKA_TLS_OUTSIDE_CLIENT_AUTH", "requested".to_owned()),
            ];
            let mounted = mounted.each_ref().map(|(name, value)| (*name, value.as_str()));
            let (settings, _) = completed(map, &mounted, &folders).unwrap();
            assert_eq!(settings["ssl.keystore.location"], path("certs/kafka.keystore.jks"));
            assert_eq!(settings["ssl.truststore.password"], "geheim");
            assert_eq!(settings["ssl.client.auth"], want);
            assert_eq!(settings["listener.name.outside.ssl.client.auth"], "requested");
        }
        let both = [&named[..], &[("KAFKA_TLS_CLIENT_AUTH", "required")]].concat();
        let (settings, _) = completed(map, &both, &folders).unwrap();
        assert_eq!(settings["ssl.client.auth"], "required", "whoever has the keys");
        let (_, note) = completed("OUTSIDE:PLAINTEXT", &named, &folders).unwrap();
        let note = note.unwrap();
        assert!(note.contains("KAFKA_SSL_KEYSTORE_FILENAME: ignored"), "{note}");
        fs::remove_dir_all(dir).unwrap();
    }

    const ALL_SASL: &str = "OUTSIDE:SASL_PLAINTEXT,INSIDE:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";

    #[test]
    fn generated_users_have_one_kind_of_mechanism_and_only_their_listeners() {
        let (dir, folders) = folders("image-separate", &[]);
        super::super::make_secrets(&dir, &["node1".to_owned()], "node1:9092").unwrap();
        let path = text(&dir);
        let variables = [(USERS_DIR, path.as_str())];
        let (settings, note) = completed(ALL_SASL, &variables, &folders).unwrap();
        assert_eq!((settings.get("super.users"), note), (None, None), "without an authorizer");
        let mut authorized = settings.clone();
        authorized.insert("authorizer.class.name".to_owned(), "StandardAuthorizer".to_owned());
        use_node_user(&mut authorized).unwrap();
        assert_eq!(authorized["super.users"], "User:ottla-node");
        let admin = fs::read_to_string(dir.join("password")).unwrap();
        assert!(settings.values().all(|value| !value.contains(&admin)));
        for (listener, want) in
            [("outside", [false, true]), ("inside", [true, true]), ("controller", [true, false])]
        {
            let module = &settings[&format!("listener.name.{listener}.plain.sasl.jaas.config")];
            let found =
                [NODE_USER, PLAIN_USER].map(|user| module.contains(&format!("user_{user}=")));
            assert_eq!(found, want, "{listener}");
        }
        let given = Variables(pairs(&variables));
        let mechanisms = [("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512")];
        let scram = first_users(&BrokerConfig::load(None, &mechanisms).unwrap().0, &given).unwrap();
        assert_eq!(scram.iter().map(|one| &*one.name).collect::<Vec<_>>(), [ADMIN]);
        assert!(!first_acls(&given).unwrap().is_empty());
        // A lost file must not make the initial password of `admin` a PLAIN password.
        fs::remove_file(dir.join(generated_users::NODE_FILE)).unwrap();
        let error = completed(ALL_SASL, &variables, &folders).unwrap_err().to_string();
        assert!(error.contains("node.conf is missing"), "{error}");
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_directory_with_one_password_gives_the_settings_of_its_release() {
        let (dir, folders) = folders("image-shared", &[("password", "pw")]);
        let earlier = [
            ("KAFKA_CLIENT_USERS", ADMIN),
            ("KAFKA_CLIENT_PASSWORDS", "pw"),
            ("KAFKA_INTER_BROKER_USER", ADMIN),
            ("KAFKA_INTER_BROKER_PASSWORD", "pw"),
            ("KAFKA_CONTROLLER_USER", ADMIN),
            ("KAFKA_CONTROLLER_PASSWORD", "pw"),
        ];
        let path = text(&dir);
        let current = [(USERS_DIR, path.as_str())];
        let (settings, note) = completed(ALL_SASL, &current, &folders).unwrap();
        assert_eq!(settings, completed(ALL_SASL, &earlier, &folders).unwrap().0);
        assert!(note.is_some() && first_acls(&Variables(pairs(&current))).unwrap().is_empty());
        assert!(completed(ALL_SASL, &[&earlier[..], &current[..]].concat(), &folders).is_err());
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn users_authenticate_where_their_listener_requires_it() {
        let (dir, folders) = folders("image-users", &[("empty", "\n")]);
        let empty = text(&dir.join("empty"));
        let variables = [
            ("KAFKA_CLIENT_USERS", "alice,bob"),
            ("KAFKA_CLIENT_PASSWORDS", "a\"b;c"),
            ("KAFKA_INTER_BROKER_USER", "node"),
            ("KAFKA_INTER_BROKER_PASSWORD", "d"),
            ("KAFKA_CONTROLLER_USER", "node"),
            ("KAFKA_CONTROLLER_PASSWORD", "d"),
        ];
        let map = "OUTSIDE:SASL_PLAINTEXT,INSIDE:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
        let (settings, _) = completed(map, &variables, &folders).unwrap();
        let option = |key: &str, name: &str| {
            let key = format!("listener.name.{key}.sasl.jaas.config");
            let module = ottla_security::jaas::Module::parse(settings.get(&key)?).unwrap();
            module.option(name).map(str::to_owned)
        };
        for (key, name, want) in [
            ("outside.plain", "user_alice", Some("a\"b")),
            ("outside.plain", "user_bob", Some("c")),
            ("outside.plain", "username", None),
            ("inside.plain", "password", Some("d")),
            ("inside.scram-sha-512", "username", Some("node")),
            ("controller.plain", "user_node", Some("d")),
            ("controller.scram-sha-512", "username", None),
        ] {
            assert_eq!(option(key, name).as_deref(), want, "{name} of {key}");
        }
        assert_eq!(settings["listener.name.controller.sasl.enabled.mechanisms"], "PLAIN");
        let given = Variables(pairs(&variables));
        let config = |mechanisms: &str| {
            BrokerConfig::load(None, &[("sasl.enabled.mechanisms", mechanisms)]).unwrap().0
        };
        assert_eq!(first_users(&config("PLAIN,SCRAM-SHA-512"), &given).unwrap().len(), 3);
        assert!(first_users(&config("PLAIN"), &given).unwrap().is_empty());
        for (wrong, reason) in [
            (vec![("KAFKA_CLIENT_USERS", "alice")], "1 users"),
            (vec![("KAFKA_CONTROLLER_USER", "node")], "must be set together"),
            (
                vec![("KAFKA_CONTROLLER_USER", "node"), ("KAFKA_CONTROLLER_PASSWORD_FILE", &empty)],
                "is empty",
            ),
            (
                vec![("KAFKA_CLIENT_USERS", "node"), ("KAFKA_CLIENT_PASSWORDS", "e")],
                "conflicting passwords",
            ),
            (
                vec![("KAFKA_CLIENT_USERS", "a"), ("KAFKA_CLIENT_PASSWORDS_FILE", "/no/file")],
                "/no/file",
            ),
        ] {
            let others: &[_] =
                if reason == "conflicting passwords" { &variables[2..4] } else { &[] };
            let error = completed(map, &[others, &wrong].concat(), &folders).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
        fs::remove_dir_all(dir).unwrap();
    }
}
