//! The first process of a node. It prepares the node, runs `coracle server` or `coracle agent`, collects orphans, and ends
//! with that process. Meanwhile it answers the commands, serves the registry, and passes DNS queries to the host.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use apimachinery::tree::json;
use component_base::durable;
use component_base::task::spawn;
use config::dev::DevDriver;
use futures::FutureExt as _;
use kubelet_images::import::command::NodeImageStore;
use rustix::process::{Pid, Signal, WaitOptions};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::signal::unix::{SignalKind, signal};

use crate::control::{self, FORWARDER, ForwarderRequest, NodeRequest};
use crate::driver::root_fs::{DATA_DIR, PATH, SHARED};
use crate::record::{API_PORT, DevCluster, DevNode};
use crate::registry;

/// The same script prepares the container image's nodes.
const ENTRYPOINT: &str = include_str!("../../../../hack/package/entrypoint");
/// The node's resolver. It is not a loopback address, so that pods with the DNS policy `Default` reach it too.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 53);

pub(crate) async fn run(name: &str) -> anyhow::Result<()> {
    let cluster = DevCluster::read(SHARED.into())?;
    let outcome = serve(&cluster, &cluster.node(name)?).await;
    if let Err(error) = &outcome {
        writeln!(cluster.open_log(name)?, "error: {error:#}")?;
    }
    outcome
}

async fn serve(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    configure_network(cluster, node).await?;
    fs::create_dir_all("/etc/coracle")?;
    durable::write_private("/etc/coracle/config.yaml".as_ref(), settings(cluster, node).to_string().as_bytes())?;
    spawn(resolve_udp(Arc::new(UdpSocket::bind((RESOLVER, 53)).await?)));
    spawn(resolve_tcp(TcpListener::bind((RESOLVER, 53)).await?));
    let images = TcpListener::bind((Ipv4Addr::LOCALHOST, cluster.registry_port)).await?;
    spawn(registry::serve(images, &cluster.directory, registry::RegistryAccess::Pull));
    spawn(control::serve(control::listen(&cluster.directory, &node.name)?, answer));

    if let Some(server) = server_to_join(cluster, node) {
        wait_for_first_start(server).await;
    }
    let mut children = signal(SignalKind::child())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let coracle = Pid::from_child(&command(cluster, node)?.spawn().context("starting sh")?);
    loop {
        tokio::select! {
            _ = terminate.recv() => rustix::process::kill_process(coracle, Signal::TERM)?,
            _ = children.recv() => {}
        }
        while let Ok(Some((ended, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            match status.exit_status() {
                _ if ended != coracle => {}
                Some(0) => return Ok(()),
                _ => bail!("coracle has failed"),
            }
        }
    }
}

async fn configure_network(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    let netlink = netlink::Netlink::open()?;
    let loopback = netlink.require("lo").await?.index;
    netlink.set_up(loopback).await?;
    netlink.add_labelled(loopback, RESOLVER.into(), "lo:dev").await?;
    if cluster.driver == DevDriver::Namespaces {
        let uplink = netlink.require("eth0").await?.index;
        netlink.add_address(uplink, DevCluster::in_network(node.address)).await?;
        netlink.set_up(uplink).await?;
        netlink.route_through(uplink, cluster.gateway().into()).await?;
    }
    // In a container, these files are mounts and cannot be replaced.
    fs::write("/etc/resolv.conf", format!("nameserver {RESOLVER}\n"))?;
    Ok(fs::write("/etc/hosts", format!("127.0.0.1 localhost\n::1 localhost\n{} {}\n", node.address, node.name))?)
}

/// The user's flags override these.
fn settings(cluster: &DevCluster, node: &DevNode) -> Value {
    let mut settings = json!({
        "node-name": node.name,
        "node-ip": node.address,
        "token": cluster.token,
        "write-kubeconfig-name": cluster.context(),
        "prefer-imported-images": true,
        // Developers' disks are large and often nearly full.
        "eviction-hard": "memory.available<100Mi,nodefs.available<1Gi,imagefs.available<1Gi",
        "image-gc-high-threshold": 100,
    });
    if let Some(server) = server_to_join(cluster, node) {
        settings["server"] = format!("https://{server}").into();
    }
    settings
}

fn server_to_join(cluster: &DevCluster, node: &DevNode) -> Option<SocketAddr> {
    cluster.nodes().first().filter(|first| first.name != node.name).map(|first| (first.address, API_PORT).into())
}

/// A first join fails if the server does not listen yet. Later starts need no particular server.
async fn wait_for_first_start(server: SocketAddr) {
    const PAUSE: Duration = Duration::from_millis(20);
    const ATTEMPT_LIMIT: Duration = Duration::from_millis(200);
    let is_new = fs::read_dir(DATA_DIR).map_or(true, |mut entries| entries.next().is_none());
    while is_new && !matches!(tokio::time::timeout(ATTEMPT_LIMIT, TcpStream::connect(server)).await, Ok(Ok(_))) {
        tokio::time::sleep(PAUSE).await;
    }
}

fn command(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<Command> {
    let log = cluster.open_log(&node.name)?;
    let mut command = Command::new("/bin/sh");
    command.args(["-c", ENTRYPOINT, "entrypoint"]).env_clear().env("PATH", PATH).envs(&cluster.proxies);
    match node.is_server {
        true => command.arg("server").args(&cluster.options.server_flags),
        false => command.arg("agent"),
    };
    if !cluster.proxies.is_empty() {
        let given = cluster.proxies.get("NO_PROXY").map(String::as_str).unwrap_or_default();
        command.env("NO_PROXY", format!("localhost,{},{given}", cluster.subnet()));
    }
    // The node shares the host's kernel, and must never reset it.
    command.env("CORACLE_WATCHDOG_DEVICE", "/run/no-watchdog");
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

async fn answer(request: NodeRequest) -> anyhow::Result<Value> {
    match request {
        NodeRequest::Ping => Ok(Value::Null),
        NodeRequest::Kubeconfig => Ok(fs::read_to_string("/etc/coracle/coracle.yaml")?.into()),
        NodeRequest::Import { file } => {
            let store = NodeImageStore {
                runtime: cri::RemoteRuntime::new("unix:///run/coracle/containerd/containerd.sock")?,
                root_dir: Path::new(DATA_DIR).join("agent/kubelet"),
                adds_short_names: true,
            };
            let names = store.import(&Path::new(SHARED).join(file), Arc::new(|_, _| {})).await?;
            store.remove_replaced(&names).await?;
            Ok(names.into())
        }
    }
}

/// Only the host can ask its resolvers: they may be on its loopback or behind its VPN, and they change with its network.
async fn resolve(query: Vec<u8>, is_udp: bool) -> anyhow::Result<Vec<u8>> {
    let request = ForwarderRequest::Resolve { query, is_udp };
    let response: Option<Vec<u8>> = control::call(SHARED.as_ref(), FORWARDER, &request, control::ANSWER_LIMIT).await?;
    response.context("not a query")
}

async fn resolve_udp(socket: Arc<UdpSocket>) {
    let mut buffer = [0; 4096];
    loop {
        let Ok((size, client)) = socket.recv_from(&mut buffer).await else { continue };
        let socket = socket.clone();
        let query = buffer[..size].to_vec();
        spawn(async move {
            if let Ok(response) = resolve(query, true).await {
                // The client asks again.
                let _ = socket.send_to(&response, client).await;
            }
        });
    }
}

async fn resolve_tcp(listener: TcpListener) {
    async fn converse(mut stream: TcpStream) -> anyhow::Result<()> {
        loop {
            let mut query = vec![0; tokio::time::timeout(control::ANSWER_LIMIT, stream.read_u16()).await??.into()];
            tokio::time::timeout(control::ANSWER_LIMIT, stream.read_exact(&mut query)).await??;
            let response = resolve(query, false).await?;
            stream.write_all(&[&u16::try_from(response.len())?.to_be_bytes(), &response[..]].concat()).await?;
        }
    }
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(spawn(converse(stream).map(drop))),
            Err(_) => tokio::time::sleep(control::ACCEPT_PAUSE).await,
        }
    }
}
