//! Configures host name resolution for the statically linked binary.

use std::ffi::{CStr, c_char, c_int};

const HOSTS: &CStr = c"hosts";
const SERVICES: &CStr = c"files dns";

/// Resolves host names only through `/etc/hosts` and DNS, ignoring `/etc/nsswitch.conf`. Otherwise the
/// statically linked glibc would load NSS libraries built for the system's glibc.
pub(crate) fn use_builtin_services() {
    unsafe extern "C" {
        /// GNU extension of `nss.h`. Returns -1 for a database that glibc does not know.
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both arguments are static NUL-terminated strings, and no other thread is running yet.
    let code = unsafe { __nss_configure_lookup(HOSTS.as_ptr(), SERVICES.as_ptr()) };
    assert_eq!(code, 0, "glibc has no database of hosts");
}
