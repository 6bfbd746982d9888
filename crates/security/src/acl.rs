//! The parts of an access rule (KIP-11, 290), with the numbers that they have on the wire and on disk.

use ottla_protocol::Uuid;

macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "the names are those of Kafka's ACLs")]
        #[repr(i8)]
        pub enum $name { $($variant = $code,)* }

        impl $name {
            /// All of them, by number.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its number.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The one with this number.
            #[must_use]
            pub const fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Its name as Kafka's tools print and take it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// The one with this name, in any case and with or without its underscores.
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
    /// What somebody wants to do.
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
    /// The kind of thing that an operation is about.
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
    /// How the name in a rule stands for names.
    PatternType {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// What a rule says.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// The only name of a resource of type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// In a literal pattern: every name.
pub const EVERY_NAME: &str = "*";

/// One access rule, as the metadata log has it. Numbers that are not known here are kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl {
    /// Its id.
    pub id: Uuid,
    /// A [`ResourceType`].
    pub resource_type: i8,
    /// Name or prefix of the resource.
    pub resource_name: String,
    /// A [`PatternType`].
    pub pattern_type: i8,
    /// Such as `User:alice`.
    pub principal: String,
    /// Address, `*`, or from metadata.version 32 a CIDR block.
    pub host: String,
    /// An [`Operation`].
    pub operation: i8,
    /// A [`Permission`].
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

/// Something that an operation is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A topic by its name.
    Topic(&'a str),
    /// A group of any kind by its id.
    Group(&'a str),
    /// The cluster.
    Cluster,
    /// A transactional id.
    TransactionalId(&'a str),
    /// A delegation token by its id.
    DelegationToken(&'a str),
    /// A user, such as `User:alice`, whose tokens are asked for.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// Its kind.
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

    /// Its name.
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

    /// The one of this kind with this name.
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
