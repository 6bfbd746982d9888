//! Remembers how each controller last responded, so that a starting node can say why it waits, and a stopping
//! node knows when waiting is useless.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_raft::{Address, Voter};
use ottla_runtime::rpc::CallError;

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

/// What a node knows about a quorum in which too few voters respond for a majority.
pub(crate) struct Outage {
    /// The voters that have closed or refused a connection. A silent voter may also be paused or cut off.
    pub(crate) stopped: Vec<BrokerId>,
    /// Whether the stopped voters alone prevent a majority.
    pub(crate) has_majority_stopped: bool,
    /// Whether there are several voters. No request is in flight to a standby, so it can stop unnoticed.
    pub(crate) has_standbys: bool,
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

    /// Returns the outage, if the last requests to so many voters failed that the others are no majority.
    pub(crate) fn outage(&self) -> Option<Outage> {
        let voters = self.state.try_voters()?;
        let contacts = self.state.contacts();
        let voters_with = |matches: fn(&LastContact) -> bool| -> Vec<BrokerId> {
            let is_match = |voter: &&Voter| {
                voter
                    .endpoints
                    .iter()
                    .filter_map(|it| contacts.get(&Address::from(it)))
                    .any(matches)
            };
            voters.iter().filter(is_match).map(|it| it.key.id).collect()
        };
        let count = voters.iter().count();
        let prevent_majority = |absent: &[BrokerId]| count - absent.len() < voters.majority();
        let stopped = voters_with(|contact| contact.has_closed);
        let failing = voters_with(|contact| contact.result.is_err());
        if !prevent_majority(&failing) {
            return None;
        }
        Some(Outage {
            has_majority_stopped: prevent_majority(&stopped),
            has_standbys: count > 1,
            stopped,
        })
    }
}
