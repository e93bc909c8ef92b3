//! What a new machine needs that the installation leaves to its administrator.

use std::fs;
use std::path::Path;

use cni::firewall::{PortAccess, port_access};
use component_base::programs;
use component_base::programs::answer;
use families::Family;

use super::checks::FutureService;
use crate::service::Role;

/// For VXLAN and WireGuard.
const UDP_PORTS: [u16; 2] = [8472, 51820];

/// The commands that open a firewall. They are empty for ports that are open.
struct FirewallCommands {
    name: &'static str,
    for_machines: String,
    for_ingresses: String,
}

pub fn on_firewall(role: Role) -> Vec<String> {
    let tcp: &[u16] = if role == Role::Server { &[6443, 2380, 10250] } else { &[10250] };
    let ufw = programs::command("ufw").arg("status").env("LC_ALL", "C").output();
    let commands = if ufw.is_ok_and(|output| output.stdout.starts_with(b"Status: active")) {
        FirewallCommands::of_ufw(tcp)
    } else if answer("firewall-cmd", &["--state"]).is_some() {
        FirewallCommands::of_firewalld(tcp)
    } else {
        FirewallCommands::of_rules(tcp)
    };

    let mut lines = Vec::new();
    if !commands.for_machines.is_empty() {
        lines.push(format!("{} is active. If the cluster has other machines, let their NETWORK in:", commands.name));
        lines.push(format!("  {}", commands.for_machines));
    }
    if role == Role::Server && !commands.for_ingresses.is_empty() {
        lines.push(format!("For the clients of Ingresses: {}", commands.for_ingresses));
    }
    lines
}

impl FirewallCommands {
    fn of_ufw(tcp: &[u16]) -> Self {
        let rule = |protocol, ports: &[u16]| {
            let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join(",");
            format!("ufw allow proto {protocol} from NETWORK to any port {ports}")
        };
        let for_machines = format!("{} && {}", rule("tcp", tcp), rule("udp", &UDP_PORTS));
        Self { name: "ufw", for_machines, for_ingresses: "ufw allow 80,443/tcp".to_owned() }
    }

    fn of_firewalld(tcp: &[u16]) -> Self {
        let ports = tcp.iter().map(|port| (*port, "tcp")).chain(UDP_PORTS.map(|port| (port, "udp")));
        let rule = |(port, protocol)| {
            format!(
                "--add-rich-rule='rule family=ipv4 source address=NETWORK port port={port} protocol={protocol} accept'"
            )
        };
        let change = |options: &str| format!("firewall-cmd --permanent {options} && firewall-cmd --reload");
        Self {
            name: "firewalld",
            for_machines: change(&Vec::from_iter(ports.map(rule)).join(" ")),
            for_ingresses: change("--add-port=80/tcp --add-port=443/tcp"),
        }
    }

    /// Of iptables or nftables. We can read only their rules for TCP, and expect VXLAN to be closed with the kubelet's port.
    fn of_rules(tcp: &[u16]) -> Self {
        let closed = |ports: &[u16]| {
            let command = |access| if let PortAccess::Closed(command) = access { Some(command) } else { None };
            Vec::from_iter(port_access(ports, Family::V4, &[]).into_iter().flatten().filter_map(command))
        };
        Self {
            name: "A firewall",
            for_machines: for_network(closed(tcp)),
            for_ingresses: closed(&[80, 443]).join(" && "),
        }
    }
}

/// Limits commands for all clients to the machines' network, and adds that for VXLAN.
fn for_network(mut commands: Vec<String>) -> String {
    let for_kubelet = commands.iter().find(|command| command.contains("dport 10250"));
    commands.extend(for_kubelet.map(|command| command.replace("tcp", "udp").replace("10250", "8472")));

    let limited = |command: &String| match command.starts_with("nft ") {
        true => command.replace(" accept", " ip saddr NETWORK accept"),
        false => command.replace(" -j ", " -s NETWORK -j "),
    };
    Vec::from_iter(commands.iter().map(limited)).join(" && ")
}

pub fn on_host(future: &FutureService) -> Vec<String> {
    let mut lines = Vec::new();
    let is_enforcing = fs::read_to_string("/sys/fs/selinux/enforce").is_ok_and(|mode| mode == "1");
    if is_enforcing && future.needs("containerd") {
        lines.extend(on_selinux(&label_of("containerd"), future.setting("selinux") == Some("true")).map(str::to_owned));
    }
    if future.has_node() && Path::new("/etc/systemd/system/timers.target.wants/nm-cloud-setup.timer").exists() {
        lines.push(
            "nm-cloud-setup routes the packets of pods away. Turn it off, and reboot: \
             systemctl disable nm-cloud-setup.service nm-cloud-setup.timer"
                .to_owned(),
        );
    }
    lines
}

/// Empty if the program has none.
fn label_of(program: &str) -> String {
    let mut label = [0; 256];
    let read = |file| rustix::fs::getxattr(file, "security.selinux", &mut label[..]).ok();
    let length = programs::find(program).and_then(read).unwrap_or(0);
    String::from_utf8_lossy(&label[..length]).into_owned()
}

/// The sandbox of the installation shows nothing here: the policy confines containerd only when a service starts it.
fn on_selinux(label_of_containerd: &str, labels_containers: bool) -> Option<&'static str> {
    if label_of_containerd.contains(":dockerd_exec_t:") {
        return Some(
            "no pod will start: SELinux confines containerd as dockerd_t, and the policy has no rules for Coracle's directories. \
             Add such rules, or run `setenforce 0` and set SELINUX=permissive in /etc/selinux/config",
        );
    }
    (!labels_containers).then_some(
        "SELinux is enforcing, but does not confine pods. That needs a policy for containers, and `selinux: true`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_between_machines_open_only_for_their_network() {
        assert_eq!(
            for_network(vec!["nft insert rule inet f in tcp dport 10250 accept".to_owned()]),
            "nft insert rule inet f in tcp dport 10250 ip saddr NETWORK accept && \
             nft insert rule inet f in udp dport 8472 ip saddr NETWORK accept"
        );
        let iptables = for_network(vec!["iptables -I INPUT -p tcp --dport 6443 -j ACCEPT".to_owned()]);
        assert_eq!(iptables, "iptables -I INPUT -p tcp --dport 6443 -s NETWORK -j ACCEPT");
    }
}
