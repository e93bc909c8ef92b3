//! Registers the plugins whose sockets appear in the registration directory: drivers of volumes and of dynamic resources.

use std::collections::HashMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use component_base::backoff::Backoff;
use component_base::lasting::ProblemKind;
use component_base::watcher::{DirectoryWatcher, WatchFlags};
use component_base::{files, task};
use csi::registration::registration_client::RegistrationClient;
use csi::registration::{InfoRequest, PluginInfo, RegistrationStatus};
use csi::{call, connect};
use kubelet_base::warn_once;
use kubelet_devices::claims;
use kubelet_volumes::drivers::csi_driver::{self, CsiError};
use kubelet_volumes::drivers::node_object;
use kubelet_volumes::drivers::usual_directory::{KubeletDirLink, REGISTRY, USUAL};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

use crate::kubelet::Kubelet;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// A limit on plugins, in case somebody fills the directory with sockets.
const PLUGINS_MAX: usize = 256;

/// Changes when a socket is recreated.
type Identity = (u64, i64, i64);

/// The reason why a plugin is not registered. The plugin gets the message, which is upstream's.
#[derive(Debug, thiserror::Error)]
enum PluginError {
    #[error("no handler registered for plugin type: {kind} at socket {}", socket.display())]
    Type { kind: String, socket: PathBuf },
    #[error("invalid name of a plugin: {0:?}")]
    Name(String),
    #[error(transparent)]
    Csi(#[from] CsiError),
    #[error(transparent)]
    Services(#[from] claims::UnknownServices),
    #[error(transparent)]
    Call(#[from] csi::Error),
}

/// The types of plugins that the kubelet uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PluginKind {
    Volumes,
    Resources,
}

const NOT_WATCHED: ProblemKind = ProblemKind::standing(
    "PluginsNotWatched",
    "Repair what the error names; for too many open files, raise the sysctl fs.inotify.max_user_instances. Then run `systemctl restart UNIT` on that machine; its pods keep running.",
);

/// Registers each plugin whose socket appears, in a separate task, and removes it when the socket disappears.
pub async fn run(kubelet: Arc<Kubelet>) {
    let directory = kubelet.config.root_dir.join(REGISTRY);
    let watcher = watch(&directory);
    NOT_WATCHED.follow("", "it finds no drivers for volumes and devices", &watcher);
    let watcher = match watcher {
        Ok(watcher) => watcher,
        Err(error) => {
            tracing::error!(directory = %directory.display(), %error, "cannot watch the directory of plugins; drivers will not be found");
            return kubelet.shutdown.triggered().await;
        }
    };
    let _link = KubeletDirLink::new(Path::new(USUAL), &kubelet.config.root_dir);
    let announce = || AbortOnDropHandle::new(task::spawn(node_object::announce(kubelet.csi.clone())));
    let mut announced = announce();
    let lost = Arc::new(tokio::sync::Notify::new());
    let _restores = kubelet.node.as_ref().map(|node| kubelet_base::restores::follow(node, lost.clone()));
    let mut known: HashMap<PathBuf, (Identity, AbortOnDropHandle<()>)> = HashMap::new();
    loop {
        let found = sockets(&directory);
        let gone: Vec<PathBuf> =
            known.iter().filter(|(path, (id, _))| found.get(*path) != Some(id)).map(|(path, _)| path.clone()).collect();
        for path in gone {
            known.remove(&path);
            let made_anew = found.contains_key(&path);
            forget(&kubelet, &path, made_anew).await;
        }
        for (path, id) in found {
            known.entry(path.clone()).or_insert_with(|| {
                let task = task::spawn(register_until_done(kubelet.clone(), path));
                (id, AbortOnDropHandle::new(task))
            });
        }
        tokio::select! {
            changed = watcher.changed() => if changed.is_err() { break },
            // The server has lost the CSINode or its drivers, so all plugins register again.
            () = lost.notified() => {
                announced = announce();
                known.values_mut().for_each(|(id, _)| *id = Identity::default());
            }
        }
    }
    drop(announced);
}

/// Repeats failed calls that unstage volumes, until it is dropped.
pub async fn retry_unstaging(kubelet: Arc<Kubelet>) {
    loop {
        let names = kubelet.csi.drivers.unstaging_due().await;
        futures::future::join_all(names.iter().map(|name| kubelet.volumes.undo_rests(name))).await;
    }
}

fn watch(directory: &Path) -> std::io::Result<DirectoryWatcher> {
    std::fs::create_dir_all(directory)?;
    let events = WatchFlags::CREATE | WatchFlags::MOVED_TO | WatchFlags::MOVED_FROM | WatchFlags::DELETE;
    DirectoryWatcher::new(directory, events)
}

fn sockets(directory: &Path) -> HashMap<PathBuf, Identity> {
    let entries = files::or_problem(directory, std::fs::read_dir(directory)).into_iter().flatten().flatten();
    let shown = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let sockets = shown.filter_map(|entry| {
        let metadata = entry.metadata().ok().filter(|metadata| metadata.file_type().is_socket())?;
        Some((entry.path(), (metadata.ino(), metadata.ctime(), metadata.ctime_nsec())))
    });
    sockets.take(PLUGINS_MAX).collect()
}

async fn forget(kubelet: &Arc<Kubelet>, socket: &Path, made_anew: bool) {
    kubelet.claims.forget(socket, |pod| kubelet.notify(pod));
    csi_driver::forget(&kubelet.csi, socket, made_anew).await;
}

async fn register_until_done(kubelet: Arc<Kubelet>, socket: PathBuf) {
    let mut backoff = Backoff::new(RETRY, RETRY_MAX);
    let registered = loop {
        match register(&kubelet, &socket).await {
            Ok(registered) => break registered,
            Err(error) => warn_once!(&socket, error, socket = %socket.display(), "cannot register plugin, retrying"),
        }
        backoff.wait().await;
    };
    match registered {
        Some((name, Some(plugin))) => claims::follow(&kubelet.claims, |pod| kubelet.notify(pod), &name, &plugin).await,
        Some((name, None)) => csi_driver::follow_limit(&kubelet.csi, &name).await,
        None => {}
    }
}

/// A driver's name, and its plugin if it is one of dynamic resources.
type Registered = (String, Option<claims::DriverProcess>);

/// Returns an error if a retry makes sense, and `None` if the plugin is refused. The plugin is notified of the result.
async fn register(kubelet: &Arc<Kubelet>, socket: &Path) -> Result<Option<Registered>, PluginError> {
    let mut client = RegistrationClient::new(connect(socket));
    let info = call(CALL_TIMEOUT, client.get_info(InfoRequest {})).await?;
    let kind = match check(&info, socket) {
        Ok(kind) => kind,
        Err(refusal) => {
            tracing::warn!(socket = %socket.display(), %refusal, "plugin rejected");
            return notify(&mut client, Some(&refusal)).await.map(|()| None);
        }
    };
    let outcome = install(kubelet, &info, kind, socket).await;
    notify(&mut client, outcome.as_ref().err()).await?;
    let followed = outcome?;
    tracing::info!(driver = info.name, kind = info.r#type, "driver registered");
    // Pods may be waiting for the driver, and volumes left by a crash can be released now.
    kubelet.notify_all();
    if kind == PluginKind::Volumes {
        kubelet.volumes.undo_rests(&info.name).await;
    }
    Ok(Some((info.name, followed)))
}

async fn install(
    kubelet: &Kubelet,
    info: &PluginInfo,
    kind: PluginKind,
    socket: &Path,
) -> Result<Option<claims::DriverProcess>, PluginError> {
    let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { PathBuf::from(&info.endpoint) };
    match kind {
        PluginKind::Volumes => {
            csi_driver::install(&kubelet.csi, &info.name, &endpoint, socket).await?;
            Ok(None)
        }
        PluginKind::Resources => {
            let plugin = claims::DriverProcess::new(&endpoint, socket, &info.supported_versions)?;
            kubelet.claims.drivers.add(&info.name, plugin.clone());
            Ok(Some(plugin))
        }
    }
}

async fn notify(client: &mut RegistrationClient<Channel>, error: Option<&PluginError>) -> Result<(), PluginError> {
    let text = error.map(ToString::to_string).unwrap_or_default();
    let status = RegistrationStatus { plugin_registered: error.is_none(), error: text };
    call(CALL_TIMEOUT, client.notify_registration_status(status)).await?;
    Ok(())
}

fn check(info: &PluginInfo, socket: &Path) -> Result<PluginKind, PluginError> {
    let kind = match info.r#type.as_str() {
        "CSIPlugin" => PluginKind::Volumes,
        "DRAPlugin" => PluginKind::Resources,
        other => return Err(PluginError::Type { kind: other.to_owned(), socket: socket.to_owned() }),
    };
    if info.name.is_empty() || !kubelet_base::pod::is_safe_name(&info.name) {
        return Err(PluginError::Name(info.name.clone()));
    }
    match kind {
        PluginKind::Volumes => csi_driver::check(&info.supported_versions)?,
        PluginKind::Resources => claims::check_services(&info.supported_versions)?,
    }
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_that_cannot_be_used_are_told_why() {
        let judge = |kind: &str, name: &str, versions: &[&str]| {
            let supported_versions = versions.iter().map(|version| (*version).to_owned()).collect();
            let info =
                PluginInfo { r#type: kind.into(), name: name.into(), endpoint: String::new(), supported_versions };
            check(&info, Path::new("/r/a.sock")).err().map(|refusal| refusal.to_string())
        };
        assert_eq!(judge("CSIPlugin", "a.example", &["0.3.0", "1.0.0"]), None);
        assert_eq!(judge("CSIPlugin", "a.example", &["v1.2"]), None);
        let refusal = "no handler registered for plugin type: DevicePlugin at socket /r/a.sock";
        assert_eq!(judge("DevicePlugin", "a", &["v1"]).as_deref(), Some(refusal));
        assert!(judge("CSIPlugin", "a", &["0.3.0", "10.0"]).is_some_and(|why| why.contains("[0.3.0 10.0]")));
        assert!(judge("CSIPlugin", "../a", &["1.0"]).is_some());
        assert_eq!(judge("DRAPlugin", "a.example", &["v2.DRAPlugin", "v1beta1.DRAPlugin"]), None);
        assert!(judge("DRAPlugin", "a", &["1.0"]).is_some_and(|why| why.contains("[\"1.0\"]")));
    }

    #[test]
    fn only_sockets_that_are_shown_count() {
        let directory = tempfile::tempdir().expect("a directory");
        let bind = |name: &str| std::os::unix::net::UnixListener::bind(directory.path().join(name)).expect("a socket");
        let _listeners = [bind("a.sock"), bind(".hidden.sock")];
        std::fs::write(directory.path().join("file"), "").expect("written");
        let first = sockets(directory.path());
        assert_eq!(first.keys().collect::<Vec<_>>(), [&directory.path().join("a.sock")]);
        std::fs::remove_file(directory.path().join("a.sock")).expect("removed");
        assert!(sockets(directory.path()).is_empty());
    }
}
