//! Remembers how each controller last responded, so that a starting node can say why it waits, and a stopping
//! node knows when waiting is useless.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_raft::{Address, Voter};
use ottla_rpc::CallError;

use super::MetadataQuorum;

/// The limit on remembered addresses, well above the size of any quorum.
const ADDRESSES_MAX: usize = 32;

/// The error code of a controller's last response to a fetch or a pre-vote, or why there was no response.
pub(crate) type Contact = Result<ErrorCode, CallError>;

/// The last [`Contact`] with each controller address.
pub(super) type Contacts = BTreeMap<Address, LastContact>;

pub(super) struct LastContact {
    result: Contact,
    /// Whether the controller has closed or refused a connection since its last response. A later timeout does
    /// not clear this, because the address of a stopped container drops all packets.
    has_closed: bool,
}

impl MetadataQuorum {
    /// Records a response's error code, or the failure of the request.
    pub(super) fn record_contact(&self, address: Address, result: Result<i16, &CallError>) {
        let known = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let mut contacts = self.state.contacts();
        if contacts.len() >= ADDRESSES_MAX && !contacts.contains_key(&address) {
            contacts.pop_first();
        }
        let has_closed = match result {
            Ok(_) => false,
            Err(CallError::Refused(_) | CallError::Disconnected(_)) => true,
            Err(CallError::NoAnswer(_)) => contacts.get(&address).is_some_and(|it| it.has_closed),
        };
        let result = result.map(known).map_err(CallError::clone);
        contacts.insert(address, LastContact { result, has_closed });
    }

    /// Returns the last contact with each controller, by address.
    pub(crate) fn contacts(&self) -> Vec<(Address, Contact)> {
        self.state.contacts().iter().map(|(to, last)| (to.clone(), last.result.clone())).collect()
    }

    /// Forgets the contacts. While the quorum works, those with standby controllers become stale.
    pub(crate) fn forget_contacts(&self) {
        self.state.contacts().clear();
    }

    /// Returns the stopped voters, if the others are no majority. A voter that is only silent may be
    /// paused or cut off, and counts only if its broker was fenced before.
    pub(crate) fn stopped_majority(&self) -> Option<Vec<BrokerId>> {
        let voters = self.state.try_voters()?;
        let (image, contacts) = (self.cache.image(), self.state.contacts());
        let has_stopped = |voter: &Voter| {
            let is_fenced = image.broker(voter.key.id).is_some_and(|broker| broker.fenced);
            let mut last = voter.endpoints.iter().filter_map(|it| contacts.get(&Address::from(it)));
            last.any(|it| it.has_closed || (is_fenced && it.result.is_err()))
        };
        let stopped: Vec<_> =
            voters.iter().filter(|it| has_stopped(it)).map(|it| it.key.id).collect();
        (voters.iter().count() - stopped.len() < voters.majority()).then_some(stopped)
    }
}
