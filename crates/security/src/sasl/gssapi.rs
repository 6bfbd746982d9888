//! GSSAPI (RFC 4752) with Kerberos: a ticket, then a word about what protects the connection, which is nothing but TLS.

use super::{Directory, Login, Mechanism, Refusal, Step};
use crate::kerberos::Context;
use crate::kerberos::kdc::Ticket;

const MECHANISM: Mechanism = Mechanism::Gssapi;

/// What either side offers or takes: the first byte says no protection, the others for how many bytes.
const NO_LAYER: u8 = 1;
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];
const CHOICE: [u8; 4] = [NO_LAYER, 0, 0, 0];

/// The server's side.
#[derive(Debug, Default)]
pub(super) enum Server {
    #[default]
    Begun,
    /// The client makes sure of the service, and says nothing then.
    Proven(String, Context),
    Offered(String, Context),
}

impl Server {
    pub(super) fn step(
        &mut self,
        message: &[u8],
        directory: &dyn Directory,
    ) -> Result<Step, Refusal> {
        match std::mem::take(self) {
            Self::Begun => {
                let accepted = directory
                    .ticket(message)
                    .map_err(|error| Refusal::credentials(format!("{MECHANISM}: {error}")))?;
                match accepted.proof {
                    Some(proof) => {
                        *self = Self::Proven(accepted.user, accepted.context);
                        Ok(Step::Continue(proof))
                    }
                    None => Ok(self.offer(accepted.user, accepted.context)),
                }
            }
            Self::Proven(user, context) if message.is_empty() => Ok(self.offer(user, context)),
            Self::Proven(..) => Err(Refusal::malformed(MECHANISM, "expected an empty message")),
            Self::Offered(user, context) => {
                let choice = context.verify(message);
                let choice =
                    choice.map_err(|error| Refusal::malformed(MECHANISM, &error.to_string()))?;
                // A name follows, as which the client wants to act. It is who it is.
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
        *self = Self::Offered(user, context);
        Step::Continue(offer)
    }
}

/// The client's side.
#[derive(Debug)]
pub(super) struct Client {
    first: Vec<u8>,
    context: Context,
    /// As whom.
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

    pub(super) fn step(&mut self, answer: &[u8]) -> Result<Option<Vec<u8>>, String> {
        if self.has_chosen {
            return if answer.is_empty() {
                Ok(None)
            } else {
                Err("the server sent an unexpected message after the exchange".to_owned())
            };
        }
        // Nobody but the service can sign this.
        let offer = self.context.verify(answer);
        let offer = offer.map_err(|error| format!("failed to authenticate the server: {error}"))?;
        if offer.first().is_none_or(|layers| layers & NO_LAYER == 0) {
            return Err("the server requires a GSSAPI security layer; use TLS".to_owned());
        }
        self.has_chosen = true;
        Ok(Some(self.context.sign(&[&CHOICE[..], self.name.as_bytes()].concat())))
    }
}
