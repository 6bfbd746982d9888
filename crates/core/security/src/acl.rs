//! ACLs and their components (KIP-11, KIP-290), with the codes used in requests and in the metadata
//! log. Kafka's counterpart is `StandardAcl`.

use ottla_protocol::Uuid;

macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "the names are those of Kafka's ACLs")]
        #[repr(i8)]
        pub enum $name { $($variant = $code,)* }

        impl $name {
            /// All variants, ordered by code.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The code used in requests and metadata records.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The variant with this code, or `None` if the code is unknown.
            #[must_use]
            pub const fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The name that Kafka's tools print and accept.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// Parses a name, ignoring case, underscores and hyphens.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                let plain = |text: &str| text.replace(['_', '-'], "").to_ascii_uppercase();
                Self::ALL.iter().copied().find(|one| plain(one.name()) == plain(name))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

codes! {
    /// An operation that an ACL allows or denies; Kafka's `AclOperation`.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

codes! {
    /// The type of resource that an ACL protects.
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

codes! {
    /// How an ACL's resource name is matched: exactly or as a prefix.
    PatternType {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// Whether an ACL allows or denies its operation.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// The fixed name of the cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The wildcard: a literal pattern with this name matches every resource.
pub const EVERY_NAME: &str = "*";

/// An ACL as stored in the metadata log. The fields hold raw codes, so unknown ones are preserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl {
    /// The id of the ACL in the metadata log.
    pub id: Uuid,
    /// The code of a [`ResourceType`].
    pub resource_type: i8,
    /// Name or prefix of the resource.
    pub resource_name: String,
    /// The code of a [`PatternType`].
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client host: an IP address, `*`, or a CIDR block from `metadata.version` level 32 on.
    pub host: String,
    /// The code of an [`Operation`].
    pub operation: i8,
    /// The code of a [`Permission`].
    pub permission: i8,
}

impl std::fmt::Display for Acl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        fn text<T: ToString>(from_code: fn(i8) -> Option<T>, code: i8) -> String {
            from_code(code).map_or_else(|| code.to_string(), |known| known.to_string())
        }
        let Self { resource_name, principal, host, .. } = self;
        let permission = text(Permission::from_code, self.permission);
        let operation = text(Operation::from_code, self.operation);
        let kind = text(ResourceType::from_code, self.resource_type);
        let pattern = text(PatternType::from_code, self.pattern_type);
        write!(
            f,
            "{permission} {operation} to {principal} from {host} on {pattern} {kind} {resource_name}"
        )
    }
}

/// A resource on which an operation is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A topic, by name.
    Topic(&'a str),
    /// A group of any type, by id.
    Group(&'a str),
    /// The cluster.
    Cluster,
    /// A transactional id.
    TransactionalId(&'a str),
    /// A delegation token, by id.
    DelegationToken(&'a str),
    /// The owner of delegation tokens, such as `User:alice`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource type.
    #[must_use]
    pub const fn kind(self) -> ResourceType {
        match self {
            Self::Topic(_) => ResourceType::Topic,
            Self::Group(_) => ResourceType::Group,
            Self::Cluster => ResourceType::Cluster,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
            Self::DelegationToken(_) => ResourceType::DelegationToken,
            Self::User(_) => ResourceType::User,
        }
    }

    /// The name that ACL patterns are matched against.
    #[must_use]
    pub const fn name(self) -> &'a str {
        match self {
            Self::Topic(name)
            | Self::Group(name)
            | Self::TransactionalId(name)
            | Self::DelegationToken(name)
            | Self::User(name) => name,
            Self::Cluster => CLUSTER_NAME,
        }
    }

    /// Builds a resource from its type and name. The name of a cluster resource is ignored.
    #[must_use]
    pub const fn new(kind: ResourceType, name: &'a str) -> Self {
        match kind {
            ResourceType::Topic => Self::Topic(name),
            ResourceType::Group => Self::Group(name),
            ResourceType::Cluster => Self::Cluster,
            ResourceType::TransactionalId => Self::TransactionalId(name),
            ResourceType::DelegationToken => Self::DelegationToken(name),
            ResourceType::User => Self::User(name),
        }
    }
}
