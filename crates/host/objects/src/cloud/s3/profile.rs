//! Detects credentials in the shared files of the AWS SDKs, which are not supported.

use std::path::{Path, PathBuf};

use crate::cloud::Environment;
use crate::cloud::credentials::read_file;

/// The variable that names each file, and its default below the home directory.
const FILES: [(&str, &str); 2] =
    [("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"), ("AWS_CONFIG_FILE", ".aws/config")];

/// The settings that give a profile an identity.
const IDENTITY_KEYS: [&str; 6] = [
    "aws_access_key_id",
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
    "login_session",
];

const REMEDY: &str = "set rsm.config.storage.aws.credentials.file, or select the role of the \
    container or instance with rsm.config.storage.aws.credentials.provider.class";

/// Rejects the profile that the AWS SDKs would use, unless it has no identity.
pub(super) fn check(environment: &Environment) -> Result<(), String> {
    let selector = environment.first_of(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
    let profile = selector.and_then(|name| environment.get(name)).map_or("default", str::trim);
    let rejection =
        |name| format!("{name} is set, but AWS profiles are not supported; unset it, {REMEDY}");
    let mut is_found = profile == "default";
    for (variable, default) in FILES {
        let named = environment.get(variable).map(PathBuf::from);
        let is_named = named.is_some();
        let Some(path) = named.or_else(|| Some(Path::new(environment.get("HOME")?).join(default)))
        else {
            continue;
        };
        let text = match read_file(&path) {
            Err(_) if is_named => return Err(rejection(variable)),
            text => text.unwrap_or_default(),
        };
        let Some(has_identity) = has_identity(&text, profile) else { continue };
        is_found = true;
        if has_identity {
            if let Some(name) = selector.or(is_named.then_some(variable)) {
                return Err(rejection(name));
            }
            return Err(format!(
                "{} has credentials, but AWS profiles are not supported; {REMEDY}",
                path.display()
            ));
        }
    }
    if !is_found && let Some(name) = selector {
        return Err(rejection(name));
    }
    Ok(())
}

/// Returns `None` if the file lacks the profile.
fn has_identity(text: &str, profile: &str) -> Option<bool> {
    let (mut found, mut is_inside) = (None, false);
    for line in text.lines().map(str::trim) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = name.trim().trim_start_matches("profile ").trim() == profile;
        }
        if is_inside {
            let key = line.split('=').next().unwrap_or_default().trim().to_ascii_lowercase();
            *found.get_or_insert(false) |= IDENTITY_KEYS.contains(&key.as_str());
        }
    }
    found
}
