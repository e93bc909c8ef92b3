//! The addresses at which other machines reach a server's API and its store.

use std::net::{IpAddr, SocketAddr};

use config::ServerOptions;
use migrations::InertAddressFlags;

/// The endpoint of the Service `kubernetes`: as in k3s, `--advertise-address`, `--node-external-ip` or the `node`'s address.
pub fn of_api(options: &ServerOptions, inert: &InertAddressFlags, node: IpAddr) -> IpAddr {
    if let Some(given) = options.api.advertise_address {
        return given;
    }

    let external = &options.node.node_external_ip;
    // A rehearsal may have the configuration of production.
    if options.is_rehearsal || *external == inert.node_external_ip {
        return node;
    }
    external.iter().copied().find(|address| address.is_ipv4() == node.is_ipv4()).unwrap_or(node)
}

/// The store is on the `node`'s address. If `--advertise-address` is the only flag about addresses, it names the interface
/// for the store too.
pub fn of_store(options: &ServerOptions, inert: &InertAddressFlags, node: IpAddr) -> SocketAddr {
    let flags = &options.node;
    let has_others = flags.node_ip.is_some()
        || agent::addresses::interface(flags, inert).is_some()
        || !flags.node_external_ip.is_empty();
    let address = match options.api.advertise_address {
        // With `--bind-address`, the store listens nowhere else.
        Some(given) if !has_others || given == options.api.bind_address || inert.advertise_address == Some(given) => {
            given
        }
        _ => node,
    };
    SocketAddr::new(address, options.member.peer_port)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser as _;
    use config::{Cli, Command};

    use super::*;

    /// Plays a start. Returns the addresses of the API and the store, and the interface of the node's address.
    fn start(data_dir: &Path, flags: &str) -> String {
        let line = ["coracle", "server", "-d", data_dir.to_str().unwrap()].into_iter().chain(flags.split_whitespace());
        let Command::Server(options) = Cli::parse_from(line).command else { panic!("no server") };
        let present = agent::addresses::present_flags(&options.node, options.api.advertise_address);
        migrations::upgrade(data_dir, &present).unwrap();
        migrations::initialize(data_dir).unwrap();
        let inert = InertAddressFlags::read(data_dir).unwrap();
        std::fs::create_dir_all(data_dir.join("agent/kubelet")).unwrap();

        let node = IpAddr::from([10, 0, 0, 1]);
        let interface = agent::addresses::interface(&options.node, &inert).unwrap_or("-");
        format!("{} {} {interface}", of_api(&options, &inert, node), of_store(&options, &inert, node).ip())
    }

    #[test]
    fn flags_have_the_effects_of_k3s_except_after_an_upgrade() {
        for (flags, when_new, when_upgraded) in [
            ("", "10.0.0.1 10.0.0.1 -", "10.0.0.1 10.0.0.1 -"),
            ("--flannel-iface=wg0", "10.0.0.1 10.0.0.1 wg0", "10.0.0.1 10.0.0.1 -"),
            ("--flannel-iface=wg0 --node-ip=10.0.0.1", "10.0.0.1 10.0.0.1 -", "10.0.0.1 10.0.0.1 -"),
            ("--node-external-ip=fd00::1,192.0.2.1", "192.0.2.1 10.0.0.1 -", "10.0.0.1 10.0.0.1 -"),
            ("--advertise-address=192.0.2.2", "192.0.2.2 192.0.2.2 -", "192.0.2.2 192.0.2.2 -"),
            ("--advertise-address=192.0.2.2 --node-ip=10.0.0.1", "192.0.2.2 10.0.0.1 -", "192.0.2.2 192.0.2.2 -"),
        ] {
            let [new, upgraded] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            std::fs::create_dir_all(upgraded.path().join("agent/kubelet")).unwrap();
            for _ in 0..2 {
                assert_eq!(start(new.path(), flags), when_new, "{flags}");
                assert_eq!(start(upgraded.path(), flags), when_upgraded, "{flags}");
            }

            let changed = "--flannel-iface=wg1 --node-external-ip=192.0.2.9";
            assert_eq!(start(upgraded.path(), changed), "192.0.2.9 10.0.0.1 wg1");
        }
    }
}
