//! Events about Ingresses and their Services that do not work as their owners may expect.

use std::collections::HashMap;
use std::mem::discriminant;
use std::time::Duration;

use client::{EventType, ObjectReference, Recorder};
use component_helpers::meta::DetailedMeta;
use tokio::time::Instant;

use crate::types::Ingress;

/// Events expire after an hour, but a closed route stays closed.
const REPEAT_AFTER: Duration = Duration::from_mins(30);
/// For each object and kind of notice.
pub const NOTICES_MAX: usize = 20;

/// Something that the owner of an object should know.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum EventNotice {
    /// All routes of the Ingress answer 503.
    Closed(String),
    /// One path does.
    PathClosed(String),
    /// A route, a listener or a certificate is not served, so that a protection holds.
    Withheld {
        cause: String,
        remedy: String,
    },
    Shadowed(String),
    Ignored(String),
    NotServed(String),
    NoBackend(String),
    BadCertificate(String),
    /// An Ingress or a Gateway asks for a certificate that may not be ordered. The text has the remedy.
    NoCertificate(String),
    /// The values of a HelmChartConfig that only the real Traefik reads.
    ValuesIgnored(String),
    /// An older route has the path.
    Taken(String),
    TooLarge(String),
    /// The backend belongs to another namespace.
    Refused(String),
}

impl EventNotice {
    /// The reason and the message.
    pub fn describe(&self) -> (&'static str, String) {
        match self {
            Self::Closed(why) => ("RouteClosed", format!("All routes of this Ingress answer 503: {why}")),
            Self::PathClosed(why) => ("RouteClosed", format!("A route of this Ingress answers 503: {why}")),
            Self::Withheld { cause, remedy } => ("RouteClosed", format!("Not served: {cause}. {remedy}")),
            Self::Shadowed(why) => ("PathShadowed", format!("A protection has no effect: {why}")),
            Self::NoBackend(why) => ("BackendNotFound", format!("A backend cannot answer: {why}")),
            Self::BadCertificate(why) => (
                "InvalidCertificate",
                format!("Clients will not trust the host, unless another Secret has its certificate: {why}"),
            ),
            Self::Ignored(why) => ("AnnotationIgnored", format!("A setting has no effect: {why}")),
            Self::NoCertificate(text) => ("CertificateNotOrdered", text.clone()),
            Self::ValuesIgnored(text) => ("ValuesIgnored", format!("Coracle's gateway stands in for Traefik. {text}")),
            Self::NotServed(why) => ("NoIngressClass", format!("No controller serves this Ingress: {why}")),
            Self::Taken(why) => ("PathTaken", format!("A route gets no requests: {why}")),
            Self::TooLarge(why) => ("TooLarge", format!("The Ingress controller leaves out {why}")),
            Self::Refused(why) => ("BackendRefused", format!("A route of this Ingress answers 503: {why}")),
        }
    }
}

/// By the UID and the name of the object.
type ByObject = HashMap<(String, String), (ObjectReference, Vec<EventNotice>)>;

/// The notices of one update.
#[derive(Default)]
pub struct PendingNotices(ByObject);

impl PendingNotices {
    pub fn add(&mut self, ingress: &Ingress, notices: impl IntoIterator<Item = EventNotice>) {
        self.add_for("networking.k8s.io/v1", "Ingress", &ingress.metadata, notices);
    }

    pub fn add_for(
        &mut self,
        api_version: &str,
        kind: &str,
        metadata: &DetailedMeta,
        notices: impl IntoIterator<Item = EventNotice>,
    ) {
        notices.into_iter().for_each(|notice| self.insert(api_version, kind, metadata, notice));
    }

    pub fn extend(&mut self, other: &Self) {
        for (object, (regarding, notices)) in &other.0 {
            notices.iter().for_each(|notice| self.push(object.clone(), regarding.clone(), notice.clone()));
        }
    }

    pub fn all(&self) -> impl Iterator<Item = (&ObjectReference, &EventNotice)> {
        self.0.values().flat_map(|(regarding, notices)| notices.iter().map(move |notice| (regarding, notice)))
    }

    pub fn by_namespace(self) -> HashMap<String, Self> {
        let mut namespaces = HashMap::<String, Self>::new();
        for (object, entry) in self.0 {
            namespaces.entry(entry.0.namespace.clone().unwrap_or_default()).or_default().0.insert(object, entry);
        }
        namespaces
    }

    fn insert(&mut self, api_version: &str, kind: &str, metadata: &DetailedMeta, notice: EventNotice) {
        let regarding = ObjectReference {
            api_version: Some(api_version.to_owned()),
            kind: Some(kind.to_owned()),
            namespace: Some(metadata.namespace.clone()),
            name: Some(metadata.name.clone()),
            uid: Some(metadata.uid.clone()),
            ..ObjectReference::default()
        };
        self.push((metadata.uid.clone(), metadata.name.clone()), regarding, notice);
    }

    fn push(&mut self, object: (String, String), regarding: ObjectReference, notice: EventNotice) {
        let (_, notices) = self.0.entry(object).or_insert((regarding, Vec::new()));
        let of_kind = notices.iter().filter(|other| discriminant(*other) == discriminant(&notice));
        if of_kind.count() < NOTICES_MAX && !notices.contains(&notice) {
            notices.push(notice);
        }
    }
}

pub struct NoticeRecorder {
    recorder: Recorder,
    told: ByObject,
    repeat_at: Instant,
}

impl NoticeRecorder {
    pub fn new(recorder: Recorder) -> Self {
        Self { recorder, told: HashMap::new(), repeat_at: Instant::now() }
    }

    /// Replaces all notices, and records the new ones.
    pub fn set(&mut self, findings: PendingNotices) {
        let before = std::mem::replace(&mut self.told, findings.0);
        if before.is_empty() {
            self.repeat_at = Instant::now() + REPEAT_AFTER;
        }
        for (object, (regarding, notices)) in &self.told {
            let is_new = |notice: &&EventNotice| before.get(object).is_none_or(|(_, told)| !told.contains(notice));
            notices.iter().filter(is_new).for_each(|notice| self.record(regarding, notice));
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

    fn record(&self, regarding: &ObjectReference, notice: &EventNotice) {
        let (reason, message) = notice.describe();
        self.recorder.event(regarding, EventType::Warning, reason, &message);
    }
}
