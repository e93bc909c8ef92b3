//! Runs nftables transactions with the `nft` program.

use std::io::ErrorKind;

use component_base::programs::feed;

use crate::Error;

/// Applies a script atomically.
pub fn apply(script: &str) -> Result<(), Error> {
    feed("nft", &["-f", "-"], script).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::Nft(format!("{error}; install the nftables package")),
        _ => Error::Nft(error.to_string()),
    })
}
