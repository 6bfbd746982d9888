//! The released methods of the metadata quorum.

use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_metadata::{Command, CommandContext, ControllerCommand};
use ottla_protocol::ids::Now;
use ottla_rpc::CommandResult;
use ottla_runtime::wait::{Promise, Waiter};

use crate::Broker;
use crate::quorum::{MetadataQuorum, OpenQuorum, QuorumError};

impl MetadataQuorum {
    #[doc(hidden)]
    #[deprecated(note = "use `Broker::open`")]
    pub fn open(
        open: OpenQuorum,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<Self, QuorumError> {
        Self::open_standalone(open, config, now)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `handle_command`")]
    pub fn submit(
        &self,
        _broker: &Broker,
        command: Command,
        context: &mut CommandContext<'_>,
    ) -> Arc<Promise<CommandResult>> {
        self.handle_command(command, context)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `read_log`")]
    pub fn fetch(
        &self,
        _broker: &Broker,
        fetch: &crate::quorum::LogFetch,
        now: Now,
        waiter: Option<&Arc<Waiter>>,
    ) -> crate::quorum::LogRead {
        self.read_log(fetch, now, waiter)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `step_down`")]
    pub fn resign(&self, _broker: &Broker) {
        self.step_down();
    }
}
