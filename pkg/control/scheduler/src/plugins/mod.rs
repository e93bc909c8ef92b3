//! The plugins, in upstream's order and with upstream's weights. Only `SparePods` is Coracle's own.

mod allocation;
mod devices;
mod features;
mod fit;
mod image;
mod interpod;
mod interpod_score;
mod node;
mod replicas;
pub(crate) mod spares;
mod spread;
mod spread_constraints;
mod spread_score;
mod volumes;

pub use devices::{ClaimAllocation, ClusterDevices, DeviceReadiness, DeviceReservation, allocation};
pub use volumes::{
    Attachment, ClusterVolumes, CsiDriver, CsiNode, CsiStorageCapacity, VolumeBindingProgress, VolumeReservation,
    WrittenVersions,
};

use crate::configuration::PluginArguments;
use crate::framework::Plugin;

/// The parts of the cluster's state that only some plugins use. The loop updates them; clones share them.
#[derive(Clone, Default)]
pub struct PluginState {
    pub volumes: ClusterVolumes,
    pub devices: ClusterDevices,
}

/// Every plugin that examines or scores nodes.
pub fn all(state: &PluginState, arguments: &PluginArguments) -> Vec<Box<dyn Plugin>> {
    vec![
        Box::new(node::NodeUnschedulable),
        Box::new(node::NodeNamePlugin),
        Box::new(node::TaintToleration),
        Box::new(node::NodeAffinityPlugin::new(arguments.added_affinity.clone())),
        Box::new(node::NodePortsPlugin),
        Box::new(fit::NodeResourcesFit(arguments.fit.clone(), state.devices.clone())),
        Box::new(volumes::VolumeRestrictions(state.volumes.clone())),
        Box::new(volumes::NodeVolumeLimits(state.volumes.clone())),
        Box::new(volumes::VolumeBinding(state.volumes.clone())),
        Box::new(volumes::VolumeZone(state.volumes.clone())),
        Box::new(spread::TopologySpread(arguments.spread.clone())),
        Box::new(interpod::InterPodAffinity(arguments.inter_pod.clone())),
        Box::new(devices::DynamicResources::new(&state.devices, arguments.devices.binding_timeout)),
        Box::new(fit::BalancedAllocation(arguments.balance.resources.clone())),
        Box::new(image::ImageLocality),
        Box::new(features::NodeDeclaredFeatures),
        Box::new(spares::SparePods),
    ]
}
