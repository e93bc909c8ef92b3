//! The limits of the annotations `kubernetes.io/ingress-bandwidth` and `egress-bandwidth`, which the runtime passes on.
//! They apply at the node's end of the interface, where the pod cannot remove them.

use std::path::Path;

use netlink::Link;
use serde_json::Value;

use crate::Error;
use crate::config::NetworkConfig;

/// A pod starts without the limits that the kernel has no modules for. The node reports that: see `KernelFeature::Shaping`.
pub fn limit(config: &NetworkConfig, port: &Link) -> Result<(), Error> {
    let Some(rates) = config.runtime_config.bandwidth else { return Ok(()) };
    if config.conf_file.as_deref().is_some_and(|file| has_other_limiter(file, &config.kind)) {
        return Ok(());
    }

    let if_supported = |outcome: Result<(), netlink::Error>| match outcome {
        Err(error) if [netlink::Error::NO_ENTRY, netlink::Error::NOT_SUPPORTED].contains(&error.code()) => Ok(()),
        other => other,
    };
    Ok(netlink::block_on(async |netlink| {
        if rates.ingress_rate > 0 {
            if_supported(netlink.limit_sending(port.index, rates.ingress_rate).await)?;
        }
        if rates.egress_rate > 0 {
            if_supported(netlink.limit_receiving(port.index, &detour_of(&port.name), rates.egress_rate).await)?;
        }
        Ok(())
    })?)
}

/// The name of the device that delays a pod's outgoing packets. `coracle-killall` knows its prefix.
pub fn detour_of(port: &str) -> String {
    format!("vethq{}", &port["vethq".len()..])
}

/// The standard plugin `bandwidth` fails on an interface that has limits already.
fn has_other_limiter(conf_file: &Path, own_kind: &str) -> bool {
    let Ok(text) = std::fs::read(conf_file) else { return false };
    let list: Value = apimachinery::json::from_slice(&text).unwrap_or_default();
    let mut others = list["plugins"].as_array().into_iter().flatten().filter(|plugin| plugin["type"] != own_kind);
    others.any(|plugin| plugin["type"] == "bandwidth" || plugin["capabilities"]["bandwidth"] == true)
}
