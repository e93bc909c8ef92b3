//! Host ports: connections to the node's own addresses are forwarded to a pod, with one map element per port.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ::nft::prefix;
use apimachinery::json;
use families::{Family, HasFamily as _, PerFamily};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::config::PortMapping;
use crate::flows::{self, HostPort};
use crate::ruleset::TABLE;
use crate::{Error, nft};

/// The mappings of one interface, stored so that DEL needs no data from the runtime.
#[derive(Debug, Deserialize, Serialize)]
struct HostPortRecord {
    address: IpAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secondary: Option<IpAddr>,
    ports: Vec<PortMapping>,
}

impl HostPortRecord {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> + Clone {
        std::iter::once(self.address).chain(self.secondary)
    }

    fn tracked_ports(&self) -> Vec<HostPort> {
        self.addresses().flat_map(|pod| self.ports.iter().filter_map(move |port| HostPort::new(port, pod))).collect()
    }
}

fn record_path(data_dir: &Path, container_id: &str, interface: &str) -> PathBuf {
    data_dir.join("hostports").join(format!("{container_id}@{interface}"))
}

/// Keeps the records and the maps alike. Without it, a node that starts would lose the ports of a pod that starts at the
/// same time, or bring back those of one that ends. The lock is on the directory, so it needs no room on the disk.
fn lock(data_dir: &Path) -> Result<File, Error> {
    let failed = || Error::io(format!("locking {}", data_dir.display()));
    let directory = File::open(data_dir).map_err(failed())?;
    flock(&directory, FlockOperation::LockExclusive).map_err(|error| failed()(error.into()))?;
    Ok(directory)
}

/// Maps the ports of a pod. Fails if another pod uses one of them.
pub fn add(
    data_dir: &Path,
    id: &str,
    interface: &str,
    addresses: &PerFamily<IpAddr>,
    ports: &[PortMapping],
) -> Result<(), Error> {
    // Runtimes also pass ports that are only declared, with host port 0.
    let ports: Vec<PortMapping> = ports.iter().filter(|p| p.host_port != 0).cloned().collect();
    if ports.is_empty() {
        return Ok(());
    }
    let record = HostPortRecord { address: *addresses.primary(), secondary: addresses.secondary().copied(), ports };
    let script = add_script(&record)?;
    let path = record_path(data_dir, id, interface);
    let text = serde_json::to_vec(&record).map_err(Error::Decode)?;
    let failed = || Error::io(format!("writing {}", path.display()));
    let _lock = lock(data_dir)?;
    fs::create_dir_all(data_dir.join("hostports")).map_err(failed())?;
    fs::write(&path, text).map_err(failed())?;
    nft::apply(&script).map_err(|error| {
        // Nothing was mapped. Without the record, cleaning up this pod cannot remove the other pod's port.
        let _ = fs::remove_file(&path);
        match error {
            Error::Nft(text) if text.contains("File exists") => Error::HostPort(text),
            other => other,
        }
    })?;
    flows::forget_bypassing(&record.tracked_ports());
    Ok(())
}

/// Removes the port mappings of a pod, if there are any.
pub fn remove(data_dir: &Path, id: &str, interface: &str) -> Result<(), Error> {
    let path = record_path(data_dir, id, interface);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::io(format!("reading {}", path.display()))(error)),
    };
    let _lock = lock(data_dir)?;
    if let Ok(record) = json::from_slice::<HostPortRecord>(&text) {
        // One transaction per line: an element may be missing (after a flush), and the others must still be removed.
        for line in remove_lines(&record)? {
            if let Err(error) = nft::apply(&line)
                && !error.to_string().contains("No such file")
            {
                return Err(error);
            }
        }
        flows::forget_mapped(&record.tracked_ports());
    }
    fs::remove_file(&path).map_err(Error::io(format!("removing {}", path.display())))
}

/// The container id and interface of every record.
pub fn recorded(data_dir: &Path) -> Result<Vec<(String, String)>, Error> {
    let dir = data_dir.join("hostports");
    let entries = match fs::read_dir(&dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::io(format!("reading {}", dir.display()))(error)),
    };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names
        .filter_map(|name| name.split_once('@').map(|(id, interface)| (id.to_owned(), interface.to_owned())))
        .collect())
}

/// Recreates the tables with the script `tables`, and maps all recorded ports in the same transaction: a restart refuses no
/// connection to them.
pub fn restore(data_dir: &Path, tables: &str) -> Result<(), Error> {
    let _lock = lock(data_dir)?;
    let mut whole = tables.to_owned();
    let mut of_pods = Vec::new();
    let mut tracked = Vec::new();
    for (id, interface) in recorded(data_dir)? {
        let path = record_path(data_dir, &id, &interface);
        let text = fs::read(&path).map_err(Error::io(format!("reading {}", path.display())))?;
        // A truncated record is from a crash, and its pod never started.
        let Ok(record) = json::from_slice::<HostPortRecord>(&text) else { continue };
        let script = add_script(&record)?;
        whole.extend([script.as_str(), "\n"]);
        of_pods.push((id, script));
        tracked.extend(record.tracked_ports());
    }
    if nft::apply(&whole).is_err() {
        // One pod's ports must not cost those of the others.
        nft::apply(tables)?;
        for (id, script) in of_pods {
            if let Err(error) = nft::apply(&script) {
                tracing::warn!(container = id, %error, "cannot restore a host port of a running pod");
            }
        }
    }
    flows::forget_untranslated(&tracked);
    Ok(())
}

/// The map and the key of a port: on one host address, or on all. `None` if the host address is of the other family.
fn element(port: &PortMapping, family: Family) -> Result<Option<(&'static str, String)>, Error> {
    let protocol = port.protocol.to_ascii_lowercase();
    if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err(Error::Config(format!("host port protocol {:?} is unknown", port.protocol)));
    }
    let any = port.host_ip.is_empty() || port.host_ip == "0.0.0.0" || port.host_ip == "::";
    if any {
        return Ok(Some(("hostports", format!("{protocol} . {}", port.host_port))));
    }
    let address: IpAddr =
        port.host_ip.parse().map_err(|_| Error::Config(format!("hostIP {:?} is not an IP address", port.host_ip)))?;
    let key = || format!("{address} . {protocol} . {}", port.host_port);
    Ok(family.includes(address).then(|| ("hostports_of_address", key())))
}

/// `0.0.0.0` and `::` each stand for all addresses of both families, unless the pod names the port for both.
fn has_own_mapping(record: &HostPortRecord, port: &PortMapping, family: Family) -> bool {
    let all = if family == Family::V4 { "0.0.0.0" } else { "::" };
    let is_twin = |other: &PortMapping| {
        other.host_ip == all && other.host_port == port.host_port && other.protocol.eq_ignore_ascii_case(&port.protocol)
    };
    port.host_ip != all && matches!(port.host_ip.as_str(), "" | "0.0.0.0" | "::") && record.ports.iter().any(is_twin)
}

/// The elements of each port, as the arguments of nft's `create element` and `delete element`.
fn elements(record: &HostPortRecord) -> Result<Vec<String>, Error> {
    let mut elements = Vec::new();
    for port in &record.ports {
        let mut is_mapped = false;
        for address in record.addresses() {
            let Some((map, key)) = element(port, address.family())? else { continue };
            if has_own_mapping(record, port, address.family()) {
                is_mapped = true;
                continue;
            }
            let ip = prefix(address.family());
            let target = port.container_port;
            elements.push(format!("{ip} {TABLE} {map} {{ {key} : {address} . {target} }}"));
            is_mapped = true;
        }
        if !is_mapped {
            let family = record.address.family().other();
            return Err(Error::Config(format!(
                "hostIP {} is not usable: the pod has no {family} address",
                port.host_ip
            )));
        }
    }
    Ok(elements)
}

/// The pod's addresses in the set of connections that return to their origin.
fn hairpins(record: &HostPortRecord) -> impl Iterator<Item = String> {
    record.addresses().map(|ip| format!("{} {TABLE} hairpin {{ {ip} . {ip} }}", prefix(ip.family())))
}

fn add_script(record: &HostPortRecord) -> Result<String, Error> {
    let hairpins = hairpins(record).map(|element| format!("add element {element}\n"));
    // `create` fails if the element exists; `add` would silently accept an equal value.
    let ports = elements(record)?.into_iter().map(|element| format!("create element {element}\n"));
    Ok(hairpins.chain(ports).collect())
}

fn remove_lines(record: &HostPortRecord) -> Result<Vec<String>, Error> {
    Ok(hairpins(record).chain(elements(record)?).map(|element| format!("delete element {element}\n")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The script for a port of a pod with these addresses.
    fn script(addresses: &str, host_ip: &str, protocol: &str) -> Result<String, Error> {
        let addresses: PerFamily<IpAddr> = addresses.parse().unwrap();
        let port =
            PortMapping { host_port: 80, container_port: 8080, protocol: protocol.into(), host_ip: host_ip.into() };
        let secondary = addresses.secondary().copied();
        add_script(&HostPortRecord { address: *addresses.primary(), secondary, ports: vec![port] })
    }

    #[test]
    fn ports_become_map_elements() {
        let v4 = "ip coracle_cni hostports { tcp . 80 : 10.1.0.2 . 8080 }";
        let v6 = "ip6 coracle_cni hostports { tcp . 80 : fd00:1::2 . 8080 }";
        let both = "10.1.0.2,fd00:1::2";
        for (addresses, host_ip, protocol, expected) in [
            ("10.1.0.2", "", "TCP", &[v4][..]),
            ("10.1.0.2", "0.0.0.0", "udp", &["ip coracle_cni hostports { udp . 80 : 10.1.0.2 . 8080 }"]),
            ("10.1.0.2", "::", "tcp", &[v4]),
            (both, "", "tcp", &[v4, v6]),
            (
                both,
                "127.0.0.1",
                "tcp",
                &["ip coracle_cni hostports_of_address { 127.0.0.1 . tcp . 80 : 10.1.0.2 . 8080 }"],
            ),
            (
                both,
                "2001:db8::1",
                "tcp",
                &["ip6 coracle_cni hostports_of_address { 2001:db8::1 . tcp . 80 : fd00:1::2 . 8080 }"],
            ),
        ] {
            let script = script(addresses, host_ip, protocol).unwrap();
            let ports: Vec<_> = script.lines().filter_map(|line| line.strip_prefix("create element ")).collect();
            assert_eq!(ports, expected, "{addresses} {host_ip}");
            assert_eq!(script.matches(" hairpin ").count(), addresses.split(',').count());
        }
        for (addresses, host_ip, protocol) in
            [("10.1.0.2", "", "icmp"), ("10.1.0.2", "x", "tcp"), ("10.1.0.2", "2001:db8::1", "tcp")]
        {
            assert!(script(addresses, host_ip, protocol).is_err(), "{host_ip} {protocol}");
        }
    }

    #[test]
    fn records_of_earlier_versions_are_read_and_written_alike() {
        let text =
            r#"{"address":"10.1.0.2","ports":[{"hostPort":80,"containerPort":8080,"protocol":"tcp","hostIP":""}]}"#;
        let record: HostPortRecord = serde_json::from_str(text).unwrap();
        assert_eq!(record.addresses().count(), 1);
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }

    #[test]
    fn a_port_for_both_families_has_one_mapping_in_each() {
        let port = |ip: &str, target: u16| serde_json::json!({ "hostPort": 7101, "containerPort": target, "protocol": "tcp", "hostIP": ip });
        let ports = serde_json::from_value(serde_json::json!([port("0.0.0.0", 80), port("::", 86)])).unwrap();
        let mut record = HostPortRecord { address: "10.42.0.5".parse().unwrap(), secondary: None, ports };
        let four = "ip coracle_cni hostports { tcp . 7101 : 10.42.0.5 . 80 }";
        assert_eq!(elements(&record).unwrap(), [four]);
        record.secondary = "fd00::5".parse().ok();
        assert_eq!(elements(&record).unwrap(), [four, "ip6 coracle_cni hostports { tcp . 7101 : fd00::5 . 86 }"]);
    }
}
