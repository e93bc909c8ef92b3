//! The network's settings in the header of a snapshot and in a join. This is a released format, so it gets no new keys.

use join::protocol::SharedSettings;

use crate::ServerOptions;

impl ServerOptions {
    /// A server that joins or is restored must not contradict these.
    pub fn shared_settings(&self) -> SharedSettings {
        let network = &self.network;
        let (first, last) = network.service_node_port_range;
        let settings = [
            ("--cluster-cidr", network.cluster_cidr.to_string()),
            ("--service-cidr", network.service_cidr.to_string()),
            ("--cluster-dns", network.dns_addresses().to_string()),
            ("--cluster-domain", network.cluster_domain.clone()),
            ("--service-node-port-range", format!("{first}-{last}")),
            ("--flannel-backend", self.node.flannel_backend().to_owned()),
        ];
        settings.map(|(flag, value)| (flag.to_owned(), value)).into()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use join::protocol::settings::differences;

    use crate::{Cli, Command};

    #[test]
    fn settings_differ_by_their_values_alone() {
        let settings = |arguments: &[&str]| {
            let cli = Cli::try_parse_from([&["coracle", "server"], arguments].concat()).expect("the flags parse");
            let Command::Server(options) = cli.command else { panic!("not a server") };
            options.shared_settings()
        };
        let cluster = settings(&[]);
        assert_eq!(differences(&cluster, &settings(&["--cluster-domain=cluster.local"])), Vec::<String>::new());
        assert_eq!(
            differences(&cluster, &settings(&["--cluster-cidr=10.52.0.0/16", "--service-node-port-range=1-2"])),
            [
                "--cluster-cidr is 10.52.0.0/16, the cluster has 10.42.0.0/16",
                "--service-node-port-range is 1-2, the cluster has 30000-32767",
            ]
        );
    }
}
