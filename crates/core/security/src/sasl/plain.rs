//! SASL/PLAIN (RFC 4616); Kafka's `PlainSaslServer`.

use super::{Directory, Login, Refusal, Step};

/// Verifies the client's message: `[authorization id] NUL user NUL password`.
pub(super) fn server(message: &[u8], directory: &dyn Directory) -> Result<Step, Refusal> {
    let reject = |message: String, reason: &str| {
        Err(Refusal { message: Some(message), reason: format!("PLAIN: {reason}") })
    };
    let parts: Vec<&[u8]> = message.split(|byte| *byte == 0).collect();
    let [authorization_id, user, password] = parts.as_slice() else {
        let got = parts.len();
        let message = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {got}");
        return reject(message, "expected three NUL-separated fields");
    };
    for (part, name) in [(user, "username"), (password, "password")] {
        if part.is_empty() {
            let message = format!("Authentication failed: {name} not specified");
            return reject(message, "the user or the password is empty");
        }
    }
    let (id, user) = (String::from_utf8_lossy(authorization_id), String::from_utf8_lossy(user));
    let known = directory.password(&user);
    // Compare with a decoy for an unknown user, so that timing does not reveal which users exist.
    let is_valid = known.unwrap_or(directory.decoy()).is(password) && known.is_some();
    if !is_valid {
        let message = "Authentication failed: Invalid username or password".to_owned();
        return reject(message, &format!("wrong password or unknown user {user}"));
    }
    if !id.is_empty() && id != user {
        return Err(Refusal::other_id(&user, &id));
    }
    Ok(Step::Done(Vec::new(), Login::of(&user)))
}

/// The client's only message.
pub(super) fn client(user: &str, password: &[u8]) -> Vec<u8> {
    [b"\0", user.as_bytes(), b"\0", password].concat()
}
