//! The limit of open files.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Raises the limit, which on many systems is 1,024: a few hundred watches exceed that. Some systems allow millions,
/// but pods inherit the limit, and some programs loop over all possible files.
pub fn raise_limit() {
    const ENOUGH: u64 = 65_536;
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(ENOUGH).min(ENOUGH);
    if limit.current.is_some_and(|current| current < wanted) {
        limit.current = Some(wanted);
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%error, "cannot raise the limit of open files; many watches may exceed it");
        }
    }
}
