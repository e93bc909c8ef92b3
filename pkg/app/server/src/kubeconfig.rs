//! The administrator's kubeconfig, which reaches the server from this machine.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::Context as _;
use component_base::durable;
use config::ServerOptions;
use pki::{CaRole, Kubeconfig, Pki, UserAuth};

/// The address at which this machine reaches its API server.
pub fn local_address(options: &ServerOptions) -> SocketAddr {
    let address = options.api_address();
    let host = if address.is_unspecified() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { address };
    SocketAddr::new(host, options.api.https_listen_port)
}

pub fn write(options: &ServerOptions, pki: &Pki) -> anyhow::Result<()> {
    let leaf = pki.admin_leaf()?;
    let api = &options.api;
    let text = Kubeconfig {
        server: &format!("https://{}", local_address(options)),
        ca_pem: &pki.roots(CaRole::Server).to_pem(),
        cluster: api.write_kubeconfig_name.as_deref().unwrap_or("coracle"),
        user: api.write_kubeconfig_name.as_deref().unwrap_or("coracle-admin"),
        auth: UserAuth::Certificate(&leaf),
    }
    .to_string();
    let path = &api.write_kubeconfig;
    let named = || format!("--write-kubeconfig {}", path.display());
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).with_context(named)?;
    }
    // On a full disk, too, the file of the last start will do.
    let kept = std::fs::read_to_string(path).is_ok_and(|old| old == text);
    if !kept {
        durable::write_private(path, text.as_bytes()).with_context(named)?;
    }
    if api.write_kubeconfig_group.is_some() {
        std::os::unix::fs::chown(path, None, api.write_kubeconfig_group).with_context(named)?;
    }
    if kept || api.write_kubeconfig_mode != 0o600 {
        let mode = std::fs::Permissions::from_mode(api.write_kubeconfig_mode);
        std::fs::set_permissions(path, mode).with_context(named)?;
    }
    Ok(())
}
