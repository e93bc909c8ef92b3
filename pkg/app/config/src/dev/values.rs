//! The notations of names, ports and mounts, which flags and files share.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A name is a part of the names of containers and sockets.
pub const NAME_MAX: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum DevValueError {
    #[error("use up to {NAME_MAX} lower-case letters, digits and inner hyphens")]
    Name,
    #[error("expected ports such as 8080:80, 127.0.0.1:5353:53/udp or 30000-30009:30000-30009")]
    Port,
    #[error("only TCP and UDP can be forwarded")]
    Protocol,
    #[error("{}: {}", .0.display(), .1)]
    Source(PathBuf, std::io::Error),
    #[error("the target must be an absolute path below /, without .. or a colon")]
    Target,
}

pub fn parse_name(text: &str) -> Result<String, DevValueError> {
    match apimachinery::validation::is_dns1123_label(text).is_empty() && text.len() <= NAME_MAX {
        true => Ok(text.to_owned()),
        false => Err(DevValueError::Name),
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum PortProtocol {
    #[default]
    Tcp,
    Udp,
    /// Services may have it, but it is not forwarded.
    Sctp,
}

impl FromStr for PortProtocol {
    type Err = DevValueError;

    fn from_str(text: &str) -> Result<Self, DevValueError> {
        let is_meant = |protocol: &Self| protocol.to_string().eq_ignore_ascii_case(text);
        [Self::Tcp, Self::Udp].into_iter().find(is_meant).ok_or(DevValueError::Protocol)
    }
}

impl fmt::Display for PortProtocol {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        })
    }
}

/// Leads a port of the host to a port of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortMapping {
    /// With the port 0, Coracle chooses one.
    pub host: SocketAddr,
    pub node_port: u16,
    pub protocol: PortProtocol,
}

impl PortMapping {
    /// Whether both need the same port of the host.
    pub fn collides_with(&self, other: &Self) -> bool {
        let [own, their] = [self.host.ip(), other.host.ip()];
        let overlaps =
            own == their || own.is_ipv4() == their.is_ipv4() && (own.is_unspecified() || their.is_unspecified());
        overlaps && self.protocol == other.protocol && self.host.port() == other.host.port() && self.host.port() != 0
    }
}

impl fmt::Display for PortMapping {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.to_string();
        let protocol = if self.protocol == PortProtocol::Udp { "/udp" } else { "" };
        write!(out, "{}:{}{protocol}", host.trim_start_matches("127.0.0.1:"), self.node_port)
    }
}

/// Docker's notation: `[[IP:]HOST:]NODE[/PROTOCOL]`, where both ports may be ranges.
#[derive(Clone, Debug)]
pub struct PortRange(pub Vec<PortMapping>);

impl FromStr for PortRange {
    type Err = DevValueError;

    fn from_str(text: &str) -> Result<Self, DevValueError> {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = protocol.parse()?;
        let mut parts = ports.rsplitn(3, ':');
        let on_node = parse_range(parts.next().unwrap_or_default())?;
        let on_host = parts.next().filter(|host| !["", "0"].contains(host)).map(parse_range).transpose()?;
        let address: IpAddr = match parts.next() {
            None | Some("" | "localhost") => Ipv4Addr::LOCALHOST.into(),
            Some(address) => address.trim_matches(['[', ']']).parse().map_err(|_| DevValueError::Port)?,
        };
        if on_host.as_ref().is_some_and(|range| range.len() != on_node.len()) {
            return Err(DevValueError::Port);
        }

        let pairs = on_node.zip(on_host.into_iter().flatten().chain(std::iter::repeat(0)));
        Ok(Self(
            pairs.map(|(node_port, port)| PortMapping { host: (address, port).into(), node_port, protocol }).collect(),
        ))
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<u16>, DevValueError> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err(DevValueError::Port),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostMount {
    pub source: PathBuf,
    pub target: PathBuf,
    pub is_read_only: bool,
    /// The node also sees what the host mounts below the source later.
    #[serde(default)]
    pub follows_host: bool,
}

impl HostMount {
    /// Reads `SOURCE[:TARGET][:ro][:rslave]`. The source must exist, and a relative one starts at `directory`.
    pub fn parse(text: &str, directory: &Path) -> Result<Self, DevValueError> {
        let with_mode = text.strip_suffix(":rslave").unwrap_or(text);
        let paths = with_mode.strip_suffix(":ro").unwrap_or(with_mode);
        let (source, target) = paths.split_once(':').map_or((paths, None), |(source, target)| (source, Some(target)));
        let real =
            directory.join(source).canonicalize().map_err(|error| DevValueError::Source(source.into(), error))?;
        let mount = Self::new(real.clone(), target.map_or(&real, Path::new))?;
        Ok(Self { is_read_only: paths != with_mode, follows_host: with_mode != text, ..mount })
    }

    pub fn new(source: PathBuf, target: &Path) -> Result<Self, DevValueError> {
        let climbs = target.components().any(|part| part == Component::ParentDir);
        if !target.is_absolute() || target.parent().is_none() || climbs || target.to_string_lossy().contains(':') {
            return Err(DevValueError::Target);
        }
        Ok(Self { source, target: target.components().collect(), is_read_only: false, follows_host: false })
    }
}

impl fmt::Display for HostMount {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.is_read_only { ":ro" } else { "" };
        let propagation = if self.follows_host { ":rslave" } else { "" };
        write!(out, "{}:{}{mode}{propagation}", self.source.display(), self.target.display())
    }
}

pub(super) fn parse_mount(text: &str) -> Result<HostMount, DevValueError> {
    HostMount::parse(text, Path::new(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_has_a_source_that_exists_and_an_absolute_target() {
        for (text, full) in [("/usr/bin/..", "/usr:/usr"), ("/usr:ro", "/usr:/usr:ro"), ("/usr:/a/:ro", "/usr:/a:ro")] {
            assert_eq!(parse_mount(text).unwrap().to_string(), full);
        }
        for wrong in ["/no/such/directory", "/usr:host", "/usr:/", "/usr:/host:rx", "/usr:/a/.."] {
            assert!(parse_mount(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn ports_have_the_notation_of_docker() {
        for (text, full) in [
            ("80", "0:80"),
            ("localhost:53:5353/UDP", "53:5353/udp"),
            ("[::1]:80:81", "[::1]:80:81"),
            ("0.0.0.0:1-2:3-4", "0.0.0.0:1:3 0.0.0.0:2:4"),
        ] {
            let all: Vec<String> = text.parse::<PortRange>().unwrap().0.iter().map(ToString::to_string).collect();
            assert_eq!(all.join(" "), full);
        }
        for wrong in ["", "80:0", "1-3:1-2", "70000:80", "80:80/sctp", "web:80:80"] {
            assert!(wrong.parse::<PortRange>().is_err(), "{wrong}");
        }
    }
}
