//! Has the functions of the request path linked side by side (`hot-text.ld`, written by `scripts/hot-text`).
//!
//! A thread that is woken for one small request finds the processor's address translations gone, and pays for every page
//! of code that it enters. Only speed depends on the script: a linker that does not take it links without.

use std::env;
use std::io::Write;
use std::process::{Command, Stdio};

fn main() {
    println!("cargo::rerun-if-changed=hot-text.ld");
    let argument = format!("-T{}/hot-text.ld", variable("CARGO_MANIFEST_DIR"));
    if variable("PROFILE") == "release" && links_with(&argument) == Some(true) {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
}

/// Whether the linker of this build makes an empty program with `argument`: lld and GNU ld do, gold does not.
fn links_with(argument: &str) -> Option<bool> {
    let mut rustc = Command::new(variable("RUSTC"))
        .args(["-", "--target", &variable("TARGET"), "--out-dir", &variable("OUT_DIR")])
        .args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={argument}"))
        .stdin(Stdio::piped())
        .spawn()
        .ok()?;
    rustc.stdin.take()?.write_all(b"fn main() {}").ok()?;
    Some(rustc.wait().ok()?.success())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
