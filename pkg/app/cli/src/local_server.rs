//! The server of this machine, for commands that must work while its API does not.

use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::service::ServiceManager;
use anyhow::Context as _;
use client::{Client, raw};
use config::invocation::ServiceInvocation;
use config::joining::AdminOptions;
use config::{files, unit};
use server::local_access;

use crate::admin;
use crate::local_service::LocalService;

/// A server that is only slow gives the same answers on its socket.
const PORT_PATIENCE: Duration = Duration::from_secs(2);

pub struct LocalServer {
    pub name: String,
    pub data_dir: PathBuf,
    pub invocation: ServiceInvocation,
    pub manager: ServiceManager,
}

impl LocalServer {
    /// The server that writes this kubeconfig, whether it runs or not. Any other kubeconfig may be of another cluster.
    pub fn of(admin: &AdminOptions) -> Option<Self> {
        let mut invocations = unit::invocations(&files::local, ServiceInvocation::running).unwrap_or_default();
        if let Some(file) = &admin.config {
            let arguments = vec!["server".to_owned(), format!("--config={}", file.display())];
            invocations.extend(ServiceInvocation::here(arguments));
        }
        // A process does not tell who has started it.
        match (Self::running(admin), Self::among(invocations, admin)) {
            (Some(process), Some(service)) => Some(Self { manager: service.manager, ..process }),
            (process, service) => process.or(service),
        }
    }

    /// The same, if it has a process.
    pub fn running(admin: &AdminOptions) -> Option<Self> {
        Self::among(ServiceInvocation::running(), admin)
    }

    fn among(invocations: Vec<ServiceInvocation>, admin: &AdminOptions) -> Option<Self> {
        let kubeconfig = std::path::absolute(&admin.kubeconfig).ok()?;
        let mut services = invocations.into_iter().filter_map(|invocation| LocalService::of(invocation).ok());
        let service = services.find(|service| {
            // One that has not found its cluster yet has neither file.
            service.role() == "server"
                && Path::new(&service.setting("write-kubeconfig")) == kubeconfig
                && (service.data_dir().join("server").exists() || !kubeconfig.exists())
        })?;
        Some(Self {
            name: service.setting("node-name"),
            data_dir: service.data_dir(),
            manager: service.manager(),
            invocation: service.invocation,
        })
    }

    /// `None` if the server does not listen on its socket.
    pub async fn client(&self) -> Option<Client> {
        local_access::client(&self.data_dir).await.ok()
    }
}

/// A client for the API's port, if `path` succeeds there.
pub async fn try_port(admin: &AdminOptions, path: &str, limit: Duration) -> anyhow::Result<Client> {
    let client = admin::connect(admin).await?;
    let answer = tokio::time::timeout(limit, raw::get(&client, path)).await;
    answer.ok().context("the server does not answer in time")?.map_err(|error| admin::explain(admin, error))?;
    Ok(client)
}

/// This machine's server, if the kubeconfig leads to it and does not find it ready.
pub async fn in_trouble(admin: &AdminOptions) -> Option<LocalServer> {
    try_port(admin, "/readyz", PORT_PATIENCE).await.err()?;
    LocalServer::of(admin)
}

/// Like [`admin::connect`], but takes the socket of a server that is [`in_trouble`].
pub async fn connect(admin: &AdminOptions) -> anyhow::Result<Client> {
    if let Some(server) = in_trouble(admin).await
        && let Some(client) = server.client().await
    {
        return Ok(client);
    }
    admin::connect(admin).await
}
