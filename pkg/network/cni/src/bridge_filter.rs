//! `br_netfilter`, for other plugins that connect pods by a plain bridge, as flannel does. Without it, the reply of a pod on
//! the same node bypasses the translation of Services.

use std::path::Path;

use families::Family;

use crate::{Error, sysctl};

/// The name of the setting below `/proc/sys`.
pub fn setting(family: Family) -> &'static str {
    match family {
        Family::V4 => "net/bridge/bridge-nf-call-iptables",
        Family::V6 => "net/bridge/bridge-nf-call-ip6tables",
    }
}

/// Returns `None` if the module is not loaded.
pub fn is_on(family: Family) -> Option<bool> {
    std::fs::read_to_string(Path::new("/proc/sys").join(setting(family))).ok().map(|value| value.trim() == "1")
}

pub fn turn_on(family: Family) -> Result<(), Error> {
    if is_on(family).is_none() {
        component_base::programs::answer("modprobe", &["br_netfilter"]);
    }
    sysctl::set(setting(family), "1")
}
