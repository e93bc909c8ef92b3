//! The result of ADD, in the format of the requested version.

use serde_json::{Value, json};

use crate::pod_link::PodAddress;

/// An interface created by the plugin; `sandbox` is empty for the host's end.
pub struct Interface {
    pub name: String,
    pub mac: String,
    pub sandbox: String,
}

/// The addresses belong to the interface with index `interface`.
pub struct AttachedAddresses {
    pub interfaces: Vec<Interface>,
    pub interface: usize,
    pub addresses: Vec<PodAddress>,
}

impl AttachedAddresses {
    pub fn to_json(&self, version: &str) -> Value {
        let interfaces = self.interfaces.iter().map(|i| {
            let mut value = json!({ "name": i.name, "mac": i.mac });
            if !i.sandbox.is_empty() {
                value["sandbox"] = i.sandbox.as_str().into();
            }
            value
        });
        let ips = self.addresses.iter().map(|PodAddress { address, gateway, .. }| {
            let mut ip = json!({ "address": address, "gateway": gateway, "interface": self.interface });
            if version != "1.0.0" {
                ip["version"] = if gateway.is_ipv4() { "4" } else { "6" }.into();
            }
            ip
        });
        let routes = self
            .addresses
            .iter()
            .flat_map(|one| one.routes.iter().map(|range| json!({ "dst": range, "gw": one.gateway })));
        json!({
            "cniVersion": version,
            "interfaces": interfaces.collect::<Vec<_>>(),
            "ips": ips.collect::<Vec<_>>(),
            "routes": routes.collect::<Vec<_>>(),
            "dns": {},
        })
    }
}

/// The result of the loopback plugin.
pub fn loopback(version: &str, sandbox: &str) -> Value {
    let mut ip = json!({ "address": "127.0.0.1/8", "interface": 0 });
    if version != "1.0.0" {
        ip["version"] = "4".into();
    }
    json!({
        "cniVersion": version,
        "interfaces": [{ "name": "lo", "mac": "00:00:00:00:00:00", "sandbox": sandbox }],
        "ips": [ip],
        "dns": {},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_are_in_the_result() {
        let attached = AttachedAddresses {
            interfaces: vec![Interface { name: "eth0".into(), mac: "m".into(), sandbox: "/n".into() }],
            interface: 0,
            addresses: crate::pod_link::plan(
                &"10.1.0.2,fd00:1::2".parse().unwrap(),
                &"10.1.0.1/24,fd00:1::1/64".parse().unwrap(),
                Some(&"10.1.0.0/16,fd00:1::/48".parse().unwrap()),
                true,
            ),
        };
        let ips = json!([
            { "address": "10.1.0.2/24", "gateway": "10.1.0.1", "interface": 0 },
            { "address": "fd00:1::2/64", "gateway": "fd00:1::1", "interface": 0 },
        ]);
        let routes = json!([
            { "dst": "10.1.0.0/16", "gw": "10.1.0.1" },
            { "dst": "0.0.0.0/0", "gw": "10.1.0.1" },
            { "dst": "fd00:1::/48", "gw": "fd00:1::1" },
            { "dst": "::/0", "gw": "fd00:1::1" },
        ]);
        let result = attached.to_json("1.0.0");
        assert_eq!((&result["ips"], &result["routes"]), (&ips, &routes));
        let result = attached.to_json("0.4.0");
        assert_eq!((&result["ips"][0]["version"], &result["ips"][1]["version"]), (&json!("4"), &json!("6")));
    }
}
