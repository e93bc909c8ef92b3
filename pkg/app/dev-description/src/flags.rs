//! Puts the flags of `coracle dev up` on top of a file, or of the cluster as it is.

use std::net::Ipv4Addr;

use config::dev::{PortMapping, PortProtocol, UpOptions};

use crate::description::{ClusterDescription, NodeRole};
use crate::field::Findings;
use crate::request::ClusterRequest;
use crate::settings::NodeEditor;
use crate::{DescriptionError, foreign};

/// Each port takes a file descriptor. The whole range of NodePorts fits for both protocols.
const PORTS_MAX: usize = 6000;

/// With these, `--image` of kind and k3d chooses the version of Kubernetes.
const FOREIGN_IMAGES: [&str; 2] = ["kindest/node", "rancher/k3s"];

/// Also checks that the parts of the result fit together.
pub fn apply_flags(request: &mut ClusterRequest, flags: &UpOptions) -> Result<(), DescriptionError> {
    let findings = Findings::default();
    let description = &mut request.description;
    description.resize(NodeRole::Server, flags.servers.unwrap_or(description.count(NodeRole::Server).max(1)));
    description.resize(NodeRole::Agent, flags.agents.unwrap_or(description.count(NodeRole::Agent)));

    let ports: Vec<PortMapping> = flags.port.iter().flat_map(|range| range.0.clone()).collect();
    let stays = |old: &PortMapping| !ports.iter().any(|new| new.collides_with(old));
    description.ports.retain(stays);
    description.ports.extend(&ports);
    for node in &mut description.nodes {
        node.ports.retain(stays);
        for mount in &flags.mount {
            node.add_mount(mount.clone(), &findings.about("--mount"));
        }
        for setting in &flags.set {
            let (key, value) = setting.split_once('=').unwrap_or((setting, "true"));
            NodeEditor::own(node, &findings.about("--set")).set(key, value);
        }
    }

    description.host_services.extend(&flags.host_service);
    description.api_port = flags.api_port.or(description.api_port);
    description.registry_port = flags.registry_port.or(description.registry_port);
    description.driver = flags.driver.or(description.driver);
    match flags.image.as_deref() {
        Some(image) if FOREIGN_IMAGES.iter().any(|name| image.contains(name)) => {
            foreign::leave_out_version(&findings.about("--image").holding(&image.into()));
        }
        Some(image) => description.image = Some(image.to_owned()),
        None => {}
    }
    if !flags.server_flags.is_empty() {
        description.server_flags.clone_from(&flags.server_flags);
    }

    check_ports(description, &findings);
    check_nodes(description, &findings);
    request.wait = flags.wait.or(request.wait);
    request.is_retained |= flags.retain;
    request.notes.extend(findings.into_notes()?);
    Ok(())
}

fn check_ports(description: &ClusterDescription, findings: &Findings) {
    let mut all: Vec<_> = description.all_ports().into_keys().map(|port| (port, port.to_string())).collect();
    if all.len() > PORTS_MAX {
        return findings.about("ports").refuse(format!("a cluster can have {PORTS_MAX} ports"));
    }

    let own =
        [(description.api_address, description.api_port, "the API"), (None, description.registry_port, "the registry")];
    for (address, port, name) in own {
        let host = (address.unwrap_or(Ipv4Addr::LOCALHOST.into()), port.unwrap_or(0)).into();
        all.push((PortMapping { host, node_port: 0, protocol: PortProtocol::Tcp }, name.to_owned()));
    }
    for (at, (port, name)) in all.iter().enumerate() {
        if let Some((_, other)) = all[..at].iter().find(|(other, _)| other.collides_with(port)) {
            return findings.about("ports").refuse(format!("{other} and {name} need the same port of this machine"));
        }
    }
}

fn check_nodes(description: &ClusterDescription, findings: &Findings) {
    for node in &description.nodes {
        let namesakes = description.nodes.iter().filter(|other| other.name == node.name || other.slot() == node.name);
        if namesakes.count() > 1 || node.name == "forwarder" {
            findings.about("nodes").refuse(format!("the name {} is taken", node.name));
        }
        for path in node.files.keys().filter(|path| node.is_mounted(path)) {
            findings.about("files").refuse(format!("{} would be written into a mount", path.display()));
        }
    }
}
