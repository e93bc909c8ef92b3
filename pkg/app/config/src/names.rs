//! The rules for DNS names in flags. They are no parsers, because earlier versions started with any text.

use std::net::IpAddr;

use anyhow::ensure;
use apimachinery::validation::is_dns1123_subdomain;

pub fn check_domain(key: &str, text: &str) -> anyhow::Result<()> {
    ensure!(is_dns_name(text), "--{key} must be a DNS name, unlike {text:?}");
    Ok(())
}

/// Clients accept an underscore, though no host name should have one.
pub fn check_certificate_name(key: &str, text: &str) -> anyhow::Result<()> {
    let is_valid = is_dns_name(&text.trim_start_matches("*.").replace('_', "x")) || text.parse::<IpAddr>().is_ok();
    ensure!(is_valid, "--{key} {text:?} is neither a DNS name nor an IP address");
    Ok(())
}

fn is_dns_name(text: &str) -> bool {
    is_dns1123_subdomain(text.to_ascii_lowercase().trim_end_matches('.')).is_empty()
}
