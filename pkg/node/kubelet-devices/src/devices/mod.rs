//! Devices of plugins, such as GPUs: containers ask for them as extended resources.
//!
//! Start reading at [`state`] (pure: who has which device) and [`plugins`], which learns of the devices.

mod plugins;
mod state;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::json;
use component_base::{durable, files};
use csi::call;
use device_plugin::pod_resources::ContainerDevices;
use device_plugin::v1beta1::device_plugin_client::DevicePluginClient;
use device_plugin::v1beta1::{
    AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse, ContainerPreferredAllocationRequest,
    DevicePluginOptions, PreStartContainerRequest, PreferredAllocationRequest,
};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceHealth, ResourceStatus};
use kubelet_base::pod::{PodExt as _, is_sidecar};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::transport::Channel;

use self::state::{ContainerKey, DeviceAllocation, DeviceShortage, DeviceState};

pub use self::plugins::run;
pub use self::state::{DeviceFile, DeviceGrant, DeviceMount};

/// The directory for the plugins' sockets, below the kubelet's directory.
const DIRECTORY: &str = "device-plugins";
/// Some plugins prepare a device for half a minute.
const LIMIT: Duration = Duration::from_secs(30);

/// A registered plugin.
#[derive(Clone, Debug)]
struct RegisteredPlugin {
    client: DevicePluginClient<Channel>,
    options: DevicePluginOptions,
}

#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("Allocate failed due to {0}, which is unexpected")]
    Shortage(#[from] DeviceShortage),
    #[error("Allocate failed due to no registered device plugin for {0}, which is unexpected")]
    NoPlugin(String),
    #[error("Allocate failed due to rpc error: {0}, which is unexpected")]
    Call(#[from] csi::Error),
    #[error("Allocate failed due to a response of the device plugin for {0} without a container, which is unexpected")]
    Empty(String),
}

/// All devices of this node.
#[derive(Debug)]
pub struct DeviceManager {
    directory: PathBuf,
    /// The file of the book.
    file: PathBuf,
    state: Mutex<DeviceState>,
    plugins: Mutex<BTreeMap<String, RegisteredPlugin>>,
    /// One container at a time chooses devices.
    turn: tokio::sync::Mutex<()>,
    /// Wakes the node's status.
    changed: Notify,
}

impl DeviceManager {
    pub fn open(root_dir: &Path) -> Self {
        let file = root_dir.join("devices.json");
        let saved = files::or_problem(&file, std::fs::read(&file))
            .and_then(|bytes| json::from_slice::<DeviceState>(&bytes).ok());
        let mut state = saved.unwrap_or_default();
        // Until their plugins are back.
        state.lose_all();
        Self {
            directory: root_dir.join(DIRECTORY),
            file,
            state: Mutex::new(state),
            plugins: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// The number of devices of each resource, and of those that can be used.
    pub fn amounts(&self) -> Vec<(String, usize, usize)> {
        self.state.lock().amounts().map(|(name, all, healthy)| (name.to_owned(), all, healthy)).collect()
    }

    /// The devices that containers can get, for the pod-resources socket.
    pub fn allocatable(&self) -> Vec<ContainerDevices> {
        let state = self.state.lock();
        let listed = |(resource, id): (&String, &String)| ContainerDevices {
            resource_name: resource.clone(),
            device_ids: vec![id.clone()],
        };
        state.healthy().map(listed).collect()
    }

    /// The same for the devices that a container has.
    pub fn listed(&self, pod: &str, container: &str) -> Vec<ContainerDevices> {
        let state = self.state.lock();
        let listed = |(resource, given): (&String, &DeviceAllocation)| ContainerDevices {
            resource_name: resource.clone(),
            device_ids: given.ids.clone(),
        };
        state.all_given(pod, container).map(listed).collect()
    }

    /// Waits until the amounts change.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The health of the devices that a container has.
    pub fn health(&self, pod: &str, container: &str) -> Vec<ResourceStatus> {
        let state = self.state.lock();
        let plugins = self.plugins.lock();
        let of = |(resource, given): (&String, &DeviceAllocation)| {
            let health = |id: &String| match state.is_healthy(resource, id) {
                Some(true) => "Healthy",
                Some(false) if plugins.contains_key(resource) => "Unhealthy",
                // The plugin is gone, or has not registered again yet.
                _ => "Unknown",
            };
            let one = |id: &String| ResourceHealth {
                resource_id: id.clone(),
                health: Some(health(id).to_owned()),
                message: None,
            };
            ResourceStatus { name: resource.clone(), resources: Some(given.ids.iter().map(one).collect()) }
        };
        state.all_given(pod, container).map(of).collect()
    }

    /// Returns what the container gets with its devices. A restarted container keeps them. `pods` are the UIDs of the
    /// node's unfinished pods; the devices of others are free again.
    pub async fn grant(
        &self,
        pod: &Pod,
        container: &Container,
        pods: &HashSet<String>,
    ) -> Result<DeviceGrant, DeviceError> {
        let limits = container.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
        let claimed = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
        let is_claimed =
            |name: &str| claimed.is_some_and(|of| of.request_mappings.iter().any(|m| m.resource_name == name));
        let wanted: Vec<(String, usize)> = limits
            .filter(|(name, _)| self.state.lock().has(name) && !is_claimed(name))
            .filter_map(|(name, quantity)| {
                Some((name.clone(), kubelet_base::resources::whole(quantity).try_into().ok()?))
            })
            .filter(|(_, count)| *count > 0)
            .collect();
        let mut all = DeviceGrant::default();
        if wanted.is_empty() {
            return Ok(all);
        }
        let _turn = self.turn.lock().await;
        self.state.lock().keep(pods);
        let place = (pod.uid().to_owned(), container.name.clone());
        for (resource, count) in wanted {
            let given = self.give(pod, &place, &resource, count).await?;
            self.prepare(&resource, &given.ids).await?;
            all.add(given.grant);
        }
        Ok(all)
    }

    async fn give(
        &self,
        pod: &Pod,
        place: &ContainerKey,
        resource: &str,
        count: usize,
    ) -> Result<DeviceAllocation, DeviceError> {
        if let Some(given) = self.state.lock().given(place, resource).filter(|given| given.ids.len() == count) {
            return Ok(given.clone());
        }
        let init = pod.pod_spec().init_containers.iter().flatten();
        let finished = init.filter(|own| !is_sidecar(own) && own.name != place.1);
        let finished: HashSet<String> = finished.map(|own| own.name.clone()).collect();
        let free = self.state.lock().free(place, &finished, resource, count)?;
        let plugin = self.plugin(resource)?;
        let ids = preferred(&plugin, free, count).await?;
        let request =
            AllocateRequest { container_requests: vec![ContainerAllocateRequest { device_ids: ids.clone() }] };
        let response = call(LIMIT, plugin.client.clone().allocate(request)).await?;
        let response = response.container_responses.into_iter().next();
        let grant = response.map(granted).ok_or_else(|| DeviceError::Empty(resource.to_owned()))?;
        let given = DeviceAllocation { ids, grant };
        let mut state = self.state.lock();
        state.give(place.clone(), resource, given.clone());
        self.save(&state);
        Ok(given)
    }

    /// Lets the plugin reset the devices before the container starts, if it wants to.
    async fn prepare(&self, resource: &str, ids: &[String]) -> Result<(), DeviceError> {
        let plugin = self.plugins.lock().get(resource).cloned();
        if let Some(mut plugin) = plugin.filter(|plugin| plugin.options.pre_start_required) {
            let request = PreStartContainerRequest { device_ids: ids.to_vec() };
            call(LIMIT, plugin.client.pre_start_container(request)).await?;
        }
        Ok(())
    }

    fn plugin(&self, resource: &str) -> Result<RegisteredPlugin, DeviceError> {
        let plugin = self.plugins.lock().get(resource).cloned();
        plugin.ok_or_else(|| DeviceError::NoPlugin(resource.to_owned()))
    }

    fn save(&self, state: &DeviceState) {
        let written = serde_json::to_vec(state).map_err(std::io::Error::from);
        let written =
            written.and_then(|bytes| durable::write_private(&self.file, &bytes).map_err(std::io::Error::from));
        if let Err(error) = written {
            tracing::error!(%error, file = %self.file.display(), "cannot save the users of devices");
        }
    }
}

/// Lets the plugin choose among the free devices, for example those that are close to each other.
async fn preferred(plugin: &RegisteredPlugin, free: Vec<String>, count: usize) -> Result<Vec<String>, DeviceError> {
    let mut chosen = Vec::new();
    if plugin.options.get_preferred_allocation_available && free.len() > count {
        let request = ContainerPreferredAllocationRequest {
            available_device_ids: free.clone(),
            must_include_device_ids: Vec::new(),
            allocation_size: i32::try_from(count).unwrap_or(i32::MAX),
        };
        let request = PreferredAllocationRequest { container_requests: vec![request] };
        let response = call(LIMIT, plugin.client.clone().get_preferred_allocation(request)).await?;
        chosen = response.container_responses.into_iter().next().unwrap_or_default().device_ids;
        chosen.retain(|id| free.contains(id));
    }
    let rest: Vec<String> = free.into_iter().filter(|id| !chosen.contains(id)).collect();
    chosen.extend(rest);
    chosen.truncate(count);
    Ok(chosen)
}

fn granted(response: ContainerAllocateResponse) -> DeviceGrant {
    let mount = |mount: device_plugin::v1beta1::Mount| DeviceMount {
        container: mount.container_path,
        host: mount.host_path,
        is_read_only: mount.read_only,
    };
    let device = |device: device_plugin::v1beta1::DeviceSpec| DeviceFile {
        container: device.container_path,
        host: device.host_path,
        permissions: device.permissions,
    };
    DeviceGrant {
        environment: response.envs,
        mounts: response.mounts.into_iter().map(mount).collect(),
        devices: response.devices.into_iter().map(device).collect(),
        annotations: response.annotations,
        cdi: response.cdi_devices.into_iter().map(|device| device.name).collect(),
    }
}
