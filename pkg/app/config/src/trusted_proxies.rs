//! The flags for the way into the gateway: proxies and tunnels in front of it, the ports of agents, and the redirect to HTTPS.

use clap::Args;
use http::HeaderName;
use ipnet::IpNet;

use crate::scope::CLUSTER_GATEWAY;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Ingresses and Gateways")]
pub struct TrustedProxyOptions {
    /// Addresses or CIDRs of HTTP proxies and tunnels. Their X-Forwarded-For, -Proto, -Host and
    /// -Port count for allowlists, redirects and backends
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = parse_range)]
    #[arg(add = CLUSTER_GATEWAY)]
    pub trusted_proxies: Vec<IpNet>,
    /// Header in which these proxies name the client, such as X-Real-IP, CF-Connecting-IP or Forwarded [default:
    /// X-Forwarded-For]
    #[arg(long, value_name = "NAME", requires = "trusted_proxies", add = CLUSTER_GATEWAY)]
    pub trusted_proxy_header: Option<HeaderName>,
    /// Addresses or CIDRs of proxies that begin every connection with the PROXY protocol, version 1 or 2
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = parse_range)]
    #[arg(add = CLUSTER_GATEWAY)]
    pub proxy_protocol_from: Vec<IpNet>,
    /// Answer all requests on port 80 with a redirect to HTTPS, except those for ACME challenges
    #[arg(long, add = CLUSTER_GATEWAY.spreading())]
    pub redirect_to_https: bool,
    /// Let agents answer on ports 80 and 443 too. They forward each connection to a server, with the client's address
    #[arg(long, add = CLUSTER_GATEWAY.spreading())]
    pub ingress_on_agents: bool,
}

pub(crate) fn parse_range(text: &str) -> Result<IpNet, &'static str> {
    families::parse_range(text.trim()).ok_or("not an address or a CIDR such as 192.0.2.0/28")
}
