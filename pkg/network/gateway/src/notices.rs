//! Events about Ingresses that do not work as their owners may expect.

use std::collections::HashMap;
use std::time::Duration;

use client::{EventType, ObjectReference, Recorder};
use tokio::time::Instant;

use crate::annotations::Notice;
use crate::types::Ingress;

/// Events expire after an hour, but a closed route stays closed.
const REPEAT_AFTER: Duration = Duration::from_mins(30);

pub struct Notices {
    recorder: Recorder,
    /// By the UID of the Ingress.
    told: HashMap<String, (ObjectReference, Vec<Notice>)>,
    repeat_at: Instant,
}

impl Notices {
    pub fn new(recorder: Recorder) -> Self {
        Self { recorder, told: HashMap::new(), repeat_at: Instant::now() }
    }

    /// Replaces all notices, and records the new ones.
    pub fn set<'a>(&mut self, all: impl Iterator<Item = (&'a Ingress, Vec<Notice>)>) {
        let before = std::mem::take(&mut self.told);
        if before.is_empty() {
            self.repeat_at = Instant::now() + REPEAT_AFTER;
        }
        for (ingress, notices) in all.filter(|(_, notices)| !notices.is_empty()) {
            let metadata = &ingress.metadata;
            let regarding = ObjectReference {
                api_version: Some("networking.k8s.io/v1".to_owned()),
                kind: Some("Ingress".to_owned()),
                namespace: Some(metadata.namespace.clone()),
                name: Some(metadata.name.clone()),
                uid: Some(metadata.uid.clone()),
                ..ObjectReference::default()
            };
            let is_new = |notice: &&Notice| before.get(&metadata.uid).is_none_or(|(_, told)| !told.contains(notice));
            notices.iter().filter(is_new).for_each(|notice| self.record(&regarding, notice));
            self.told.insert(metadata.uid.clone(), (regarding, notices));
        }
    }

    /// Waits until the Events are due again, and records them.
    pub async fn repeat(&mut self) {
        if self.told.is_empty() {
            return std::future::pending().await;
        }
        tokio::time::sleep_until(self.repeat_at).await;
        self.repeat_at = Instant::now() + REPEAT_AFTER;
        for (regarding, notices) in self.told.values() {
            notices.iter().for_each(|notice| self.record(regarding, notice));
        }
    }

    fn record(&self, regarding: &ObjectReference, notice: &Notice) {
        let (reason, message) = match notice {
            Notice::Closed(why) => ("RouteClosed", format!("All routes of this Ingress answer 503: {why}")),
            Notice::PathClosed(why) => ("RouteClosed", format!("A route of this Ingress answers 503: {why}")),
            Notice::Ignored(why) => ("AnnotationIgnored", format!("A setting has no effect: {why}")),
            Notice::NotServed(why) => ("NoIngressClass", format!("No controller serves this Ingress: {why}")),
        };
        self.recorder.event(regarding, EventType::Warning, reason, &message);
    }
}
