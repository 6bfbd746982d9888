//! The version of the running kernel.

use std::sync::LazyLock;

static VERSION: LazyLock<(u32, u32)> =
    LazyLock::new(|| parse(rustix::system::uname().release().to_str().unwrap_or_default()));

/// The major and the minor version; 0 for a part that is not a number.
pub(super) fn version() -> (u32, u32) {
    *VERSION
}

fn parse(release: &str) -> (u32, u32) {
    let mut parts = release.split(|char: char| !char.is_ascii_digit());
    let mut number = || parts.next().and_then(|part| part.parse().ok()).unwrap_or(0);
    (number(), number())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_may_have_any_suffix() {
        let releases = ["5.10.0-32-amd64", "4.14.355-275.amzn2.x86_64", "6.12-rc1", "6.1+", ""];
        assert_eq!(releases.map(parse), [(5, 10), (4, 14), (6, 12), (6, 1), (0, 0)]);
    }
}
