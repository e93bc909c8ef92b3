//! A CSI driver for tests. Volumes are directories on this machine, and devices are files behind loop devices.
//!
//! `csi-driver serve NAME KUBELET_ROOT STATE` runs the driver with all its services. Its data is in `STATE/volumes` and
//! `STATE/snapshots`. `STATE/calls` lists the received calls, and files next to it make calls fail, block or end the
//! process ([`calls`]).
//!
//! `csi-driver sidecars NAME KUBELET_ROOT KUBECONFIG` replaces Kubernetes' own sidecars. It provisions, attaches and
//! resizes volumes according to the API's objects ([`sidecars`]).

mod calls;
mod controller;
mod identity;
mod mounts;
mod node;
mod serve;
mod sidecars;
mod store;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use csi::registration::registration_server::RegistrationServer;
use csi::v1::controller_server::ControllerServer;
use csi::v1::identity_server::IdentityServer;
use csi::v1::node_server::NodeServer;

use self::calls::Calls;
use self::controller::Controller;
use self::identity::Identity;
use self::node::Node;
use self::serve::route;
use self::store::Store;

/// The driver's socket.
fn endpoint(root: &Path, name: &str) -> PathBuf {
    root.join("plugins").join(name).join("csi.sock")
}

async fn serve(name: &str, root: &Path, state: &Path) -> anyhow::Result<()> {
    let volumes = Store::open(&state.join("volumes"))?;
    let snapshots = Store::open(&state.join("snapshots"))?;
    let calls = Arc::new(Calls::new(state));
    let endpoint = endpoint(root, name);
    let identity = Identity { name: name.to_owned(), endpoint: endpoint.clone(), calls: calls.clone() };
    let controller = Controller { calls: calls.clone(), volumes: volumes.clone(), snapshots };
    let services = vec![
        route("/csi.v1.Identity/", IdentityServer::new(identity.clone())),
        route("/csi.v1.Controller/", ControllerServer::new(controller)),
        route("/csi.v1.Node/", NodeServer::new(Node { calls, volumes })),
    ];
    let socket = root.join("plugins_registry").join(format!("{name}-reg.sock"));
    let registration = vec![route("/pluginregistration.Registration/", RegistrationServer::new(identity))];
    // Register the driver only once it listens.
    let driver = serve::listen(&endpoint)?;
    tokio::try_join!(serve::run(driver, services), serve::run(serve::listen(&socket)?, registration))?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments.as_slice() {
        ["serve", name, root, state] => serve(name, Path::new(root), Path::new(state)).await.context("serving"),
        ["sidecars", name, root, kubeconfig] => {
            sidecars::run(name, &endpoint(Path::new(root), name), Path::new(kubeconfig)).await
        }
        _ => anyhow::bail!(
            "usage: csi-driver serve NAME KUBELET_ROOT STATE | csi-driver sidecars NAME KUBELET_ROOT KUBECONFIG"
        ),
    }
}
