//! Kerberos service tickets, obtained from the KDC with a keytab or with kinit's credential cache.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ottla_net::client::{Client, ClientOptions};
use ottla_security::jaas::Module;
use ottla_security::kerberos::kdc::{Ask, Ticket};
use ottla_security::kerberos::{Cache, KerberosError, Keytab, Principal, Realms, Route};
use ottla_security::sasl::client::Credentials;

use crate::{java, now_millis, random_text};

/// The timeouts and the response size limit for one KDC. If a KDC fails, the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: u32 = 1 << 20;
/// A cached ticket that expires within this time is not reused.
const MIN_LIFETIME_S: i64 = 60;
/// The nesting limit of `include` directives in `krb5.conf`.
const INCLUDES_MAX: usize = 4;

/// The cached service tickets by client and service, so that the KDC is contacted once per ticket lifetime.
#[derive(Debug, Default)]
pub struct Tickets(Mutex<BTreeMap<(Principal, Principal), Ticket>>);

/// A Kerberos client: its source of credentials, and the service that it authenticates to.
#[derive(Debug, Clone)]
pub struct User {
    /// The service name of the brokers' principals (`sasl.kerberos.service.name`).
    service: String,
    source: Source,
    tickets: Arc<Tickets>,
}

#[derive(Debug, Clone)]
enum Source {
    Keytab { path: PathBuf, principal: String },
    Cache(PathBuf),
}

impl User {
    /// Reads the options of Java's `Krb5LoginModule`.
    ///
    /// # Errors
    /// An option is missing, or this build lacks the feature `kerberos`.
    pub fn from_module(
        module: &Module,
        service: Option<&str>,
        tickets: Arc<Tickets>,
    ) -> Result<Self, String> {
        ottla_security::kerberos::check_supported().map_err(|error| error.to_string())?;
        let is_on = |option| {
            module.option(option).is_some_and(|value: &str| value.eq_ignore_ascii_case("true"))
        };
        let own = module.option("serviceName");
        if !is_on("useKeyTab") {
            return Self::from_cache(module.option("ticketCache"), service.or(own), tickets);
        }
        let principal =
            module.option("principal").ok_or("the login module requires the option principal")?;
        Ok(Self::from_keytab(module.option("keyTab"), principal, service.or(own), tickets))
    }

    /// Creates a client whose key is in a keytab.
    #[must_use]
    pub(crate) fn from_keytab(
        path: Option<&str>,
        principal: &str,
        service: Option<&str>,
        tickets: Arc<Tickets>,
    ) -> Self {
        let source = Source::Keytab { path: keytab_path(path), principal: principal.to_owned() };
        Self { service: service.unwrap_or("kafka").to_owned(), source, tickets }
    }

    /// Creates a client whose tickets are in kinit's credential cache.
    ///
    /// # Errors
    /// The credential cache is not a file.
    pub(crate) fn from_cache(
        path: Option<&str>,
        service: Option<&str>,
        tickets: Arc<Tickets>,
    ) -> Result<Self, String> {
        let named = path.map(str::to_owned).or_else(|| std::env::var("KRB5CCNAME").ok());
        let path = match named.as_deref().map(|name| (name, name.split_once(':'))) {
            Some((name, None)) => name.into(),
            Some((_, Some(("FILE", path)))) => path.into(),
            Some((name, _)) => {
                return Err(format!(
                    "unsupported credential cache {name}: only file caches can be read; run kinit \
                     -c FILE"
                ));
            }
            None => format!("/tmp/krb5cc_{}", ottla_platform::user_id()).into(),
        };
        let service = service.unwrap_or("kafka").to_owned();
        Ok(Self { service, source: Source::Cache(path), tickets })
    }

    /// The client's principal, for messages.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.source {
            Source::Keytab { principal, .. } => principal,
            Source::Cache(_) => "the ticket cache's principal",
        }
    }

    /// Drops the cached tickets after a server rejected one: the server's key may have changed.
    pub fn clear_tickets(&self) {
        if let Ok(mut tickets) = self.tickets.0.lock() {
            tickets.clear();
        }
    }

    /// Returns a ticket for the service on `host`, from the cache or the KDC.
    ///
    /// # Errors
    /// The key or the ticket-granting ticket is missing, or no KDC issues a ticket.
    pub async fn credentials(&self, host: &str) -> Result<Credentials, String> {
        let realms = realms()?;
        let now_s = now_millis() / 1000;
        let default = realms.default.clone().unwrap_or_default();
        let source = match &self.source {
            Source::Keytab { path, principal } => TicketSource::Keytab(
                Box::new(read(path, Keytab::parse)?),
                Principal::parse(principal, &default),
            ),
            Source::Cache(path) => {
                TicketSource::Cache(read(path, Cache::parse).map_err(|error| {
                    format!("{error}; run kinit, or authenticate with a keytab")
                })?)
            }
        };
        let client = source.client().clone();
        let realm = realms.of_host(host).unwrap_or(&client.realm);
        let service = Principal::service(&self.service, host, realm);
        let key = (client, service);
        let known = |tickets: &Tickets| tickets.0.lock().ok()?.get(&key).cloned();
        if let Some(ticket) =
            known(&self.tickets).filter(|ticket| ticket.ends_s > now_s + MIN_LIFETIME_S)
        {
            return Ok(Credentials::Ticket(Box::new(ticket)));
        }
        let ticket = source.ticket(&realms, &key.1, now_s).await?;
        if let Ok(mut tickets) = self.tickets.0.lock() {
            tickets.retain(|_, ticket| ticket.ends_s > now_s);
            tickets.insert(key, ticket.clone());
        }
        Ok(Credentials::Ticket(Box::new(ticket)))
    }
}

/// The loaded keytab or credential cache that yields the ticket-granting ticket.
enum TicketSource {
    Keytab(Box<Keytab>, Principal),
    Cache(Cache),
}

impl TicketSource {
    fn client(&self) -> &Principal {
        match self {
            Self::Keytab(_, client) => client,
            Self::Cache(cache) => &cache.client,
        }
    }

    async fn ticket(
        &self,
        realms: &Realms,
        service: &Principal,
        now_s: i64,
    ) -> Result<Ticket, String> {
        let failed = |error: KerberosError| error.to_string();
        let granting = match self {
            Self::Keytab(keytab, client) => {
                let seed = random_text()?;
                let request = Ask::log_in(client, keytab, (now_s, &seed)).map_err(failed)?;
                let response = call_kdc(realms, &request).await?;
                request.read(&response).map_err(failed)?
            }
            Self::Cache(cache) => {
                if let Some(ticket) = cache.ticket(service, now_s) {
                    return Ok(ticket.clone());
                }
                let granting = cache.granting(now_s).cloned();
                granting.ok_or_else(|| {
                    format!("the ticket of {} has expired: run kinit", cache.client)
                })?
            }
        };
        let mut route = Route::new(granting, service.clone()).configured_by(realms);
        loop {
            let request = route.request((now_s, &random_text()?)).map_err(failed)?;
            let response = call_kdc(realms, &request).await?;
            if route.falls_back_after(&response) {
                continue;
            }
            if let Some(ticket) =
                route.advance(request.read(&response).map_err(failed)?).map_err(failed)?
            {
                return Ok(ticket);
            }
        }
    }
}

/// Sends a request to each KDC of the realm in turn, until one responds.
async fn call_kdc(realms: &Realms, request: &Ask) -> Result<Bytes, String> {
    let mut failure = None;
    for (host, port) in realms.kdcs(&request.realm) {
        let options = ClientOptions {
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: RESPONSE_TIMEOUT,
            response_bytes_max: RESPONSE_BYTES_MAX,
            tls: None,
        };
        let response = match Client::connect(&host, port, options).await {
            Ok(mut client) => client.request(&request.request).await,
            Err(error) => Err(error),
        };
        match response {
            Ok(response) => return Ok(response),
            Err(error) => failure = Some(error.to_string()),
        }
    }
    let why = failure.unwrap_or_else(|| "krb5.conf lists no KDC for this realm".to_owned());
    Err(format!("failed to reach a KDC of {}: {why}", request.realm))
}

fn read<T>(path: &Path, parse: fn(&[u8]) -> Result<T, KerberosError>) -> Result<T, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let file = std::fs::read(path).map_err(|error| failed(&error))?;
    parse(&file).map_err(|error| failed(&error))
}

/// The keytab's path: the login module's option, else `KRB5_KTNAME`, else `/etc/krb5.keytab`.
#[must_use]
pub fn keytab_path(option: Option<&str>) -> PathBuf {
    let named = option.map(str::to_owned).or_else(|| std::env::var("KRB5_KTNAME").ok());
    let path = named.unwrap_or_else(|| "/etc/krb5.keytab".to_owned());
    path.strip_prefix("FILE:").unwrap_or(&path).into()
}

/// Loads the realms from the system properties in `KAFKA_OPTS`, or from `krb5.conf`; empty if that is
/// missing.
///
/// # Errors
/// A configuration file exists but cannot be read.
pub fn realms() -> Result<Realms, String> {
    let [realm, kdc] =
        ["realm", "kdc"].map(|name| java::property(&format!("java.security.krb5.{name}")));
    if let (Some(realm), Some(kdc)) = (realm, kdc) {
        let kdcs = kdc.split(':').map(|kdc| format!("kdc = {kdc}\n")).collect::<String>();
        let text =
            format!("[libdefaults]\ndefault_realm = {realm}\n[realms]\n{realm} = {{\n{kdcs}}}\n");
        return Ok(Realms::parse(&text));
    }
    let named = java::file("java.security.krb5.conf").map(|path| vec![path]).or_else(|| {
        let paths = std::env::var("KRB5_CONFIG").ok()?;
        Some(paths.split(':').map(PathBuf::from).collect())
    });
    let mut text = String::new();
    for path in named.unwrap_or_else(|| vec!["/etc/krb5.conf".into()]) {
        if path.exists() {
            include(&path, 0, &mut text)?;
        }
    }
    Ok(Realms::parse(&text))
}

fn include(path: &Path, depth: usize, text: &mut String) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    for line in crate::text_file::read(path).map_err(failed)?.lines() {
        match line.trim().split_once(char::is_whitespace) {
            Some(("include" | "includedir", _)) if depth >= INCLUDES_MAX => {}
            Some(("include", file)) => include(Path::new(file.trim()), depth + 1, text)?,
            Some(("includedir", directory)) => {
                let entries = std::fs::read_dir(directory.trim()).into_iter().flatten();
                let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
                files.sort();
                for file in files.iter().filter(|file| file.is_file()) {
                    include(file, depth + 1, text)?;
                }
            }
            _ => text.extend([line, "\n"]),
        }
    }
    Ok(())
}
