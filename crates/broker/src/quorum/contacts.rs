//! Remembers how each controller last responded, so that a starting node can say why it waits.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_raft::Address;
use ottla_rpc::CallError;

use super::MetadataQuorum;

/// The limit on remembered addresses, well above the size of any quorum.
const ADDRESSES_MAX: usize = 32;

/// The error code of a controller's last response to a fetch or a pre-vote, or why there was no response.
pub(crate) type Contact = Result<ErrorCode, CallError>;

/// The last [`Contact`] with each controller address.
pub(super) type Contacts = BTreeMap<Address, Contact>;

impl MetadataQuorum {
    /// Records a response's error code, or the failure of the request.
    pub(super) fn record_contact(&self, address: Address, result: Result<i16, &CallError>) {
        let known = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let mut contacts = self.state.contacts();
        if contacts.len() >= ADDRESSES_MAX && !contacts.contains_key(&address) {
            contacts.pop_first();
        }
        contacts.insert(address, result.map(known).map_err(CallError::clone));
    }

    /// Returns the last contact with each controller, by address.
    pub(crate) fn contacts(&self) -> Vec<(Address, Contact)> {
        self.state.contacts().clone().into_iter().collect()
    }
}
