//! Chooses a node's addresses from its flags and its machine.

use std::net::IpAddr;
use std::path::Path;

use anyhow::Context as _;
use component_base::durable;
use config::NodeOptions;
use families::{Family, PerFamily};
use host::identity;
use serde::{Deserialize, Serialize};

const FILE: &str = "address-flags.json";

/// The flags with which a machine ran before they had the side effects of k3s, up to version 0.3.0. A flag that still has
/// this value has none, so that an upgrade changes no address. A newer machine has no values here.
#[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct EarlierAddressFlags {
    pub flannel_iface: Option<String>,
    pub node_external_ip: Vec<IpAddr>,
    pub advertise_address: Option<IpAddr>,
}

impl EarlierAddressFlags {
    /// A machine that has run and lacks the file is being upgraded, and its present flags count.
    pub fn read(data_dir: &Path, options: &NodeOptions, advertise_address: Option<IpAddr>) -> anyhow::Result<Self> {
        let file = data_dir.join(FILE);
        if file.exists() {
            let read = || anyhow::Ok(apimachinery::json::from_slice(&std::fs::read(&file)?)?);
            return read().with_context(|| file.display().to_string());
        }
        if !["agent/kubelet", "server/identity"].iter().any(|trace| data_dir.join(trace).exists()) {
            return Ok(Self::default());
        }

        Ok(Self {
            flannel_iface: options.flannel_iface.clone(),
            node_external_ip: options.node_external_ip.clone(),
            advertise_address,
        })
    }

    /// Call this before the node or the server first runs. A full disk must not stop an upgraded machine.
    pub fn save(&self, data_dir: &Path) {
        let file = data_dir.join(FILE);
        if !file.exists()
            && let Err(error) = durable::write_private(&file, &serde_json::to_vec(self).unwrap_or_default())
        {
            tracing::warn!(%error, "cannot record how this machine chooses its addresses");
        }
    }

    /// The interface that gives the node its addresses.
    pub fn interface<'a>(&self, options: &'a NodeOptions) -> Option<&'a str> {
        if options.node_ip.is_some() || options.flannel_iface == self.flannel_iface {
            return None;
        }
        options.flannel_iface.as_deref()
    }

    /// The addresses of `--node-ip`, of `--flannel-iface`, or else of the machine's routes. `server` is the URL that it joins.
    pub fn node_addresses(
        &self,
        options: &NodeOptions,
        families: impl Iterator<Item = Family>,
        server: Option<&str>,
    ) -> anyhow::Result<PerFamily<IpAddr>> {
        let Some(name) = self.interface(options) else {
            return identity::node_addresses(options.node_ip, families, server);
        };
        host::interfaces::addresses_of(name, families).with_context(|| {
            format!(
                "--flannel-iface {name}: this interface is missing, is down, or has no address of the cluster's family; set \
                 it up, or give --node-ip"
            )
        })
    }
}

/// Whether the flags leave the node's addresses to its machine.
pub fn follows_machine(options: &NodeOptions, bind_address: IpAddr) -> bool {
    options.node_ip.is_none() && bind_address.is_unspecified()
}
