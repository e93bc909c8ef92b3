//! The plugins, in upstream's order and with upstream's weights.

mod allocation;
mod devices;
mod features;
mod fit;
mod image;
mod interpod;
mod interpod_score;
mod node;
mod spread;
mod spread_constraints;
mod spread_score;
mod volumes;

pub use devices::{Allotment, Devices, Readiness, Share, allocation};
pub use volumes::{Attachment, CsiDriver, CsiNode, Progress, Reservation, Room, Volumes, Written};

use crate::configuration::Arguments;
use crate::framework::Plugin;

/// The parts of the cluster's state that only some plugins use. The loop updates them; clones share them.
#[derive(Clone, Default)]
pub struct State {
    pub volumes: Volumes,
    pub devices: Devices,
}

/// Every plugin that examines or scores nodes.
pub fn all(state: &State, arguments: &Arguments) -> Vec<Box<dyn Plugin>> {
    vec![
        Box::new(node::Unschedulable),
        Box::new(node::Name),
        Box::new(node::TaintToleration),
        Box::new(node::Affinity::new(arguments.added_affinity.clone())),
        Box::new(node::Ports),
        Box::new(fit::Fit(arguments.fit.clone(), state.devices.clone())),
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
    ]
}
