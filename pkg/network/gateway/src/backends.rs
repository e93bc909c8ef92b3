//! The backends of all routes.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::backend::{Backend, BackendPort, Endpoints};
use gateway_proxy::rule::Rule;

/// A backend with the rule of Ingresses that lead there.
struct BackendEntry {
    port: BackendPort,
    backend: Arc<Backend>,
    rule: Arc<Rule>,
}

impl BackendEntry {
    fn new(port: BackendPort, endpoints: Endpoints) -> Self {
        let backend = Arc::new(Backend::default());
        backend.set(endpoints);
        Self { port, rule: Arc::new(Rule::to(backend.clone())), backend }
    }
}

/// The entries of a Service are sorted by their ports. Most have one, for which a map would be ten times as large.
type ByService = HashMap<ObjectKey, Vec<BackendEntry>>;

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
        let search = |entries: &[BackendEntry]| entries.binary_search_by(|entry| entry.port.cmp(&port));
        let entries = self.current.entry(service.clone()).or_insert_with(|| Vec::with_capacity(1));
        let place = search(entries).unwrap_or_else(|place| {
            let previous = self.previous.get_mut(service).and_then(|all| Some(all.remove(search(all).ok()?)));
            entries.insert(place, previous.unwrap_or_else(|| BackendEntry::new(port.clone(), find())));
            place
        });
        &entries[place]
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
        self.current.get(service).into_iter().flatten().map(|known| (&known.port, &known.backend))
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Backend>> {
        self.current.values().flatten().map(|known| &known.backend)
    }

    pub fn has_service(&self, service: &ObjectKey) -> bool {
        self.current.contains_key(service)
    }

    pub fn len(&self) -> usize {
        self.current.len()
    }
}
