//! Follows the kinds of the Gateway API. Users install their definitions at any time, or never.
//!
//! A cluster without them costs one watch of a single definition that does not exist. The other definitions are watched
//! when that one appears, and the objects of a kind as long as its definition is established.

use std::sync::Arc;

use client::{Cached, Handler, Informer, Informers, ListWatchSource, WatchScope};
use component_helpers::crds::CustomResourceDefinition;
use component_helpers::gateways::{CONTROLLER, GROUP, GatewayClass};

use super::route_types::{Route, RouteKind};
use super::types::{Gateway, ReferenceGrant};
use crate::changes::{PendingChanges, on_change};

pub const VERSION: &str = "v1";
/// ReferenceGrants are younger in this version than the other kinds.
const GRANT_VERSIONS: &[&str] = &[VERSION, "v1beta1"];

struct VersionedInformer<T> {
    version: &'static str,
    informer: Informer<T>,
    _handler: Handler<T>,
}

/// A kind whose definition may be missing.
struct OptionalKind<T> {
    plural: &'static str,
    /// In order of preference.
    versions: &'static [&'static str],
    definition: Informer<CustomResourceDefinition>,
    _handler: Handler<CustomResourceDefinition>,
    objects: Option<VersionedInformer<T>>,
    /// Those of another version, until all are known.
    next: Option<VersionedInformer<T>>,
}

impl<T: Cached> OptionalKind<T> {
    fn new(informers: &Informers, pending: &Arc<PendingChanges>, plural: &'static str) -> Self {
        Self::with_versions(informers, pending, plural, &[VERSION])
    }

    fn with_versions(
        informers: &Informers,
        pending: &Arc<PendingChanges>,
        plural: &'static str,
        versions: &'static [&'static str],
    ) -> Self {
        let definition =
            informers.get::<CustomResourceDefinition>(WatchScope::object("", &format!("{plural}.{GROUP}")));
        let handler = on_change(&definition, pending, |changes, _| changes.routes = true);
        Self { plural, versions, definition, _handler: handler, objects: None, next: None }
    }

    fn definition(&self) -> Option<Arc<CustomResourceDefinition>> {
        self.definition.store().list().pop()
    }

    /// The version to follow: the current one as long as it is served.
    fn version(&self) -> Option<&'static str> {
        let definition = self.definition()?;
        let current = self.objects.as_ref().map(|objects| objects.version);
        current.into_iter().chain(self.versions.iter().copied()).find(|version| definition.serves(version))
    }

    fn refresh(&mut self, informers: &Informers, pending: &Arc<PendingChanges>) {
        let Some(version) = self.version() else {
            (self.objects, self.next) = (None, None);
            return;
        };
        if self.objects.as_ref().is_some_and(|objects| objects.version == version) {
            self.next = None;
            return;
        }
        let next = self.next.take().filter(|next| next.version == version).unwrap_or_else(|| {
            let informer = informers.get_at::<T>(ListWatchSource::at(GROUP, version, self.plural, None));
            let handler = on_change(&informer, pending, |changes, _| changes.routes = true);
            VersionedInformer { version, informer, _handler: handler }
        });
        let place = if next.informer.is_synced() { &mut self.objects } else { &mut self.next };
        *place = Some(next);
    }

    /// Waits until all objects of the kind are known.
    async fn synced(&self) {
        self.definition.synced().await;
        if let Some(next) = &self.next {
            next.informer.synced().await;
        }
    }

    fn is_synced(&self) -> bool {
        self.definition.is_synced() && self.next.is_none()
    }

    fn list(&self) -> Vec<Arc<T>> {
        self.objects.as_ref().map(|objects| objects.informer.store().list()).unwrap_or_default()
    }
}

struct GatewayAndRouteKinds {
    gateways: OptionalKind<Gateway>,
    grants: OptionalKind<ReferenceGrant>,
    routes: [(RouteKind, OptionalKind<Route>); 2],
}

pub struct GatewayApiKinds {
    informers: Informers,
    pending: Arc<PendingChanges>,
    classes: OptionalKind<GatewayClass>,
    others: Option<GatewayAndRouteKinds>,
}

/// All objects of the API.
#[derive(Default)]
pub struct GatewayApiSnapshot {
    /// Of the definitions.
    pub bundle_version: String,
    pub classes: Vec<Arc<GatewayClass>>,
    pub gateways: Vec<Arc<Gateway>>,
    pub routes: Vec<(RouteKind, Arc<Route>)>,
    pub grants: Vec<Arc<ReferenceGrant>>,
}

impl GatewayApiSnapshot {
    /// Whether there is a Gateway whose class belongs to this controller.
    pub fn has_own_gateways(&self) -> bool {
        let is_own = |name: &str| {
            let mut classes = self.classes.iter().filter(|class| class.spec.controller_name == CONTROLLER);
            classes.any(|class| class.metadata.name == name)
        };
        self.gateways.iter().any(|gateway| is_own(&gateway.spec.gateway_class_name))
    }
}

impl GatewayApiKinds {
    pub fn new(informers: &Informers, pending: &Arc<PendingChanges>) -> Self {
        let classes = OptionalKind::new(informers, pending, GatewayClass::PLURAL);
        Self { informers: informers.clone(), pending: pending.clone(), classes, others: None }
    }

    /// Follows what is defined now. Returns `None` if the API is not installed.
    pub fn refresh(&mut self) -> Option<GatewayApiSnapshot> {
        let informers = &self.informers;
        let pending = &self.pending;
        self.classes.refresh(informers, pending);
        let Some(definition) = self.classes.definition() else {
            self.others = None;
            return None;
        };
        let others = self.others.get_or_insert_with(|| GatewayAndRouteKinds {
            gateways: OptionalKind::new(informers, pending, Gateway::PLURAL),
            grants: OptionalKind::with_versions(informers, pending, ReferenceGrant::PLURAL, GRANT_VERSIONS),
            routes: RouteKind::ALL.map(|kind| (kind, OptionalKind::new(informers, pending, kind.plural()))),
        });
        others.gateways.refresh(informers, pending);
        others.grants.refresh(informers, pending);
        for (_, routes) in &mut others.routes {
            routes.refresh(informers, pending);
        }
        let routes = others.routes.iter().flat_map(|(kind, routes)| routes.list().into_iter().map(|r| (*kind, r)));
        Some(GatewayApiSnapshot {
            bundle_version: definition.metadata.annotations.bundle_version.clone(),
            classes: self.classes.list(),
            gateways: others.gateways.list(),
            routes: routes.collect(),
            grants: others.grants.list(),
        })
    }

    /// Whether GatewayClasses can be created and listed.
    pub fn has_classes(&self) -> bool {
        self.classes.objects.is_some()
    }

    pub fn is_synced(&self) -> bool {
        let others = self.others.as_ref().is_none_or(|others| {
            others.gateways.is_synced()
                && others.grants.is_synced()
                && others.routes.iter().all(|(_, routes)| routes.is_synced())
        });
        self.classes.is_synced() && others
    }

    /// Waits until everything that is followed is known. [`Self::refresh`] may then follow more.
    pub async fn synced(&self) {
        self.classes.synced().await;
        if let Some(others) = &self.others {
            let [(_, http), (_, grpc)] = &others.routes;
            tokio::join!(others.gateways.synced(), others.grants.synced(), http.synced(), grpc.synced());
        }
    }
}
