//! Reads the passwords in a directory of `ottla container secrets`.
//!
//! The PLAIN passwords exist only in their users' client files, so that one edit changes both ends.

use std::io::ErrorKind;
use std::path::Path;

use crate::client::text_file;
use crate::failure::{Failure, Outcome, file_error};
use crate::secrets::{ADMIN, NODE_USER, PLAIN_FILE, PLAIN_USER};

/// The initial password of [`ADMIN`]. This file is written last; its presence marks the directory as complete.
pub(super) const PASSWORD: &str = "password";
/// The client configuration of [`NODE_USER`].
pub(super) const NODE_FILE: &str = "node.conf";

/// The passwords in a secrets directory.
pub(super) struct GeneratedUsers {
    pub(super) admin: String,
    /// `None` in a directory of an earlier release, whose nodes authenticate as [`ADMIN`].
    pub(super) node: Option<String>,
    /// `None` if the operator has deleted the user's file.
    pub(super) plain: Option<String>,
}

impl GeneratedUsers {
    pub(super) fn read(dir: &Path) -> Outcome<Self> {
        let path = dir.join(PASSWORD);
        let admin = text_file::read(&path).map_err(|error| file_error(&path, &error))?;
        let admin = checked(admin.trim(), &path)?;
        let node = password_in(&dir.join(NODE_FILE), NODE_USER)?;
        let plain = password_in(&dir.join(PLAIN_FILE), PLAIN_USER)?;
        // Treating this as an earlier release's directory would make a revoked password of `admin` valid again.
        if node.is_none() && (plain.is_some() || dir.join(NODE_FILE).exists()) {
            return Err(Failure::Failed(format!(
                "{} is missing or lacks sasl.username={NODE_USER}; restore it, because the nodes \
                 authenticate with its sasl.password",
                dir.join(NODE_FILE).display()
            )));
        }
        Ok(Self { admin, node, plain })
    }
}

/// The startup note for a directory without [`NODE_FILE`].
pub(super) fn shared_note() -> String {
    format!(
        "the secrets have no {NODE_FILE}, so the nodes authenticate as {ADMIN}, and the file \
         `{PASSWORD}` stays valid for PLAIN; see docs/reference/security.md#revoke-a-password"
    )
}

/// The password in a librdkafka file; `None` if the file does not exist or is for another user.
fn password_in(path: &Path, user: &str) -> Outcome<Option<String>> {
    let text = match text_file::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(file_error(path, &error)),
    };
    if value(&text, "sasl.username") != Some(user) {
        return Ok(None);
    }
    checked(value(&text, "sasl.password").unwrap_or_default(), path).map(Some)
}

fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs.rfind(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
}

fn checked(password: &str, path: &Path) -> Outcome<String> {
    if password.is_empty() {
        return Err(Failure::Failed(format!(
            "{} has no password; write one to it",
            path.display()
        )));
    }
    Ok(password.to_owned())
}
