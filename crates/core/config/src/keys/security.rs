//! TLS, SASL, authorization, delegation tokens.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, Between, NonNull, OneOf, OneOfAnyCase};

broker_settings! {
    pub AUTHORIZER_CLASS_NAME: String = KeyDef::string(
        "authorizer.class.name",
        Is(""),
        "Java class that authorizes requests. With `StandardAuthorizer`, Ottla enforces ACLs. If \
         it is empty, all requests are allowed.",
    )
    .valid(NonNull)
    .low()
    .refused();
    pub PRINCIPAL_BUILDER_CLASS: String = KeyDef::class(
        "principal.builder.class",
        Is("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
        "Java class that builds the principal of an authenticated connection. Ottla cannot load \
         Java classes; the default rules apply.",
    )
    .per_broker()
    .refused();
    pub SECURITY_PROVIDERS: Option<String> = KeyDef::string(
        "security.providers",
        Null,
        "Java classes that provide cryptographic algorithms. Any class prevents startup.",
    )
    .low()
    .refused();
    pub DELEGATION_TOKEN_SECRET_KEY: Option<String> = KeyDef::password(
        "delegation.token.secret.key",
        Null,
        "Secret from which delegation tokens are derived. Must be the same on every node. If it \
         is unset or empty, delegation tokens are disabled.",
    );
    pub DELEGATION_TOKEN_MAX_LIFETIME_MS: i64 = KeyDef::long(
        "delegation.token.max.lifetime.ms",
        Is("604800000"),
        "Maximum lifetime of a delegation token, after which it cannot be renewed.",
    )
    .valid(AtLeast(1));
    pub DELEGATION_TOKEN_EXPIRY_TIME_MS: i64 = KeyDef::long(
        "delegation.token.expiry.time.ms",
        Is("86400000"),
        "How long a delegation token is valid before it must be renewed.",
    )
    .valid(AtLeast(1));
    pub DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS: i64 = KeyDef::long(
        "delegation.token.expiry.check.interval.ms",
        Is("3600000"),
        "Interval at which expired delegation tokens are removed.",
    )
    .valid(AtLeast(1))
    .low();
    pub SASL_ENABLED_MECHANISMS: Vec<String> = KeyDef::list(
        "sasl.enabled.mechanisms",
        Is("GSSAPI"),
        "SASL mechanisms with which clients can authenticate.",
    )
    .per_broker();
    pub SASL_MECHANISM_INTER_BROKER_PROTOCOL: String = KeyDef::string(
        "sasl.mechanism.inter.broker.protocol",
        Is("GSSAPI"),
        "SASL mechanism between brokers.",
    )
    .per_broker();
    pub SASL_MECHANISM_CONTROLLER_PROTOCOL: String = KeyDef::string(
        "sasl.mechanism.controller.protocol",
        Is("GSSAPI"),
        "SASL mechanism from brokers to controllers and between controllers.",
    )
    .high();
    pub SASL_JAAS_CONFIG: Option<String> = KeyDef::password(
        "sasl.jaas.config",
        Null,
        "JAAS login module and its options, usually set per listener and mechanism.",
    )
    .per_broker();
    pub SASL_SERVER_CALLBACK_HANDLER_CLASS: Option<String> = KeyDef::class(
        "sasl.server.callback.handler.class",
        Null,
        "Java class that verifies a client's credentials. Any class but Kafka's own prevents \
         startup. With `OAuthBearerUnsecuredValidatorCallbackHandler`, bearer tokens need no \
         signature.",
    );
    pub SASL_CLIENT_CALLBACK_HANDLER_CLASS: Option<String> = KeyDef::class(
        "sasl.client.callback.handler.class",
        Null,
        "Java class that supplies a SASL client's credentials. Any class but Kafka's own prevents \
         startup.",
    )
    .refused();
    pub SASL_LOGIN_CALLBACK_HANDLER_CLASS: Option<String> = KeyDef::class(
        "sasl.login.callback.handler.class",
        Null,
        "Java class that obtains this node's credentials. Any class but Kafka's own prevents \
         startup. `OAuthBearerLoginCallbackHandler` requests tokens from the token endpoint.",
    );
    pub SASL_LOGIN_CLASS: Option<String> = KeyDef::class(
        "sasl.login.class",
        Null,
        "Java class that implements the SASL login. Any class but Kafka's own prevents startup.",
    )
    .refused();
    KeyDef::int(
        "sasl.login.connect.timeout.ms",
        Null,
        "Timeout for connecting to the OAuth provider.",
    )
    .low();
    KeyDef::int("sasl.login.read.timeout.ms", Null, "Timeout for reading from the OAuth provider.")
        .low();
    pub SASL_LOGIN_REFRESH_WINDOW_FACTOR: f64 = KeyDef::double(
        "sasl.login.refresh.window.factor",
        Is("0.8"),
        "Fraction of a credential's lifetime after which it is refreshed.",
    )
    .per_broker();
    KeyDef::double(
        "sasl.login.refresh.window.jitter",
        Is("0.05"),
        "Maximum random jitter added to the credential refresh time, so that nodes do not all \
         refresh at once.",
    )
    .per_broker();
    KeyDef::short(
        "sasl.login.refresh.min.period.seconds",
        Is("60"),
        "Minimum time between refreshes of a credential.",
    )
    .per_broker();
    KeyDef::short(
        "sasl.login.refresh.buffer.seconds",
        Is("300"),
        "Time before a credential expires by which its refresh should be complete.",
    )
    .per_broker();
    pub SASL_LOGIN_RETRY_BACKOFF_MS: i64 = KeyDef::long(
        "sasl.login.retry.backoff.ms",
        Is("100"),
        "Initial backoff after a failed login to the OAuth provider.",
    )
    .low();
    pub SASL_LOGIN_RETRY_BACKOFF_MAX_MS: i64 = KeyDef::long(
        "sasl.login.retry.backoff.max.ms",
        Is("10000"),
        "Maximum backoff after a failed login to the OAuth provider.",
    )
    .low();
    pub SASL_SERVER_MAX_RECEIVE_SIZE: i32 = KeyDef::int(
        "sasl.server.max.receive.size",
        Is("524288"),
        "Maximum size of a SASL message from an unauthenticated client. A negative value selects \
         the default.",
    );
    pub SASL_KERBEROS_SERVICE_NAME: Option<String> = KeyDef::string(
        "sasl.kerberos.service.name",
        Null,
        "Kerberos service name that brokers run as.",
    )
    .per_broker();
    KeyDef::string(
        "sasl.kerberos.kinit.cmd",
        Is("/usr/bin/kinit"),
        "Path of the Kerberos kinit command.",
    )
    .per_broker()
    .unused();
    KeyDef::double(
        "sasl.kerberos.ticket.renew.window.factor",
        Is("0.8"),
        "Fraction of a Kerberos ticket's lifetime after which it is renewed.",
    )
    .per_broker()
    .unused();
    KeyDef::double(
        "sasl.kerberos.ticket.renew.jitter",
        Is("0.05"),
        "Maximum random jitter added to the ticket renewal time.",
    )
    .per_broker()
    .unused();
    KeyDef::long(
        "sasl.kerberos.min.time.before.relogin",
        Is("60000"),
        "Minimum time between Kerberos ticket renewals.",
    )
    .per_broker()
    .unused();
    pub SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES: Vec<String> = KeyDef::list(
        "sasl.kerberos.principal.to.local.rules",
        Is("DEFAULT"),
        "Rules that map a Kerberos principal to a short name. The first matching rule applies.",
    )
    .per_broker();
    pub SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE: bool = KeyDef::boolean(
        "sasl.oauthbearer.allow.unverified.audience",
        Is("false"),
        "Whether tokens are accepted if no expected audience is configured.",
    );
    pub SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER: bool = KeyDef::boolean(
        "sasl.oauthbearer.allow.unverified.issuer",
        Is("false"),
        "Whether tokens are accepted if no expected issuer is configured.",
    );
    KeyDef::string(
        "sasl.oauthbearer.assertion.algorithm",
        Is("RS256"),
        "Algorithm that signs the JWT assertion with which this node requests tokens.",
    )
    .valid(OneOfAnyCase(&["ES256", "RS256"]));
    KeyDef::string(
        "sasl.oauthbearer.assertion.claim.aud",
        Null,
        "Audience (`aud`) claim of the JWT assertion.",
    );
    KeyDef::int(
        "sasl.oauthbearer.assertion.claim.exp.seconds",
        Is("300"),
        "Lifetime of the JWT assertion (`exp` claim).",
    )
    .valid(Between(0, 86_400))
    .low();
    KeyDef::string(
        "sasl.oauthbearer.assertion.claim.iss",
        Null,
        "Issuer (`iss`) claim of the JWT assertion.",
    );
    KeyDef::boolean(
        "sasl.oauthbearer.assertion.claim.jti.include",
        Is("false"),
        "Whether the JWT assertion includes a unique ID (`jti` claim).",
    );
    KeyDef::int(
        "sasl.oauthbearer.assertion.claim.nbf.seconds",
        Is("60"),
        "How long before its creation the JWT assertion becomes valid (`nbf` claim).",
    )
    .valid(Between(0, 3600))
    .low();
    KeyDef::string(
        "sasl.oauthbearer.assertion.claim.sub",
        Null,
        "Subject (`sub`) claim of the JWT assertion.",
    );
    KeyDef::string(
        "sasl.oauthbearer.assertion.file",
        Null,
        "File that contains a pre-generated JWT assertion. It is reloaded when it changes.",
    );
    KeyDef::string(
        "sasl.oauthbearer.assertion.private.key.file",
        Null,
        "File that contains the private key for signing JWT assertions.",
    );
    KeyDef::password(
        "sasl.oauthbearer.assertion.private.key.passphrase",
        Null,
        "Passphrase of the private key for signing JWT assertions.",
    );
    KeyDef::string(
        "sasl.oauthbearer.assertion.template.file",
        Null,
        "Template file with the claims and headers of every JWT assertion.",
    );
    pub SASL_OAUTHBEARER_CLIENT_CREDENTIALS_CLIENT_ID: Option<String> = KeyDef::string(
        "sasl.oauthbearer.client.credentials.client.id",
        Null,
        "Client ID with which this node requests tokens from the OAuth provider.",
    );
    pub SASL_OAUTHBEARER_CLIENT_CREDENTIALS_CLIENT_SECRET: Option<String> = KeyDef::password(
        "sasl.oauthbearer.client.credentials.client.secret",
        Null,
        "Client secret with which this node requests tokens from the OAuth provider.",
    );
    pub SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: i32 = KeyDef::int(
        "sasl.oauthbearer.clock.skew.seconds",
        Is("30"),
        "Clock skew that is tolerated when a token's timestamps are validated.",
    )
    .low();
    pub SASL_OAUTHBEARER_EXPECTED_AUDIENCE: Vec<String> = KeyDef::list(
        "sasl.oauthbearer.expected.audience",
        Is(""),
        "Accepted audiences. A token must contain at least one of them.",
    )
    .high();
    pub SASL_OAUTHBEARER_EXPECTED_ISSUER: Option<String> = KeyDef::string(
        "sasl.oauthbearer.expected.issuer",
        Null,
        "Issuer that a token must have.",
    )
    .high();
    pub SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: i64 = KeyDef::long(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Is("3600000"),
        "Interval at which the provider's JWKS is refreshed. Values below one second count as one \
         second.",
    )
    .low();
    pub SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS: i64 = KeyDef::long(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
        Is("100"),
        "Initial backoff after a failure to fetch the provider's JWKS.",
    )
    .low();
    pub SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS: i64 = KeyDef::long(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        Is("10000"),
        "Maximum backoff after a failure to fetch the provider's JWKS. At startup, the time after \
         which the node stops retrying.",
    )
    .low();
    pub SASL_OAUTHBEARER_JWKS_ENDPOINT_URL: Option<String> = KeyDef::string(
        "sasl.oauthbearer.jwks.endpoint.url",
        Null,
        "URL of the provider's JSON Web Key Set (JWKS), `https:` or `file:`. Setting it enables \
         signature validation even without `sasl.server.callback.handler.class`.",
    );
    pub SASL_OAUTHBEARER_JWT_RETRIEVER_CLASS: String = KeyDef::class(
        "sasl.oauthbearer.jwt.retriever.class",
        Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"),
        "Java class that fetches tokens. Any class but `DefaultJwtRetriever`, \
         `ClientCredentialsJwtRetriever` and `FileJwtRetriever` prevents startup.",
    )
    .refused();
    pub SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS: String = KeyDef::class(
        "sasl.oauthbearer.jwt.validator.class",
        Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"),
        "Java class that validates tokens. Any class but `DefaultJwtValidator` and \
         `BrokerJwtValidator` prevents startup.",
    )
    .refused();
    pub SASL_OAUTHBEARER_SCOPE: Option<String> = KeyDef::string(
        "sasl.oauthbearer.scope",
        Null,
        "Scope for which this node requests tokens.",
    );
    KeyDef::string(
        "sasl.oauthbearer.scope.claim.name",
        Is("scope"),
        "Name of the claim that contains a token's scope.",
    )
    .low();
    pub SASL_OAUTHBEARER_SUB_CLAIM_NAME: String = KeyDef::string(
        "sasl.oauthbearer.sub.claim.name",
        Is("sub"),
        "Name of the claim that contains the user name.",
    )
    .low();
    pub SASL_OAUTHBEARER_TOKEN_ENDPOINT_URL: Option<String> = KeyDef::string(
        "sasl.oauthbearer.token.endpoint.url",
        Null,
        "URL from which this node requests tokens.",
    );
    KeyDef::string(
        "ssl.keystore.location",
        Null,
        "Key store file that contains this node's certificate chain and private key.",
    )
    .per_broker()
    .read();
    KeyDef::string(
        "ssl.keystore.type",
        Is("JKS"),
        "Format of the key store: `PEM`, `PKCS12` or `JKS`.",
    )
    .per_broker()
    .read();
    KeyDef::password("ssl.keystore.password", Null, "Password of the key store.")
        .per_broker()
        .read();
    KeyDef::password(
        "ssl.keystore.key",
        Null,
        "Private key in PEM format, as an alternative to a key store file.",
    )
    .per_broker()
    .read();
    KeyDef::password(
        "ssl.keystore.certificate.chain",
        Null,
        "Certificate chain in PEM format, as an alternative to a key store file.",
    )
    .per_broker()
    .read();
    KeyDef::password("ssl.key.password", Null, "Password of the private key.").per_broker().read();
    KeyDef::string(
        "ssl.truststore.location",
        Null,
        "Trust store file that contains the CA certificates that this node trusts.",
    )
    .per_broker()
    .read();
    KeyDef::string(
        "ssl.truststore.type",
        Is("JKS"),
        "Format of the trust store: `PEM`, `PKCS12` or `JKS`.",
    )
    .per_broker()
    .read();
    KeyDef::password("ssl.truststore.password", Null, "Password of the trust store.")
        .per_broker()
        .read();
    KeyDef::password(
        "ssl.truststore.certificates",
        Null,
        "Trusted certificates in PEM format, as an alternative to a trust store file.",
    )
    .per_broker()
    .read();
    KeyDef::string(
        "ssl.client.auth",
        Is("none"),
        "Whether clients must authenticate with a certificate (mTLS): `required`, `requested` or \
         `none`.",
    )
    .valid(OneOf(&["required", "requested", "none"]))
    .per_broker()
    .read();
    KeyDef::list("ssl.enabled.protocols", Is("TLSv1.2,TLSv1.3"), "Enabled TLS versions.")
        .per_broker()
        .read();
    KeyDef::string(
        "ssl.protocol",
        Is("TLSv1.3"),
        "Default TLS version in Java. Accepted for compatibility; `ssl.enabled.protocols` \
         determines the versions.",
    )
    .per_broker();
    KeyDef::list(
        "ssl.cipher.suites",
        Is(""),
        "Enabled cipher suites; empty enables the TLS library's defaults.",
    )
    .per_broker()
    .read();
    KeyDef::string(
        "ssl.endpoint.identification.algorithm",
        Is("https"),
        "`https` verifies that a server's certificate matches its host name; empty disables host \
         name verification.",
    )
    .low()
    .per_broker()
    .read();
    KeyDef::string(
        "ssl.principal.mapping.rules",
        Is("DEFAULT"),
        "Rules that map a certificate's distinguished name to a principal. The first matching \
         rule applies.",
    )
    .low()
    .read();
    KeyDef::boolean(
        "ssl.allow.dn.changes",
        Is("false"),
        "Whether a reloaded certificate can have a different distinguished name.",
    )
    .low()
    .read();
    KeyDef::boolean(
        "ssl.allow.san.changes",
        Is("false"),
        "Whether a reloaded certificate can omit subject alternative names of the previous \
         certificate.",
    )
    .low()
    .read();
    KeyDef::class(
        "ssl.engine.factory.class",
        Null,
        "Java class that creates TLS engines. Any class but `DefaultSslEngineFactory` prevents \
         startup.",
    )
    .low()
    .per_broker()
    .refused();
    KeyDef::string(
        "ssl.keymanager.algorithm",
        Is("SunX509"),
        "Key manager algorithm in the JVM broker.",
    )
    .per_broker()
    .unused();
    KeyDef::string(
        "ssl.trustmanager.algorithm",
        Is("PKIX"),
        "Trust manager algorithm in the JVM broker.",
    )
    .per_broker()
    .unused();
    KeyDef::string("ssl.provider", Null, "Security provider for TLS in the JVM broker.")
        .per_broker()
        .unused();
    KeyDef::string(
        "ssl.secure.random.implementation",
        Null,
        "SecureRandom implementation in the JVM broker.",
    )
    .low()
    .per_broker()
    .unused();
}
