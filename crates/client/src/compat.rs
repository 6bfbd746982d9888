//! Released names and paths that have been replaced. Nothing in the workspace uses them.

#![allow(deprecated, missing_docs, reason = "each item forwards to its documented replacement")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::codec::{Message, Request};
use ottla_protocol::records::Record;
use ottla_protocol::{ByteString, ErrorCode};
use ottla_security::{Acl, Filter, Operation, ResourceType};

use crate::admin::groups::CommittedOffset;
use crate::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::admin::reassignments::PartitionReassignment;
use crate::admin::reset::TopicScope;
use crate::admin::share_and_streams::SharePartitionOffset;
use crate::auth::kerberos::{Tickets, User};
use crate::consume::Fetcher;
use crate::failure::{ApiError, Failure, Outcome};
use crate::member::Member;
use crate::produce::{Producer, ProducerConfig};
use crate::transport::Connector;
use crate::{Access, Cluster, Connection, Coordinator, Target, TopicPartition};

/// The items and modules that the crate root re-exports.
pub(crate) mod root {
    use super::*;
    pub use crate::auth::{kerberos, token};

    #[doc(hidden)]
    #[deprecated(note = "use is_retriable")]
    pub fn is_passing(failure: &Failure) -> bool {
        crate::is_retriable(failure)
    }

    #[doc(hidden)]
    #[deprecated(note = "use is_retriable_code")]
    pub fn is_passing_code(code: i16) -> bool {
        crate::is_retriable_code(code)
    }

    #[doc(hidden)]
    #[deprecated(note = "use topic_not_found")]
    pub fn no_topic(name: &str) -> Failure {
        crate::topic_not_found(name)
    }

    #[doc(hidden)]
    #[deprecated(note = "use retry_until")]
    pub async fn until<T>(deadline: Instant, call: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
        crate::retry_until(deadline, call).await
    }

    pub mod acls {
        use crate::admin::acls;
        use crate::compat::*;

        #[doc(hidden)]
        #[deprecated(note = "use admin::acls::ANY_FILTER")]
        pub const EVERY: Filter<'static> = acls::ANY_FILTER;

        #[doc(hidden)]
        #[deprecated(note = "use admin::acls::exact_filter")]
        pub fn exactly(acl: &Acl) -> Filter<'_> {
            acls::exact_filter(acl)
        }

        #[doc(hidden)]
        #[deprecated(note = "use admin::acls::supported_operations")]
        pub const fn operations(kind: ResourceType) -> &'static [Operation] {
            acls::supported_operations(kind)
        }

        #[doc(hidden)]
        #[deprecated(note = "use admin::acls::sort_key")]
        pub fn key(acl: &Acl) -> (i8, &str, i8, &str, i8, &str, i8) {
            acls::sort_key(acl)
        }
    }

    pub mod carrier {
        #[doc(hidden)]
        pub use crate::transport::Connector as Dial;
        #[doc(hidden)]
        pub use crate::transport::Transport as Carrier;

        #[doc(hidden)]
        #[deprecated(note = "use ResponseFuture")]
        pub type Answer<'a> = crate::transport::ResponseFuture<'a>;
    }

    pub mod group {
        pub use crate::admin::groups::{Group, GroupMember};
        use crate::compat::*;

        #[doc(hidden)]
        #[deprecated(note = "use CommittedOffset")]
        pub type Committed = CommittedOffset;

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::commit_offsets")]
        pub type Committer = (i32, ByteString);

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::alter_consumer_group_offsets")]
        pub const ADMINISTRATOR: fn() -> Committer = || (-1, ByteString::new());
    }

    pub mod lag {
        use crate::admin::groups::Group;
        use crate::admin::lag::PartitionLag;
        use crate::compat::*;

        #[doc(hidden)]
        #[deprecated(note = "use PartitionLag")]
        pub type Row = PartitionLag;

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::describe_group_lag")]
        pub async fn rows(cluster: &mut Cluster, group: &Group) -> Outcome<Vec<Row>> {
            cluster.describe_group_lag(group).await
        }
    }

    pub mod offsets {
        #[doc(hidden)]
        pub use crate::admin::offsets::IsolationLevel as Isolation;
        #[doc(hidden)]
        pub use crate::admin::offsets::OffsetSpec as At;
        pub use crate::by_topic;
    }

    pub mod quotas {
        pub use crate::admin::quotas::{Component, Quotas};
        use crate::compat::*;

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::describe_client_quotas")]
        pub async fn describe(
            cluster: &mut Cluster,
            filter: &[(&str, Option<Option<String>>)],
            strict: bool,
        ) -> Outcome<Vec<Quotas>> {
            cluster.describe_client_quotas(filter, strict).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::alter_client_quotas")]
        pub async fn alter(
            cluster: &mut Cluster,
            entity: &[Component],
            changes: &[(String, Option<f64>)],
        ) -> Outcome {
            cluster.alter_client_quotas(entity, changes).await
        }
    }

    pub mod reassignments {
        use crate::compat::*;
        #[doc(hidden)]
        #[deprecated(note = "use PartitionReassignment")]
        pub type Ongoing = PartitionReassignment;
    }

    pub mod reset {
        #[doc(hidden)]
        pub use crate::admin::reset::ResetTarget as To;
        use crate::compat::*;

        #[doc(hidden)]
        #[deprecated(note = "use TopicScope")]
        pub type Scope = TopicScope;

        #[doc(hidden)]
        #[deprecated(note = "use OffsetReset")]
        pub type Move = crate::admin::reset::OffsetReset;

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::apply_offset_reset")]
        pub async fn apply(cluster: &mut Cluster, group: &str, moves: &[Move]) -> Outcome {
            cluster.apply_offset_reset(group, moves).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::resolve_scopes")]
        pub async fn partitions(
            cluster: &mut Cluster,
            group: &str,
            scopes: &[Scope],
        ) -> Outcome<Vec<TopicPartition>> {
            cluster.resolve_scopes(group, scopes).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::plan_offset_reset")]
        pub async fn plan(
            cluster: &mut Cluster,
            group: &str,
            (scopes, to): (&[Scope], &To),
            from_file: Option<&BTreeMap<TopicPartition, i64>>,
        ) -> Outcome<Vec<Move>> {
            cluster.plan_offset_reset(group, scopes, to, from_file).await
        }
    }

    pub mod tls {
        #[doc(hidden)]
        #[deprecated(note = "use auth::tls::describe_error")]
        pub fn problem(error: &std::io::Error) -> Option<String> {
            crate::auth::tls::describe_error(error)
        }
    }

    pub mod transactions {
        use crate::compat::*;
        use ottla_protocol::messages::describe_transactions_response::TransactionState;
        use ottla_protocol::messages::list_transactions_response::TransactionState as Listed;

        #[doc(hidden)]
        #[deprecated(note = "use ActiveProducer")]
        pub type Found = crate::admin::transactions::ActiveProducer;

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::list_transactions")]
        pub async fn list_all(
            cluster: &mut Cluster,
            state: Option<String>,
            producers: Vec<i64>,
        ) -> Outcome<Vec<(i32, Listed)>> {
            cluster.list_transactions(state, producers).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::describe_transaction")]
        pub async fn describe_one(cluster: &mut Cluster, id: &str) -> Outcome<TransactionState> {
            cluster.describe_transaction(id).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::describe_producers")]
        pub async fn find(
            cluster: &mut Cluster,
            partitions: &[TopicPartition],
            (replica, open): (Option<i32>, bool),
        ) -> Outcome<Vec<Found>> {
            cluster.describe_producers(partitions, replica, open).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::abort_transaction")]
        pub async fn write_abort(cluster: &mut Cluster, found: &Found) -> Outcome {
            cluster.abort_transaction(found).await
        }

        #[doc(hidden)]
        #[deprecated(note = "use ActiveProducer::is_hanging")]
        pub fn hangs(found: &Found) -> bool {
            found.is_hanging()
        }
    }

    pub mod users {
        pub use crate::admin::users::Credential;
        use crate::compat::*;

        #[doc(hidden)]
        #[deprecated(note = "use Cluster::describe_user_scram_credentials")]
        pub async fn describe(
            cluster: &mut Cluster,
            user: Option<&str>,
        ) -> Outcome<Vec<(String, Vec<Credential>)>> {
            cluster.describe_user_scram_credentials(user).await
        }
    }
}

#[doc(hidden)]
#[deprecated(note = "use ApiError")]
pub type Refusal = ApiError;

#[doc(hidden)]
#[deprecated(note = "use ProducerConfig")]
pub type Produce = ProducerConfig;

#[doc(hidden)]
#[deprecated(note = "use decode_embedded")]
pub fn read_blob<M: Message>(bytes: &Bytes) -> Outcome<M> {
    crate::member::decode_embedded(bytes)
}

#[doc(hidden)]
#[deprecated(note = "use parse_timeout")]
pub fn patience(text: &str) -> Result<Duration, String> {
    crate::time::parse_timeout(text)
}

impl Cluster {
    #[doc(hidden)]
    #[deprecated(note = "use call_any")]
    pub async fn any<R: Request>(&mut self, request: &R) -> Outcome<R::Response> {
        self.call_any(request).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use call_any_max")]
    pub async fn any_max<R: Request>(&mut self, request: &R, max: i16) -> Outcome<R::Response> {
        self.call_any_max(request, max).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use call_controller")]
    pub async fn controller<R: Request>(&mut self, request: &R, max: i16) -> Outcome<R::Response> {
        self.call_controller(request, max).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use call_broker")]
    pub async fn broker<R: Request>(
        &mut self,
        id: i32,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        self.call_broker(id, request, max).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use call_coordinator")]
    pub async fn coordinated<R: Request>(
        &mut self,
        (kind, key): (Coordinator, &str),
        request: &R,
        max: i16,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Outcome<R::Response> {
        self.call_coordinator(kind, key, request, max, error_code).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use supports")]
    pub async fn serves<R: Request>(&mut self) -> bool {
        self.supports::<R>().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use broker_not_found")]
    pub fn no_broker(&self, id: i32) -> Failure {
        self.broker_not_found(id)
    }

    #[doc(hidden)]
    #[deprecated(note = "use disconnect_broker")]
    pub fn forget(&mut self, id: i32) {
        self.disconnect_broker(id);
    }

    #[doc(hidden)]
    #[deprecated(note = "use invalidate_coordinator")]
    pub fn forget_coordinator(&mut self, kind: Coordinator, key: &str) {
        self.invalidate_coordinator(kind, key);
    }

    #[doc(hidden)]
    #[deprecated(note = "use describe_acls")]
    pub async fn acls(&mut self, filter: &Filter<'_>) -> Outcome<Vec<Acl>> {
        self.describe_acls(filter).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_consumer_group_offsets")]
    pub async fn committed(
        &mut self,
        group: &str,
    ) -> Outcome<BTreeMap<TopicPartition, CommittedOffset>> {
        self.list_consumer_group_offsets(group).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use commit_offsets")]
    pub async fn commit(
        &mut self,
        group: &str,
        (generation, member): (i32, ByteString),
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Outcome {
        self.commit_offsets(group, generation, member, offsets).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use delete_consumer_group_offsets")]
    pub async fn delete_offsets(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, i16>> {
        self.delete_consumer_group_offsets(group, partitions).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_share_group_offsets")]
    pub async fn shared_offsets(
        &mut self,
        group: &str,
    ) -> Outcome<BTreeMap<TopicPartition, SharePartitionOffset>> {
        self.list_share_group_offsets(group).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_offsets")]
    pub async fn offsets(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<BTreeMap<TopicPartition, Option<i64>>> {
        self.list_offsets(wanted, isolation).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_offsets_partial")]
    pub async fn offsets_each(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<(BTreeMap<TopicPartition, Option<i64>>, BTreeMap<TopicPartition, i16>)> {
        self.list_offsets_partial(wanted, isolation).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_offsets_at")]
    pub async fn offsets_at(
        &mut self,
        partitions: &[TopicPartition],
        at: OffsetSpec,
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        self.list_offsets_at(partitions, at).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_log_end_offsets")]
    pub async fn log_ends(
        &mut self,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        self.list_log_end_offsets(broker, partitions).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use list_partition_reassignments")]
    pub async fn reassignments(
        &mut self,
    ) -> Outcome<BTreeMap<TopicPartition, PartitionReassignment>> {
        self.list_partition_reassignments().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use alter_partition_reassignments")]
    pub async fn reassign(
        &mut self,
        wanted: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
        may_change_factor: bool,
    ) -> Outcome<Vec<(TopicPartition, Failure)>> {
        self.alter_partition_reassignments(wanted, may_change_factor).await
    }
}

impl Connection {
    #[doc(hidden)]
    #[deprecated(note = "use supports")]
    pub fn serves<R: Request>(&self) -> bool {
        self.supports::<R>()
    }
}

impl Target {
    #[doc(hidden)]
    #[deprecated(note = "use with_access")]
    pub fn with(self, access: Access) -> Self {
        self.with_access(access)
    }
}

impl Access {
    #[doc(hidden)]
    #[deprecated(note = "use with_connector")]
    pub fn by(dial: Arc<dyn Connector>) -> Self {
        Self::with_connector(dial)
    }

    #[doc(hidden)]
    #[deprecated(note = "use describe_login")]
    pub fn who(&self) -> Option<String> {
        self.describe_login()
    }
}

impl Failure {
    #[doc(hidden)]
    #[deprecated(
        note = "exit codes belong to the program; match on the failure, or use is_not_found"
    )]
    pub fn exit_code(&self) -> u8 {
        match self {
            _ if self.is_not_found() => 4,
            Self::Usage(_) => 2,
            Self::Unreachable(_) => 3,
            Self::OutputClosed => 0,
            Self::Signal(number) => 128 + number,
            _ => 1,
        }
    }
}

impl ApiError {
    #[doc(hidden)]
    #[deprecated(note = "use error_code")]
    pub fn known(&self) -> Option<ErrorCode> {
        self.error_code()
    }

    #[doc(hidden)]
    #[deprecated(note = "use message_with_fallback")]
    pub fn words(&self) -> String {
        self.message_with_fallback()
    }
}

impl TopicScope {
    #[doc(hidden)]
    #[deprecated(note = "use whole_topic")]
    pub fn of(topic: String) -> Self {
        Self::whole_topic(topic)
    }

    #[doc(hidden)]
    #[deprecated(note = "use single_partition")]
    pub fn one(&self) -> Option<TopicPartition> {
        self.single_partition()
    }
}

impl Producer {
    #[doc(hidden)]
    #[deprecated(note = "use append")]
    pub async fn add(
        &mut self,
        cluster: &mut Cluster,
        (topic, partition): (&str, Option<i32>),
        record: Record<'_>,
    ) -> Outcome {
        self.append(cluster, topic, partition, record).await
    }
}

impl Fetcher {
    #[doc(hidden)]
    #[deprecated(note = "use remove_finished")]
    pub fn forget(&mut self, is_done: impl Fn(&TopicPartition, i64) -> bool) {
        self.remove_finished(is_done);
    }
}

impl Member {
    #[doc(hidden)]
    #[deprecated(note = "use poll_heartbeat")]
    pub async fn beat(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        self.poll_heartbeat(cluster).await
    }
}

impl User {
    #[doc(hidden)]
    #[deprecated(note = "use from_keytab")]
    pub fn of_keytab(
        path: Option<&str>,
        principal: &str,
        service: Option<&str>,
        tickets: Arc<Tickets>,
    ) -> Self {
        Self::from_keytab(path, principal, service, tickets)
    }

    #[doc(hidden)]
    #[deprecated(note = "use from_cache")]
    pub fn of_cache(
        path: Option<&str>,
        service: Option<&str>,
        tickets: Arc<Tickets>,
    ) -> Result<Self, String> {
        Self::from_cache(path, service, tickets)
    }

    #[doc(hidden)]
    #[deprecated(note = "use clear_tickets")]
    pub fn refused(&self) {
        self.clear_tickets();
    }
}
