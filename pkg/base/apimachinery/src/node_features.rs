//! The features that a node declares in `status.declaredFeatures`. Pods that need one stay away from other nodes, which
//! would ignore their fields.

pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
pub const INIT_CONTAINER_RESIZE: &str = "InPlacePodVerticalScalingInitContainers";
pub const RESTART_ALL_CONTAINERS: &str = "RestartAllContainersOnContainerExits";

/// Sorted, as the API requires.
pub const ALL: [&str; 3] = [POD_LEVEL_RESIZE, INIT_CONTAINER_RESIZE, RESTART_ALL_CONTAINERS];

/// Whether a node keeps its pods' Secrets and tokens on its disk, and with which key. Each node declares one of these.
/// A node of version 0.6.0 or earlier declares none, and keeps them in plain text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecretCopies {
    #[default]
    None,
    WithStoreKey,
    WithNodeKey,
}

impl SecretCopies {
    pub fn feature(self) -> &'static str {
        match self {
            Self::None => "CoracleNoSecretCopies",
            Self::WithStoreKey => "CoracleSecretCopiesWithStoreKey",
            Self::WithNodeKey => "CoracleSecretCopiesWithNodeKey",
        }
    }

    pub fn declared_in(features: &[String]) -> Option<Self> {
        let all = [Self::None, Self::WithStoreKey, Self::WithNodeKey];
        all.into_iter().find(|copies| features.iter().any(|feature| feature == copies.feature()))
    }
}

/// The features of a node, sorted as the API requires.
pub fn declared(copies: SecretCopies) -> Vec<String> {
    [copies.feature()].into_iter().chain(ALL).map(str::to_owned).collect()
}
