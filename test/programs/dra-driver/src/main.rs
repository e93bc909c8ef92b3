//! A driver for dynamic resources, for tests: `test-dra-driver KUBELET_ROOT KUBECONFIG NODE COUNT STATE` offers devices
//! that exist only by name.
//!
//! A container gets `/dev/zero` as `/dev/DEVICE` and the device's name in the variable `DEVICE_REQUEST`, from files of the
//! Container Device Interface. `STATE/calls` lists the received calls, and the devices named in `STATE/sick` are reported
//! as unhealthy.

mod cdi;
mod driver;
mod health;
mod slice;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use csi::registration::registration_server::{Registration, RegistrationServer};
use csi::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use dra::health::v1::dra_resource_health_server::DraResourceHealthServer;
use dra::v1::dra_plugin_server::DraPluginServer;
use hyper::body::Incoming;
use kube::config::{KubeConfigOptions, Kubeconfig};
use tokio::net::UnixListener;
use tonic::{Request, Response, Status};
use tower::Service as _;

use self::driver::Driver;
use self::health::Health;

const NAME: &str = "devices.dra.example";

/// Tells the kubelet where the driver is.
struct Desk(PathBuf);

#[tonic::async_trait]
impl Registration for Desk {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: "DRAPlugin".to_owned(),
            name: NAME.to_owned(),
            endpoint: self.0.display().to_string(),
            supported_versions: vec!["v1.DRAPlugin".to_owned(), "v1.DRAResourceHealth".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        status: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        println!("registration: {:?}", status.into_inner());
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

fn listen(socket: &Path) -> anyhow::Result<UnixListener> {
    if let Some(directory) = socket.parent() {
        std::fs::create_dir_all(directory)?;
    }
    // Of a killed process.
    let _ = std::fs::remove_file(socket);
    UnixListener::bind(socket).with_context(|| format!("listening on {}", socket.display()))
}

async fn connect(kubeconfig: &str) -> anyhow::Result<kube::Client> {
    pki::tls::install_provider();
    let config = Kubeconfig::read_from(kubeconfig)?;
    let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?;
    kube::Client::try_from(config).context("the cluster's client")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [root, kubeconfig, node, count, state] = arguments.as_slice() else {
        anyhow::bail!("usage: test-dra-driver KUBELET_ROOT KUBECONFIG NODE COUNT STATE");
    };
    let root = Path::new(root);
    let state = PathBuf::from(state);
    let count = count.parse().context("COUNT")?;
    std::fs::create_dir_all(&state)?;
    let client = connect(kubeconfig).await?;
    let endpoint = root.join("plugins").join(NAME).join("dra.sock");
    let driver = listen(&endpoint)?;
    let registry = listen(&root.join("plugins_registry").join("dra.sock"))?;
    let claims = DraPluginServer::new(Driver { client: client.clone(), state: state.clone() });
    let health = DraResourceHealthServer::new(Health { node: node.clone(), count, state });
    let both = tower::service_fn(move |request: http::Request<Incoming>| {
        let mut claims = claims.clone();
        let mut health = health.clone();
        if request.uri().path().contains("DRAResourceHealth") { health.call(request) } else { claims.call(request) }
    });
    tokio::select! {
        error = device_plugin::serve(driver, both) => Err(error.into()),
        error = device_plugin::serve(registry, RegistrationServer::new(Desk(endpoint))) => Err(error.into()),
        outcome = slice::publish(client, node, count) => outcome,
    }
}
