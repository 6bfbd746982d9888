//! Stands in for the search for other processes of this executable. POSIX has no way to learn the executable of a
//! process, or to signal one without the risk that its id was reused.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use rustix::io::Errno;
use rustix::process::Signal;

/// Another process of the same executable, user and root directory. No value of this type exists.
#[derive(Debug)]
pub struct Sibling {
    /// The process id.
    pub pid: i32,
    /// The command line, starting with the program's name.
    pub arguments: Vec<OsString>,
    /// The working directory, if it is readable.
    pub directory: Option<PathBuf>,
    process: Infallible,
}

impl Sibling {
    /// Sends a signal.
    ///
    /// # Errors
    /// None, because it cannot be called.
    pub fn signal(&self, _signal: Signal) -> Result<(), Errno> {
        match self.process {}
    }
}

/// Would list the other processes of this executable.
///
/// # Errors
/// Always unsupported.
pub fn siblings() -> io::Result<Vec<Sibling>> {
    Err(super::unsupported("identifying other processes"))
}
