//! The backends of all routes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::backend::{Backend, BackendPort, Endpoints};
use gateway_proxy::rule::Rule;

/// A backend with the rule of Ingresses that lead there.
struct BackendEntry {
    backend: Arc<Backend>,
    rule: Arc<Rule>,
}

type ByService = HashMap<ObjectKey, BTreeMap<BackendPort, BackendEntry>>;

/// The backends of all routes. Those that are still used stay the same when routes change.
#[derive(Default)]
pub struct Backends {
    current: ByService,
    previous: ByService,
}

impl Backends {
    /// Begins a new round: what it does not ask for is forgotten at the end of it, except in the kept namespaces.
    pub fn begin(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.previous = self.current.extract_if(|service, _| !is_kept(&service.namespace)).collect();
    }

    pub fn end(&mut self) {
        self.previous = ByService::new();
    }

    fn known(&mut self, service: &ObjectKey, port: BackendPort, find: impl FnOnce() -> Endpoints) -> &BackendEntry {
        let previous = self.previous.get_mut(service);
        let ports = self.current.entry(service.clone()).or_default();
        ports.entry(port).or_insert_with_key(|port| {
            previous.and_then(|ports| ports.remove(port)).unwrap_or_else(|| {
                let backend = Arc::new(Backend::default());
                backend.set(find());
                BackendEntry { rule: Arc::new(Rule::to(backend.clone())), backend }
            })
        })
    }

    /// Returns the backend for a port. `find` returns the endpoints of a new one.
    pub fn get(&mut self, service: &ObjectKey, port: BackendPort, find: impl FnOnce() -> Endpoints) -> Arc<Backend> {
        self.known(service, port, find).backend.clone()
    }

    /// Returns the rule that only forwards to a port.
    pub fn rule(&mut self, service: &ObjectKey, port: BackendPort, find: impl FnOnce() -> Endpoints) -> Arc<Rule> {
        self.known(service, port, find).rule.clone()
    }

    /// The backends of a Service.
    pub fn of(&self, service: &ObjectKey) -> impl Iterator<Item = (&BackendPort, &Arc<Backend>)> {
        self.current.get(service).into_iter().flatten().map(|(port, known)| (port, &known.backend))
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Backend>> {
        self.current.values().flatten().map(|(_, known)| &known.backend)
    }

    pub fn services(&self) -> impl Iterator<Item = &ObjectKey> {
        self.current.keys()
    }

    pub fn len(&self) -> usize {
        self.current.len()
    }
}
