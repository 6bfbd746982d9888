//! The fields `Broker::groups` and `Broker::transactions`, which show the running shards as their released types.

use std::marker::PhantomData;
use std::sync::Arc;

use ottla_coordinator::{
    Command, GroupShard, Machine, Response, TransactionShard, TxnCommand, TxnResponse,
};
use ottla_runtime::wait::Promise;

use crate::Context;
use crate::coordinator::Coordinators;

/// The group coordinator's shards on this broker.
pub type Groups = Shards<GroupShard>;

/// The transaction coordinator's shards on this broker.
pub type Transactions = Shards<TransactionShard>;

/// All shards of one coordinator on this broker.
pub struct Shards<M: Machine> {
    coordinators: Arc<Coordinators>,
    machine: PhantomData<M>,
}

impl<M: Machine> Shards<M> {
    pub(crate) fn new(coordinators: &Arc<Coordinators>) -> Self {
        Self { coordinators: Arc::clone(coordinators), machine: PhantomData }
    }
}

macro_rules! released_methods {
    ($coordinator:ident: $Shard:ident, $Command:ident, $Response:ident) => {
        impl Shards<$Shard> {
            /// Returns the partition indexes of this broker's shards.
            #[must_use]
            pub fn indexes(&self) -> Vec<i32> {
                self.coordinators.$coordinator().indexes()
            }

            /// Returns the partition indexes of the shards that are loaded.
            #[must_use]
            pub fn loaded_indexes(&self) -> Vec<i32> {
                self.coordinators.$coordinator().loaded_indexes()
            }

            /// Calls `inspect` on each loaded shard in turn and collects the results.
            pub fn look<T>(&self, mut inspect: impl FnMut(&$Shard) -> T) -> Vec<T> {
                self.coordinators.$coordinator().inspect(|live| inspect($Shard::from_ref(live)))
            }

            /// Submits a client's command to the shard with this index.
            pub fn submit(
                &self,
                ctx: &Context<'_>,
                index: i32,
                command: $Command,
            ) -> Arc<Promise<$Response>> {
                let promise = Promise::new();
                let released = Arc::clone(&promise);
                // Completing under the source promise's lock is safe: only the shard holds the source.
                ctx.submit_to(self.coordinators.$coordinator(), index, command.into_live())
                    .on_complete(move |live| promise.complete($Response::from_live(live.clone())));
                released
            }
        }
    };
}

released_methods!(groups: GroupShard, Command, Response);
released_methods!(transactions: TransactionShard, TxnCommand, TxnResponse);
