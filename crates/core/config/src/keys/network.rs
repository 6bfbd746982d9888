//! Listeners, sockets, requests and quotas.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, OneOf};

broker_settings! {
    pub LISTENERS: Vec<String> = KeyDef::list(
        "listeners",
        Is("PLAINTEXT://:9092"),
        "Addresses on which this node accepts connections, each `NAME://host:port`. An empty host \
         binds all interfaces; port 0 selects a free port.",
    )
    .high()
    .per_broker();
    pub ADVERTISED_LISTENERS: Option<Vec<String>> = KeyDef::list(
        "advertised.listeners",
        Null,
        "Addresses advertised to clients and other nodes, if they differ from `listeners`, as \
         with NAT, containers or cloud networks.",
    )
    .high();
    pub LISTENER_SECURITY_PROTOCOL_MAP: String = KeyDef::string(
        "listener.security.protocol.map",
        Is("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"),
        "Security protocol of each listener name, as `NAME:PROTOCOL` pairs. By default a \
         listener's name is its protocol, and controller listeners use PLAINTEXT.",
    )
    .low()
    .per_broker();
    pub INTER_BROKER_LISTENER_NAME: Option<String> = KeyDef::string(
        "inter.broker.listener.name",
        Null,
        "Listener for communication between brokers. Cannot be combined with \
         `security.inter.broker.protocol`.",
    );
    pub SECURITY_INTER_BROKER_PROTOCOL: String = KeyDef::string(
        "security.inter.broker.protocol",
        Is("PLAINTEXT"),
        "Security protocol between brokers, if listeners are named after their protocols. Prefer \
         `inter.broker.listener.name`.",
    )
    .valid(OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]));
    KeyDef::int(
        "num.network.threads",
        Is("3"),
        "Number of network threads per listener. Accepted and reported; Ottla sizes its runtime \
         by the number of cores.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .unused();
    KeyDef::int(
        "num.io.threads",
        Is("8"),
        "Number of request handler threads. Accepted and reported; Ottla sizes its runtime by the \
         number of cores.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .unused();
    KeyDef::int(
        "queued.max.requests",
        Is("500"),
        "Number of queued requests at which the node stops reading from sockets.",
    )
    .valid(AtLeast(1))
    .high()
    .unused();
    pub QUEUED_MAX_REQUEST_BYTES: i64 = KeyDef::long(
        "queued.max.request.bytes",
        Is("-1"),
        "Bytes of requests in memory at which the node stops reading from sockets. -1 selects one \
         eighth of the process's memory limit, up to 1 GiB. Requests of up to 32 KiB never wait.",
    );
    pub SOCKET_SEND_BUFFER_BYTES: i32 = KeyDef::int(
        "socket.send.buffer.bytes",
        Is("102400"),
        "SO_SNDBUF of accepted sockets. If it is not set, or is -1, the operating system chooses \
         the size.",
    )
    .high();
    pub SOCKET_RECEIVE_BUFFER_BYTES: i32 = KeyDef::int(
        "socket.receive.buffer.bytes",
        Is("102400"),
        "SO_RCVBUF of accepted sockets. If it is not set, or is -1, the operating system chooses \
         the size.",
    )
    .high();
    pub SOCKET_REQUEST_MAX_BYTES: i32 = KeyDef::int(
        "socket.request.max.bytes",
        Is("104857600"),
        "Maximum request size. A client that announces a larger request is disconnected before \
         memory is allocated for it.",
    )
    .valid(AtLeast(1))
    .high();
    pub SOCKET_LISTEN_BACKLOG_SIZE: i32 = KeyDef::int(
        "socket.listen.backlog.size",
        Is("50"),
        "Maximum number of pending connections in the listen backlog. The kernel can apply a \
         lower limit.",
    )
    .valid(AtLeast(1));
    pub SOCKET_CONNECTION_SETUP_TIMEOUT_MS: i64 = KeyDef::long(
        "socket.connection.setup.timeout.ms",
        Is("10000"),
        "Timeout for establishing a connection to another node. It doubles after each failure, up \
         to `socket.connection.setup.timeout.max.ms`.",
    );
    pub SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS: i64 = KeyDef::long(
        "socket.connection.setup.timeout.max.ms",
        Is("30000"),
        "Maximum timeout for establishing a connection to another node.",
    );
    pub CONNECTIONS_MAX_IDLE_MS: i64 = KeyDef::long(
        "connections.max.idle.ms",
        Is("600000"),
        "Idle time after which a connection is closed. A negative value keeps idle connections \
         open.",
    );
    pub CONNECTIONS_MAX_REAUTH_MS: i64 = KeyDef::long(
        "connections.max.reauth.ms",
        Is("0"),
        "Lifetime of a SASL session, after which the client must re-authenticate; 0 for no limit.",
    );
    pub CONNECTION_FAILED_AUTHENTICATION_DELAY_MS: i32 = KeyDef::int(
        "connection.failed.authentication.delay.ms",
        Is("100"),
        "Delay before the response to a failed authentication, to slow down password guessing. \
         Must be less than `connections.max.idle.ms`.",
    )
    .valid(AtLeast(0))
    .low();
    pub MAX_CONNECTIONS: i32 = KeyDef::int(
        "max.connections",
        Is("2147483647"),
        "Maximum number of concurrent connections to a broker. At the limit, new client \
         connections wait, and a new inter-broker connection closes the connection that has been \
         idle longest.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub MAX_CONNECTIONS_PER_IP: i32 = KeyDef::int(
        "max.connections.per.ip",
        Is("2147483647"),
        "Maximum number of connections from one IP address. 0 requires exceptions in \
         `max.connections.per.ip.overrides`.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub MAX_CONNECTIONS_PER_IP_OVERRIDES: String = KeyDef::string(
        "max.connections.per.ip.overrides",
        Is(""),
        "Per-host overrides of `max.connections.per.ip`, as comma-separated `host:count` pairs. \
         A host name is resolved at startup, and when the setting changes.",
    )
    .cluster_wide();
    pub MAX_CONNECTION_CREATION_RATE: i32 = KeyDef::int(
        "max.connection.creation.rate",
        Is("2147483647"),
        "Maximum number of new connections per second to a broker. Additional connections wait to \
         be accepted.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub FETCH_MAX_BYTES: i32 = KeyDef::int(
        "fetch.max.bytes",
        Is("57671680"),
        "Maximum size of a Fetch response, regardless of the client's limit. The first batch is \
         always returned in full.",
    )
    .valid(AtLeast(1024));
    pub MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: i32 = KeyDef::int(
        "max.incremental.fetch.session.cache.slots",
        Is("1000"),
        "Maximum number of fetch sessions that a broker caches. At the limit, an idle session is \
         evicted, or a consumer's session for a follower's.",
    )
    .valid(AtLeast(0));
    pub MAX_REQUEST_PARTITION_SIZE_LIMIT: i32 = KeyDef::int(
        "max.request.partition.size.limit",
        Is("2000"),
        "Maximum number of partitions in one DescribeTopicPartitions response.",
    )
    .valid(AtLeast(1));
    KeyDef::int(
        "fetch.purgatory.purge.interval.requests",
        Is("1000"),
        "Purge interval of the JVM broker's Fetch purgatory. Ottla removes delayed requests when \
         they complete.",
    )
    .unused();
    KeyDef::int(
        "producer.purgatory.purge.interval.requests",
        Is("1000"),
        "Purge interval of the JVM broker's Produce purgatory. Ottla removes delayed requests \
         when they complete.",
    )
    .unused();
    KeyDef::int(
        "delete.records.purgatory.purge.interval.requests",
        Is("1"),
        "Purge interval of the JVM broker's DeleteRecords purgatory. Ottla removes delayed \
         requests when they complete.",
    )
    .unused();
    KeyDef::int(
        "share.fetch.purgatory.purge.interval.requests",
        Is("1000"),
        "Purge interval of the JVM broker's ShareFetch purgatory. Ottla removes delayed requests \
         when they complete.",
    )
    .unused();
    pub QUOTA_WINDOW_NUM: i32 = KeyDef::int(
        "quota.window.num",
        Is("11"),
        "Number of sample windows for client quotas.",
    )
    .valid(AtLeast(1))
    .low();
    pub QUOTA_WINDOW_SIZE_SECONDS: i32 = KeyDef::int(
        "quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for client quotas.",
    )
    .valid(AtLeast(1))
    .low();
    pub CONTROLLER_QUOTA_WINDOW_NUM: i32 = KeyDef::int(
        "controller.quota.window.num",
        Is("11"),
        "Number of sample windows for the controller mutation quota.",
    )
    .valid(AtLeast(1))
    .low();
    pub CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS: i32 = KeyDef::int(
        "controller.quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for the controller mutation quota.",
    )
    .valid(AtLeast(1))
    .low();
    KeyDef::int(
        "replication.quota.window.num",
        Is("11"),
        "Number of sample windows for replication throttling in Kafka. Ottla enforces the rate \
         continuously.",
    )
    .valid(AtLeast(1))
    .low()
    .unused();
    pub REPLICATION_QUOTA_WINDOW_SIZE_SECONDS: i32 = KeyDef::int(
        "replication.quota.window.size.seconds",
        Is("1"),
        "Burst size of throttled replication, in seconds at the throttle rate.",
    )
    .valid(AtLeast(1))
    .low();
    KeyDef::int(
        "alter.log.dirs.replication.quota.window.num",
        Is("11"),
        "Number of sample windows for throttling moves between log directories.",
    )
    .valid(AtLeast(1))
    .low();
    KeyDef::int(
        "alter.log.dirs.replication.quota.window.size.seconds",
        Is("1"),
        "Duration of each sample window for throttling moves between log directories.",
    )
    .valid(AtLeast(1))
    .low();
    pub CLIENT_QUOTA_CALLBACK_CLASS: Option<String> = KeyDef::class(
        "client.quota.callback.class",
        Null,
        "Java class that determines client quotas. Ottla cannot load Java classes; quotas set \
         with the admin tools apply.",
    )
    .low()
    .refused();
}
