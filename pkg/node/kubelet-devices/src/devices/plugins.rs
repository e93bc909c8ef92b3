//! Plugins register at the kubelet's socket and then report their devices.

use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::Arc;

use component_base::task;
use device_plugin::v1beta1::device_plugin_client::DevicePluginClient;
use device_plugin::v1beta1::registration_server::{Registration, RegistrationServer};
use device_plugin::v1beta1::{Empty, RegisterRequest};
use device_plugin::{HEALTHY, KUBELET_SOCKET, VERSION};
use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::{DeviceManager, RegisteredPlugin};

/// A limit on resources, in case somebody registers without end.
const RESOURCES_MAX: usize = 256;

const NO_SOCKET: component_base::lasting::ProblemKind = component_base::lasting::ProblemKind::standing(
    "DevicePluginsRefused",
    "Repair what the error names, then run `systemctl restart UNIT` on that machine; its pods keep running.",
);

/// Wakes pods that may be waiting for a device.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// Serves registrations until it is dropped.
pub async fn run(devices: Arc<DeviceManager>, wake: Wake) {
    let directory = &devices.directory;
    let listener = listen(directory);
    NO_SOCKET.follow("", format_args!("device plugins cannot register in {}", directory.display()), &listener);
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(directory = %directory.display(), %error, "device plugins cannot register");
            return std::future::pending().await;
        }
    };
    let service =
        RegistrationServer::new(RegistrationService { devices: devices.clone(), wake, followed: Mutex::default() });
    let error = device_plugin::serve(listener, service).await;
    tracing::error!(%error, "device plugins cannot register any more");
    NO_SOCKET.note("", format_args!("device plugins cannot register any more: {error}"));
}

/// Plugins notice a new kubelet when its socket is recreated, or when their own is gone.
fn listen(directory: &Path) -> std::io::Result<UnixListener> {
    std::fs::create_dir_all(directory)?;
    for entry in std::fs::read_dir(directory)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket()) {
            std::fs::remove_file(entry.path())?;
        }
    }
    // Plugins connect at once, and a new socket refuses connections for a moment.
    let new = directory.join(".kubelet.sock");
    let listener = UnixListener::bind(&new)?;
    std::fs::rename(new, directory.join(KUBELET_SOCKET))?;
    Ok(listener)
}

struct RegistrationService {
    devices: Arc<DeviceManager>,
    wake: Wake,
    /// By resource. A plugin that registers again replaces its earlier self.
    followed: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
}

/// Returns why a registration is not accepted, in upstream's words.
fn find_fault(request: &RegisterRequest) -> Option<String> {
    let version = &request.version;
    let resource = &request.resource_name;
    if version != VERSION {
        return Some(format!(
            "requested API version {version:?} is not supported by kubelet. Supported version is [{VERSION:?}]"
        ));
    }
    let domain = resource.split_once('/').map(|(domain, _)| domain);
    let is_own = domain.is_some_and(|domain| domain == "kubernetes.io" || domain.ends_with(".kubernetes.io"));
    if domain.is_none() || is_own || !apimachinery::validation::is_qualified_name(resource).is_empty() {
        return Some(format!("the ResourceName {resource:?} is invalid"));
    }
    let is_name = !request.endpoint.is_empty() && kubelet_base::pod::is_safe_name(&request.endpoint);
    (!is_name).then(|| format!("the endpoint {:?} is not the name of a socket", request.endpoint))
}

#[tonic::async_trait]
impl Registration for RegistrationService {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        if let Some(fault) = find_fault(&request) {
            tracing::warn!(resource = request.resource_name, fault, "device plugin rejected");
            return Err(Status::invalid_argument(fault));
        }
        let mut followed = self.followed.lock();
        if followed.len() >= RESOURCES_MAX && !followed.contains_key(&request.resource_name) {
            return Err(Status::resource_exhausted("too many resources of device plugins"));
        }
        let name = request.resource_name.clone();
        // The earlier task ends first, so that it cannot take the new plugin's devices away.
        drop(followed.remove(&name));
        let task = task::spawn(follow(self.devices.clone(), self.wake.clone(), request));
        followed.insert(name, AbortOnDropHandle::new(task));
        Ok(Response::new(Empty {}))
    }
}

/// Follows the devices of a plugin until it ends.
async fn follow(devices: Arc<DeviceManager>, wake: Wake, request: RegisterRequest) {
    let resource = request.resource_name;
    let client = DevicePluginClient::new(csi::connect(&devices.directory.join(&request.endpoint)));
    // Many plugins name their options only when they are asked.
    let asked = csi::call(super::LIMIT, client.clone().get_device_plugin_options(Empty {})).await;
    let plugin =
        RegisteredPlugin { client: client.clone(), options: asked.ok().or(request.options).unwrap_or_default() };
    devices.plugins.lock().insert(resource.clone(), plugin);
    tracing::info!(resource, "device plugin registered");
    let outcome = report(&devices, &wake, client, &resource).await;
    let why = outcome.err().map_or_else(|| "it closed the stream".to_owned(), |status| status.message().to_owned());
    tracing::warn!(resource, why, "the device plugin is gone; its devices are not given to other containers");
    devices.plugins.lock().remove(&resource);
    let mut state = devices.state.lock();
    state.lose(&resource);
    devices.save(&state);
    drop(state);
    devices.changed.notify_one();
    wake();
}

async fn report(
    devices: &DeviceManager,
    wake: &Wake,
    mut client: DevicePluginClient<tonic::transport::Channel>,
    resource: &str,
) -> Result<(), Status> {
    let mut reports = client.list_and_watch(Empty {}).await?.into_inner();
    while let Some(report) = reports.message().await? {
        let found = report.devices.into_iter().map(|device| (device.id, device.health == HEALTHY)).collect();
        let mut state = devices.state.lock();
        if state.set(resource, found) {
            devices.save(&state);
            drop(state);
            devices.changed.notify_one();
            wake();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_registrations_are_refused_with_the_cause() {
        let request = |version: &str, resource: &str, endpoint: &str| RegisterRequest {
            version: version.to_owned(),
            resource_name: resource.to_owned(),
            endpoint: endpoint.to_owned(),
            options: None,
        };
        for (request, cause) in [
            (request("v1beta1", "example.com/gpu", "gpu.sock"), None),
            (request("v1", "example.com/gpu", "gpu.sock"), Some("API version \"v1\"")),
            (request("v1beta1", "gpu", "gpu.sock"), Some("ResourceName \"gpu\"")),
            (request("v1beta1", "node.kubernetes.io/gpu", "gpu.sock"), Some("ResourceName")),
            (request("v1beta1", "example.com/g pu", "gpu.sock"), Some("ResourceName")),
            (request("v1beta1", "example.com/gpu", "../gpu.sock"), Some("endpoint")),
            (request("v1beta1", "example.com/gpu", ""), Some("endpoint")),
        ] {
            let fault = find_fault(&request);
            assert_eq!(fault.is_some(), cause.is_some(), "{request:?}");
            assert!(cause.is_none_or(|cause| fault.is_some_and(|fault| fault.contains(cause))), "{request:?}");
        }
    }
}
