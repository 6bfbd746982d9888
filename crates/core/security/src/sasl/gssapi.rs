//! SASL/GSSAPI (RFC 4752): Kerberos authentication, then the negotiation of a security layer. No
//! layer is ever selected, so only TLS protects the connection.

use super::{Directory, Login, Mechanism, Refusal, Step};
use crate::kerberos::Context;
use crate::kerberos::kdc::Ticket;

const MECHANISM: Mechanism = Mechanism::Gssapi;

/// The bit for "no security layer". A negotiation message has one byte of layer bits and three
/// bytes for the maximum message size.
const NO_LAYER: u8 = 1;
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];
const CHOICE: [u8; 4] = [NO_LAYER, 0, 0, 0];

/// The server state of a GSSAPI exchange.
#[derive(Debug, Default)]
pub(super) enum Server {
    #[default]
    Initial,
    /// The server has sent the AP-REP for mutual authentication, and expects an empty message.
    ApRepSent(String, Context),
    LayersOffered(String, Context),
}

impl Server {
    pub(super) fn step(
        &mut self,
        message: &[u8],
        directory: &dyn Directory,
    ) -> Result<Step, Refusal> {
        match std::mem::take(self) {
            Self::Initial => {
                let accepted = directory
                    .ticket(message)
                    .map_err(|error| Refusal::credentials(format!("{MECHANISM}: {error}")))?;
                match accepted.proof {
                    Some(proof) => {
                        *self = Self::ApRepSent(accepted.user, accepted.context);
                        Ok(Step::Continue(proof))
                    }
                    None => Ok(self.offer(accepted.user, accepted.context)),
                }
            }
            Self::ApRepSent(user, context) if message.is_empty() => Ok(self.offer(user, context)),
            Self::ApRepSent(..) => Err(Refusal::malformed(MECHANISM, "expected an empty message")),
            Self::LayersOffered(user, context) => {
                let choice = context.verify(message);
                let choice =
                    choice.map_err(|error| Refusal::malformed(MECHANISM, &error.to_string()))?;
                // The authorization id in the message is ignored: the ticket determines the user.
                match choice.first() {
                    Some(&NO_LAYER) => Ok(Step::Done(Vec::new(), Login::of(&user))),
                    _ => Err(Refusal::malformed(
                        MECHANISM,
                        "the client requested a GSSAPI security layer; use TLS",
                    )),
                }
            }
        }
    }

    fn offer(&mut self, user: String, mut context: Context) -> Step {
        let offer = context.sign(&OFFER);
        *self = Self::LayersOffered(user, context);
        Step::Continue(offer)
    }
}

/// The client state of a GSSAPI exchange.
#[derive(Debug)]
pub(super) struct Client {
    first: Vec<u8>,
    context: Context,
    /// The client's principal, which it sends as the authorization id.
    name: String,
    has_chosen: bool,
}

impl Client {
    pub(super) fn new(ticket: &Ticket, seed: &str, now_ms: i64) -> Result<Self, String> {
        let presented = ticket.present((now_ms / 1000, seed));
        let (first, context) = presented.map_err(|error| error.to_string())?;
        Ok(Self { first, context, name: ticket.client.to_string(), has_chosen: false })
    }

    pub(super) fn first(&self) -> Vec<u8> {
        self.first.clone()
    }

    pub(super) fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        if self.has_chosen {
            return if challenge.is_empty() {
                Ok(None)
            } else {
                Err("the server sent an unexpected message after the exchange".to_owned())
            };
        }
        // A valid signature authenticates the server: only the service can obtain the key.
        let offer = self.context.verify(challenge);
        let offer = offer.map_err(|error| format!("failed to authenticate the server: {error}"))?;
        if offer.first().is_none_or(|layers| layers & NO_LAYER == 0) {
            return Err("the server requires a GSSAPI security layer; use TLS".to_owned());
        }
        self.has_chosen = true;
        Ok(Some(self.context.sign(&[&CHOICE[..], self.name.as_bytes()].concat())))
    }
}
