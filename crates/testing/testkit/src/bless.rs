//! Committed files that tests regenerate on request.

/// Whether `OTTLA_BLESS=1` tells tests to rewrite their expected output.
#[must_use]
pub fn is_requested() -> bool {
    std::env::var_os("OTTLA_BLESS").is_some_and(|value| value == "1")
}

/// Compares the page at `path` with `generated`, or rewrites it on request.
///
/// # Panics
/// If the page differs, or cannot be written.
#[track_caller]
#[allow(clippy::disallowed_methods, reason = "rewrites a page on the developer's request")]
pub fn assert_page(path: &str, generated: &str) {
    if is_requested() {
        std::fs::write(path, generated).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(committed == generated, "{path} is out of date; run `make docs`");
}
