//! The cluster's API, through SSH: the user's machine may have no other way to it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use admin_api::paths::{SERVERS_PATH, STORE_PATH};
use admin_api::status::ClusterStatus;
use client::{Client, raw};
use component_base::task::spawn_in;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::file::Machine;
use crate::places::ServiceSettings;
use crate::ssh::SshLogin;
use crate::{BinaryInfo, Error};

const REQUEST_LIMIT: Duration = Duration::from_secs(20);

/// Replaces the address in a kubeconfig that a server wrote. Also returns the old one.
pub(crate) fn readdressed(kubeconfig: &str, address: &str) -> Option<(String, String)> {
    let (before, rest) = kubeconfig.split_once("https://")?;
    let (old, after) = rest.split_at(rest.find(['\n', '"'])?);
    Some((format!("{before}https://{address}{after}"), old.to_owned()))
}

/// A client of one server. Dropping it ends its tunnels.
struct TunnelClient {
    client: Client,
    _accepting: JoinSet<()>,
}

impl TunnelClient {
    async fn open(server: &Machine, program: BinaryInfo) -> Result<Self, Error> {
        let login = &server.login;
        let places = ServiceSettings::of(server, program).await?;
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(|error| login.error(error))?;
        let here = listener.local_addr().map_err(|error| login.error(error))?.to_string();
        let kubeconfig = readdressed(&login.call("cat", &[&places.kubeconfig]).await?, &here);
        let (kubeconfig, there) = kubeconfig.ok_or_else(|| login.error("its kubeconfig names no server"))?;
        let mut accepting = JoinSet::new();
        let own = login.clone();
        spawn_in(&mut accepting, async move {
            let mut tunnels = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let login = own.clone();
                let there = there.clone();
                spawn_in(&mut tunnels, async move { _ = login.forward(stream, &there).await });
            }
        });
        Ok(Self { client: client_of(login, &kubeconfig).await?, _accepting: accepting })
    }
}

async fn client_of(login: &SshLogin, kubeconfig: &str) -> Result<Client, Error> {
    check_kubeconfig(kubeconfig).map_err(|why| login.error(why))?;
    let mut file = tempfile::NamedTempFile::new().map_err(|error| login.error(error))?;
    file.write_all(kubeconfig.as_bytes()).map_err(|error| login.error(error))?;
    client::from_kubeconfig(file.path()).await.map_err(|error| login.error(error))
}

/// A kubeconfig can name programs to run and files to send. One from a machine must not.
pub(crate) fn check_kubeconfig(text: &str) -> Result<(), &'static str> {
    let config: Value = serde_saphyr::from_str(text).map_err(|_| "its kubeconfig is no YAML")?;
    let keys = |list: &str, field: &'static str| {
        let entries = config[list].as_array().into_iter().flatten();
        entries.flat_map(move |entry| entry[field].as_object().into_iter().flat_map(|fields| fields.keys()))
    };
    let is_plain =
        keys("users", "user").chain(keys("clusters", "cluster")).all(|key| key.ends_with("-data") || key == "server");
    if is_plain { Ok(()) } else { Err("its kubeconfig is not the one that Coracle wrote") }
}

/// What `coracle status` reports on a ready server.
async fn status_of(client: &Client) -> Option<ClusterStatus> {
    let (servers, store) = tokio::try_join!(raw::get(client, SERVERS_PATH), raw::get(client, STORE_PATH)).ok()?;
    Some(ClusterStatus::new(
        &apimachinery::json::from_str(&servers).ok()?,
        &apimachinery::json::from_str(&store).ok()?,
        true,
    ))
}

/// The API of whichever server answers.
pub(crate) struct ClusterApi<'a> {
    servers: Vec<&'a Machine>,
    program: BinaryInfo,
    tunnels: Mutex<BTreeMap<usize, TunnelClient>>,
    /// The last server that answered.
    current: Mutex<Option<(&'a Machine, Client)>>,
}

impl<'a> ClusterApi<'a> {
    pub fn new(servers: impl Iterator<Item = &'a Machine>, program: BinaryInfo) -> Self {
        Self { servers: servers.collect(), program, tunnels: Mutex::default(), current: Mutex::default() }
    }

    /// Finds a ready server, and returns its view.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        let mut tunnels = self.tunnels.lock().await;
        let mut last = Error::NoServer;
        for (at, server) in self.servers.iter().enumerate() {
            let opened = match tunnels.remove(&at) {
                Some(tunnel) => Ok(tunnel),
                None => TunnelClient::open(server, self.program).await,
            };
            let Ok(tunnel) = opened.map_err(|error| last = error) else { continue };
            let client = tunnel.client.clone();
            let asking = async {
                raw::get(&client, "/readyz").await.map_err(|error| raw::root_cause(&error))?;
                status_of(&client).await.ok_or_else(|| "it reports no status".to_owned())
            };
            match tokio::time::timeout(REQUEST_LIMIT, asking).await.unwrap_or_else(|_| Err("no answer".to_owned())) {
                Ok(status) => {
                    tunnels.insert(at, tunnel);
                    *self.current.lock().await = Some((server, client));
                    return Ok(status);
                }
                Err(why) => {
                    last = server.login.error(format!("its API is not ready, or SSH forwards no port to it: {why}"))
                }
            }
        }
        Err(last)
    }

    /// The server that answered [`Self::status`] last.
    pub async fn server(&self) -> Result<&'a Machine, Error> {
        self.current.lock().await.as_ref().map(|(server, _)| *server).ok_or(Error::NoServer)
    }

    pub async fn client(&self) -> Result<Client, Error> {
        self.current.lock().await.as_ref().map(|(_, client)| client.clone()).ok_or(Error::NoServer)
    }

    /// Sends a request to that server. Returns the code of a refusal that is among `expected`.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        body: &Value,
        expected: &[u16],
    ) -> Result<Result<Value, u16>, Error> {
        let client = self.client().await?;
        match tokio::time::timeout(REQUEST_LIMIT, raw::send(&client, method, path, body)).await {
            Ok(Ok(answer)) => Ok(Ok(answer)),
            Ok(Err(kube::Error::Api(status))) if expected.contains(&status.code) => Ok(Err(status.code)),
            Ok(Err(kube::Error::Api(status))) => Err(Error::Api(status.message.clone())),
            Ok(Err(error)) => Err(Error::Api(raw::root_cause(&error))),
            Err(_) => Err(Error::Api(format!("no answer to {method} {path}"))),
        }
    }

    /// Null if the object does not exist.
    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        Ok(self.send("GET", path, &Value::Null, &[404]).await?.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_cannot_make_its_kubeconfig_run_a_program() {
        assert!(check_kubeconfig("users: [{user: {client-key-data: a}}]\nclusters: [{cluster: {server: b}}]").is_ok());
        assert!(check_kubeconfig("users: [{user: {exec: {command: a}}}]").is_err());
        assert!(check_kubeconfig("users: [{user: {tokenFile: a}}]").is_err());
    }
}
