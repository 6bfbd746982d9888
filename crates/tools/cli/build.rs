//! Finds the commit of the source. Only this crate depends on it, so a new commit recompiles no library.
#![allow(clippy::disallowed_methods, reason = "a build script reads its environment")]

use std::path::Path;
use std::process::Command;

/// `git archive` replaces this text with the commit; see `.gitattributes`.
const ARCHIVED: &str = "$Format:%H$";
const DIGITS: usize = 8;
const ROOT: &str = "../../..";
/// An uncommitted change to one of these marks the build as modified.
const SOURCES: [&str; 3] = ["Cargo.lock", "Cargo.toml", "crates"];

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let commit = match std::env::var("SOURCE_COMMIT").ok().filter(|given| !given.is_empty()) {
        Some(given) => abbreviate(&given).or_else(|| {
            println!("cargo::error=SOURCE_COMMIT={given:?} is not a Git commit hash");
            None
        }),
        None => from_git().or_else(|| abbreviate(ARCHIVED)),
    };
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit.unwrap_or_default());
}

fn abbreviate(hash: &str) -> Option<String> {
    let is_hash = hash.len() >= 7 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| hash.chars().take(DIGITS).collect())
}

fn from_git() -> Option<String> {
    // A copy of the source inside another repository must not get that repository's commit.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    let commit = abbreviate(&git(&["rev-parse", "HEAD"])?)?;
    let refs =
        ["HEAD", "refs/heads", "reftable"].map(|name| git(&["rev-parse", "--git-path", name]));
    for name in refs.iter().flatten().map(String::as_str).chain(SOURCES) {
        let path = Path::new(ROOT).join(name);
        // Cargo treats a missing path as always changed.
        if path.exists() {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "--"];
    let is_clean = git(&[&status[..], &SOURCES].concat())?.is_empty();
    Some(if is_clean { commit } else { format!("{commit}.modified") })
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
