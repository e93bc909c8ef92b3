//! The view of IngressClasses, and the controllers that Coracle's gateway stands in for.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::meta::DetailedMeta;

/// The controller in the classes of the gateway.
pub const GATEWAY_CONTROLLER: &str = "coracle.dev/ingress";
/// The field manager of the statuses that the gateway gives to Ingresses.
pub const GATEWAY_MANAGER: &str = "coracle-ingress";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct IngressClass {
    pub metadata: DetailedMeta,
    pub spec: IngressClassSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct IngressClassSpec {
    pub controller: String,
}

client::cached!(IngressClass, "networking.k8s.io", "v1", "ingressclasses", at metadata);

/// A controller whose usual class the gateway serves while that controller is not installed. The gateway creates no such
/// class, because Helm could not install the controller's chart afterwards.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum AbsentController {
    Traefik,
    Nginx,
}

impl AbsentController {
    pub const ALL: [Self; 2] = [Self::Traefik, Self::Nginx];

    pub fn class(self) -> &'static str {
        match self {
            Self::Traefik => "traefik",
            Self::Nginx => "nginx",
        }
    }

    fn controller(self) -> &'static str {
        match self {
            Self::Traefik => "traefik.io/ingress-controller",
            Self::Nginx => "k8s.io/ingress-nginx",
        }
    }

    /// Those that the gateway stands in for in a cluster with these classes.
    pub fn find(classes: &[Arc<IngressClass>]) -> Vec<Self> {
        let has_gateway = classes.iter().any(|class| class.spec.controller == GATEWAY_CONTROLLER);
        let is_installed = |one: &Self| {
            classes.iter().any(|class| class.metadata.name == one.class() || class.spec.controller == one.controller())
        };
        Self::ALL.into_iter().filter(|one| has_gateway && !is_installed(one)).collect()
    }
}
