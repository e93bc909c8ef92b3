//! The values of k3s that describe the old cluster or the old machine, and must not reach the new ones.

use std::net::IpAddr;

const ADDRESS_KEYS: [&str; 4] = ["advertise-address", "bind-address", "node-external-ip", "node-ip"];
/// No interface tells whether these fit a machine.
const IDENTITY_KEYS: [&str; 3] = ["node-external-dns", "node-internal-dns", "provider-id"];

/// The machine that gets the settings.
pub struct NewMachine<'a> {
    /// k3s has run on this very machine, so even its addresses behind NAT fit.
    pub is_the_old_one: bool,
    pub has_address: &'a dyn Fn(IpAddr) -> bool,
    pub has_interface: &'a dyn Fn(&str) -> bool,
}

/// Why a key stays behind, whatever its value.
pub(super) fn of_old_cluster(key: &str) -> Option<&'static str> {
    match key {
        "server" | "token" | "token-file" => Some("the new cluster has its own"),
        "data-dir" => Some("k3s keeps its directory"),
        "cluster-init" | "cluster-reset" | "cluster-reset-restore-path" => Some("it concerns the store of k3s"),
        _ if key.starts_with("datastore-") => Some("Coracle has its own replicated store; run three servers"),
        _ => None,
    }
}

pub(super) fn describes_machine(key: &str) -> bool {
    ADDRESS_KEYS.contains(&key) || IDENTITY_KEYS.contains(&key) || key == "flannel-iface"
}

impl NewMachine<'_> {
    /// Names a value that stays behind, with the reason. It shows no value that may be secret.
    pub(super) fn refusal(&self, key: &str, value: &str) -> Option<String> {
        if let Some(why) = of_old_cluster(key) {
            return Some(format!("{key}: {why}"));
        }

        let (name, given) = match key {
            "kubelet-arg" | "kube-apiserver-arg" => value.trim().trim_start_matches('-').split_once(['=', ' '])?,
            _ => (key, value),
        };
        let is_any = |text: &str| text.trim().parse().is_ok_and(|address: IpAddr| address.is_unspecified());
        if name == "node-ip" && given.split(',').all(is_any) {
            return Some(format!("{key} {value}: Coracle finds the machine's addresses without it"));
        }
        if self.is_the_old_one || !describes_machine(name) {
            return None;
        }

        // The check of the settings names a text that is no address.
        let is_foreign = |text: &str| {
            text.trim().parse().is_ok_and(|address: IpAddr| !address.is_unspecified() && !(self.has_address)(address))
        };
        let why = match name {
            "flannel-iface" if (self.has_interface)(given) => return None,
            "flannel-iface" => "this machine has no such interface with an address",
            _ if IDENTITY_KEYS.contains(&name) => "it describes the old machine",
            _ if given.split(',').any(is_foreign) => "it is no address of this machine",
            _ => return None,
        };
        Some(format!("{key} {value}: {why}"))
    }
}
