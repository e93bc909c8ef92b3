//! The features that a node declares in `status.declaredFeatures`. Pods that need one stay away from other nodes, which
//! would ignore their fields.

pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
pub const INIT_CONTAINER_RESIZE: &str = "InPlacePodVerticalScalingInitContainers";
pub const RESTART_ALL_CONTAINERS: &str = "RestartAllContainersOnContainerExits";

/// Sorted, as the API requires.
pub const ALL: [&str; 3] = [POD_LEVEL_RESIZE, INIT_CONTAINER_RESIZE, RESTART_ALL_CONTAINERS];
