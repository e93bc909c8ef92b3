//! The address families of the cluster under test.

/// A test machine has addresses of these families alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    V4,
    V6,
    /// Both; IPv4 is the primary one.
    Dual,
}

impl Families {
    /// The families of this run: `CORACLE_E2E_FAMILIES` is `ipv6`, `dual`, or unset for IPv4.
    pub fn of_run() -> Self {
        match std::env::var("CORACLE_E2E_FAMILIES").as_deref() {
            Ok("ipv6") => Self::V6,
            Ok("dual") => Self::Dual,
            _ => Self::V4,
        }
    }

    /// The values for these families: one or both, with the primary first.
    pub fn of<T>(self, v4: T, v6: T) -> Vec<T> {
        match self {
            Self::V4 => vec![v4],
            Self::V6 => vec![v6],
            Self::Dual => vec![v4, v6],
        }
    }

    /// The server's flags for its ranges. IPv4 is the default.
    pub fn flags(self) -> Vec<String> {
        if self == Self::V4 {
            return Vec::new();
        }
        let ranges = |v4, v6| self.of(v4, v6).join(",");
        vec![
            format!("--cluster-cidr={}", ranges("10.42.0.0/16", "fd42::/48")),
            format!("--service-cidr={}", ranges("10.43.0.0/16", "fd43::/112")),
        ]
    }
}

/// An address and a port, as in a URL.
pub fn at(ip: &str, port: u16) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}
