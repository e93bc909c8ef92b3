//! Host names in the static binary of the release archive.

/// Limits lookups to `/etc/hosts` and DNS. By default, glibc also loads the modules that the machine's `nsswitch.conf`
/// names, and in a static binary they crash if they belong to another version of glibc.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
pub fn use_no_modules() {
    use std::ffi::{c_char, c_int};
    #[allow(unsafe_code)]
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: Both texts end with a zero and live as long as the program. No other thread exists yet.
    #[allow(unsafe_code)]
    let outcome = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    if outcome != 0 {
        tracing::warn!("cannot limit name lookups to /etc/hosts and DNS");
    }
}

/// A dynamic binary uses the machine's own glibc with its modules.
#[cfg(not(all(target_env = "gnu", target_feature = "crt-static")))]
pub fn use_no_modules() {}
