//! Configures host name resolution for the statically linked binary.

use std::ffi::{CStr, c_char, c_int};

const HOSTS: &CStr = c"hosts";
const SERVICES: &CStr = c"files dns";

/// From now on names come from `/etc/hosts` and DNS, whatever `/etc/nsswitch.conf` says.
///
/// glibc would load the libraries that are named there, which belong to the glibc of this system, not to the
/// one in the binary.
pub(crate) fn use_builtin_services() {
    unsafe extern "C" {
        /// GNU extension of `nss.h`. Returns -1 for a database that glibc does not know.
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both are terminated strings that live for ever, and no other thread runs yet.
    let code = unsafe { __nss_configure_lookup(HOSTS.as_ptr(), SERVICES.as_ptr()) };
    assert_eq!(code, 0, "glibc has no database of hosts");
}
