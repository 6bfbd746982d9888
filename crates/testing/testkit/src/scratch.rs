//! Directories on the real file system, for tests that need one.

#![allow(clippy::disallowed_methods, reason = "for tests of what is outside the simulated disk")]

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// An empty directory that no other test uses. A second call with the same `name` in one thread empties it again.
///
/// It is removed when the test program has ended, however that happens: a node in a `static` is never
/// dropped and writes until the end, and a test that fails does not reach its last line.
#[must_use]
pub fn scratch(name: &str) -> PathBuf {
    static ROOT: OnceLock<(PathBuf, Child)> = OnceLock::new();
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local!(static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed));
    let path = ROOT.get_or_init(root).0.join(THREAD.with(usize::to_string)).join(name);
    let _ = fs::remove_dir_all(&path);
    fs::create_dir_all(&path).unwrap();
    path
}

/// The directory of this process, and a shell that removes it once its standard input is closed.
/// The other end of that pipe is held by this process alone, until it ends.
fn root() -> (PathBuf, Child) {
    let path = tempfile::TempDir::with_prefix("ottla-test-").unwrap().keep();
    let mut remover = Command::new("sh");
    remover.args(["-c", "cat; rm -rf -- \"$0\""]).arg(&path);
    remover.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C ends the process group of the tests.
    let child = remover.process_group(0).spawn().unwrap();
    (path, child)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_tests_may_use_the_same_name() {
        let file = scratch("same").join("file");
        fs::write(&file, "").unwrap();
        let other = std::thread::spawn(|| scratch("same")).join().unwrap();
        assert!(file.exists() && !other.join("file").exists());
    }

    #[test]
    fn a_directory_is_gone_when_its_process_has_ended() {
        const INNER: &str = "OTTLA_TEST_SCRATCH";
        if std::env::var_os(INNER).is_some() {
            let path = scratch("inner");
            fs::write(path.join("file"), "text").unwrap();
            println!("left: {}", path.display());
            std::process::abort();
        }
        let name = "scratch::tests::a_directory_is_gone_when_its_process_has_ended";
        let mut inner = Command::new(std::env::current_exe().unwrap());
        inner.args([name, "--exact", "--nocapture"]).env(INNER, "1");
        let output = String::from_utf8(inner.output().unwrap().stdout).unwrap();
        let path = output.lines().find_map(|line| line.split_once("left: ")).unwrap().1;
        while fs::exists(path).unwrap() {
            std::thread::yield_now();
        }
    }
}
