//! SASL/OAUTHBEARER (RFC 7628); Kafka's `OAuthBearerSaslServer` and `OAuthBearerSaslClient`.

use super::{Directory, Login, Mechanism, Refusal, Step};

const MECHANISM: Mechanism = Mechanism::OauthBearer;

/// The error challenge for an invalid token. Authentication fails once the client has acknowledged
/// it with one byte.
const INVALID: &str = "{\"status\":\"invalid_token\"}";

/// The server state of an OAUTHBEARER exchange.
#[derive(Debug, Default)]
pub(super) struct Server {
    /// Why the token was rejected; set until the client acknowledges the error challenge.
    rejection: Option<String>,
}

impl Server {
    pub(super) fn rejection(&self) -> Option<&str> {
        self.rejection.as_deref()
    }

    pub(super) fn step(
        &mut self,
        message: &[u8],
        directory: &dyn Directory,
    ) -> Result<Step, Refusal> {
        if let Some(reason) = self.rejection.take() {
            return Err(Refusal { message: Some(INVALID.to_owned()), reason });
        }
        let (authorization_id, token) =
            read(message).map_err(|what| Refusal::malformed(MECHANISM, what))?;
        let bearer = match directory.bearer(token) {
            Ok(bearer) => bearer,
            Err(error) => {
                self.rejection = Some(error.to_string());
                return Ok(Step::Continue(INVALID.as_bytes().to_vec()));
            }
        };
        if !authorization_id.is_empty() && authorization_id != bearer.user {
            let user = &bearer.user;
            let message = format!(
                "Authentication failed: Client requested an authorization id ({authorization_id}) that \
                 is different from the token's principal name ({user})"
            );
            let reason = format!("{user} requested the authorization ID {authorization_id}");
            return Err(Refusal { message: Some(message), reason });
        }
        let login = Login { expires_ms: Some(bearer.expires_ms), ..Login::of(&bearer.user) };
        Ok(Step::Done(Vec::new(), login))
    }
}

/// Returns the authorization id and the token of the client's first message:
///
/// `n,[a=AUTHORIZATION ID],^Aauth=Bearer TOKEN^A[NAME=VALUE^A]...^A`
fn read(message: &[u8]) -> Result<(&str, &str), &'static str> {
    let text = str::from_utf8(message).map_err(|_| "invalid UTF-8")?;
    let text = text.strip_prefix("n,").ok_or("expected the prefix n,")?;
    let (id, text) = text.split_once(',').ok_or("unexpected end of message")?;
    let id = if id.is_empty() { id } else { id.strip_prefix("a=").ok_or("expected a=")? };
    let pairs = text.strip_prefix('\x01').and_then(|text| text.strip_suffix("\x01\x01"));
    let mut token = None;
    for pair in pairs.ok_or("invalid terminator")?.split('\x01') {
        let (name, value) = pair.split_once('=').ok_or("expected name=value")?;
        if name == "auth" {
            let (scheme, value) = value.split_once(' ').ok_or("the token is missing")?;
            if !scheme.eq_ignore_ascii_case("bearer") || token.replace(value.trim()).is_some() {
                return Err("expected one bearer token");
            }
        } else if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            return Err("an extension name must contain only letters");
        }
    }
    let token = token.filter(|token| !token.is_empty()).ok_or("the token is missing")?;
    Ok((id, token))
}

/// The client's first message.
pub(super) fn client(token: &str) -> Vec<u8> {
    format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
}
