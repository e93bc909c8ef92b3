//! Stand-ins for the commands of systemd, on hosts that install Coracle as a service.

use super::Host;

/// Returns the names and the scripts. The service writes to the host's log.
pub(super) fn stand_ins(host: &Host) -> [(&'static str, String); 2] {
    let log = host.log_path().display().to_string();
    [
        ("systemctl", include_str!("systemctl.py").replace("@LOG@", &log)),
        ("journalctl", format!("#!/bin/sh\ntail {log}\n")),
    ]
}
