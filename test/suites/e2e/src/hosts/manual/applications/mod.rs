//! The guides on developing, publishing and protecting applications.

pub mod development;
pub mod flux;
pub mod hardening;
pub mod https;
pub mod users;
pub mod wildcard;

use super::notes::IMAGE;
use super::{HOME, Page};
use crate::host::binary;
use crate::hosts::Host;

/// Gives the reader a shell on this host, with `coracle`, a home directory and these `NAME=value` pairs.
fn log_in(host: &Host, variables: &str) -> anyhow::Result<()> {
    host.run(&format!("mkdir -p {HOME}"))?;
    host.stand_in("bash", &format!("#!/bin/sh\nHOME={HOME} {variables} exec /bin/bash \"$@\"\n"))?;
    // Only the installer may believe that systemd runs here.
    host.stand_in("coracle", &format!("#!/bin/sh\nrm -rf /run/systemd\nexec {} \"$@\"\n", binary().display()))
}
