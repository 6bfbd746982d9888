//! Kerberos (GSSAPI) authentication on a listener.

use arc_swap::ArcSwap;
use ottla_locks::Mutex;
use ottla_security::jaas::Module;
use ottla_security::kerberos::{
    Accepted, KerberosError, Keytab, LocalNames, Principal, Replays, RuleError, Service,
};

/// A listener's Kerberos service principal, keytab and replay cache.
pub struct Kerberos {
    service: Service,
    keytab_option: Option<String>,
    keytab: ArcSwap<Keytab>,
    replays: Mutex<Replays>,
}

impl Kerberos {
    /// Reads the options of Java's `Krb5LoginModule`. `realm` is the host's default realm.
    pub(crate) fn new(
        module: &Module,
        rules: &str,
        realm: Option<&str>,
    ) -> Result<Self, RuleError> {
        let named = module.option("principal").filter(|principal| *principal != "*");
        let principal = named.map(|name| Principal::parse(name, realm.unwrap_or_default()));
        let own_realm = principal.as_ref().map(|principal| principal.realm.clone());
        let default_realm = realm.map(str::to_owned).or(own_realm).unwrap_or_default();
        Ok(Self {
            service: Service { principal, names: LocalNames::parse(rules)?, default_realm },
            keytab_option: module.option("keyTab").map(str::to_owned),
            keytab: ArcSwap::default(),
            replays: Mutex::default(),
        })
    }

    /// The path in the login module's `keyTab` option, if set.
    #[must_use]
    pub fn keytab_option(&self) -> Option<&str> {
        self.keytab_option.as_deref()
    }

    /// Replaces the keytab.
    ///
    /// # Errors
    /// The keytab has no key for the service principal.
    pub fn set_keytab(&self, keytab: Keytab) -> Result<(), String> {
        if let Some(own) = self.service.principal.as_ref().filter(|own| !keytab.has(own)) {
            return Err(format!("the keytab has no AES key for {own}; it contains: {keytab}"));
        }
        self.keytab.store(keytab.into());
        Ok(())
    }

    pub(crate) fn accept(
        &self,
        token: &[u8],
        now_s: i64,
        seed: &str,
    ) -> Result<Accepted, KerberosError> {
        let keytab = self.keytab.load();
        self.service.accept((&keytab, &mut self.replays.lock()), token, (now_s, seed))
    }
}
