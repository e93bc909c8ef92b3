//! The step of an update that plans the Gateways.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::backend::{Backend, BackendPort};
use gateway_proxy::certificates::ServerNames;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::types::Service;
use parking_lot::Mutex;
use regex::bytes::Regex;

use super::RouteController;
use crate::backends::Backends;
use crate::budget::RouteBudget;
use crate::gateway_api::{self, GatewayApiSnapshot, GatewayPlan, GatewayPlanInputs, PortUse};
use crate::ingress_rules::CompiledAnnotationCache;
use crate::sources::IngressSources;

impl RouteController {
    /// Plans the Gateways beside the Ingresses, which have `sites`.
    pub(super) fn plan<'a>(
        &mut self,
        snapshot: &'a GatewayApiSnapshot,
        sites: &BTreeMap<ListenerAddress, Option<ServerNames>>,
        budget: &mut RouteBudget,
    ) -> GatewayPlan<'a> {
        let sources = self.sources.as_ref();
        let addresses = self.gateway_api.addresses();
        let of_ingresses = sites
            .iter()
            .map(|(site, names)| (site.port, PortUse { is_tls: Some(names.is_some()), owner: "Ingresses".to_owned() }));
        let of_services = |at| sources.map(|sources| sources.service_ports(at)).unwrap_or_default();
        let mut used_ports = of_services(&addresses.nodes);
        let node_ports = of_services(&BTreeSet::new());
        used_ports.extend(of_ingresses);
        let certificates = &mut self.certificates;
        let gateway_api = &self.gateway_api;
        let labels_read = Mutex::new(HashSet::new());
        let plan = GatewayPlan::new(
            snapshot,
            GatewayPlanInputs {
                addresses: &addresses,
                used_ports,
                budget,
                node_ports: &node_ports,
                find_certificate: &mut |key| {
                    certificates.get(key, sources.and_then(|sources| sources.secrets.get_key(key)).as_deref())
                },
                find_labels: &|namespace| {
                    labels_read.lock().insert(namespace.to_owned());
                    gateway_api.labels(namespace)
                },
                backends: &mut RouteBackends { sources, backends: &mut self.backends, prepared: &mut self.prepared },
            },
        );
        self.labels_read = labels_read.into_inner();
        plan
    }
}

/// The backends of Gateways' routes.
struct RouteBackends<'a> {
    sources: Option<&'a IngressSources>,
    backends: &'a mut Backends,
    prepared: &'a mut CompiledAnnotationCache,
}

impl gateway_api::RouteBackends for RouteBackends<'_> {
    fn service(&self, key: &ObjectKey) -> Option<Arc<Service>> {
        self.sources?.services.get_key(key)
    }

    fn pattern(&mut self, text: &str) -> Option<Regex> {
        self.prepared.pattern(text)
    }

    fn backend(&mut self, key: &ObjectKey, port: BackendPort) -> Arc<Backend> {
        let find = || self.sources.map(|sources| sources.endpoints(key, &port)).unwrap_or_default();
        self.backends.get(key, port.clone(), find)
    }
}
