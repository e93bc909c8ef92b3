//! Flags of `coracle reconnect`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;

#[derive(Clone, Debug, Args)]
pub struct ReconnectOptions {
    /// New IP addresses or host names of servers, without ports. A server needs all others; an agent needs one
    #[arg(value_name = "ADDRESS", required = true, num_args = 1..=16, value_parser = parse_host)]
    pub hosts: Vec<String>,
    /// Configuration file, used to find the data directory [default: /etc/coracle/config.yaml if it exists]
    #[arg(long, short = 'c', value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
    pub config: Option<PathBuf>,
    /// Data directory of this machine's server or agent
    #[arg(long, short = 'd', value_name = "DIR", env = "CORACLE_DATA_DIR", default_value = "/var/lib/coracle")]
    pub data_dir: PathBuf,
}

/// Returns the host as it stands before a port.
fn parse_host(text: &str) -> Result<String, &'static str> {
    let name = text.to_lowercase();
    let is_name =
        name.contains(char::is_alphabetic) && apimachinery::validation::is_dns1123_subdomain(&name).is_empty();
    match text.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(format!("[{address}]")),
        Err(_) if is_name => Ok(name),
        Err(_) => Err("expected an IP address or a host name, without https:// and without a port"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_no_scheme_and_no_port() {
        for (text, host) in [("192.0.2.1", "192.0.2.1"), ("fd00::1", "[fd00::1]"), ("One.example", "one.example")] {
            assert_eq!(parse_host(text).as_deref(), Ok(host));
        }
        for text in ["192.0.2.1:6443", "https://one", "192.0.2", ""] {
            assert!(parse_host(text).is_err(), "{text}");
        }
    }
}
