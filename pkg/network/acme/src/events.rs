//! Tells the Ingresses about their certificates, and about what keeps them from one.

use std::collections::{BTreeSet, HashSet};

use client::{EventType, ObjectReference, Recorder};

use crate::cause::shorten;
use crate::delays::HostDelay;
use crate::records::SignedCertificate;
use crate::requests::{AskingIngress, CertificateRequest, time_text};

/// Events expire after an hour, but a failure may last.
const REPEAT_SECONDS: i64 = 30 * 60;
/// The recorder would cut a longer text, even within a link.
const NOTE_BYTES_MAX: usize = 1024;

pub struct CertificateEvents {
    recorder: Recorder,
    /// The failures that have an Event, by the UID of the Ingress.
    told: HashSet<(String, String)>,
    repeat_at: i64,
}

impl CertificateEvents {
    pub fn new(recorder: Recorder) -> Self {
        Self { recorder, told: HashSet::new(), repeat_at: 0 }
    }

    pub fn next_look(&self) -> Option<i64> {
        (!self.told.is_empty()).then_some(self.repeat_at)
    }

    pub fn repeat_now(&mut self) {
        self.repeat_at = 0;
    }

    pub fn tell_success(&self, secret: &str, certificate: &SignedCertificate, requests: &[CertificateRequest]) {
        let SignedCertificate { namespace, facts, .. } = certificate;
        let (hosts, end) = (facts.hosts.join(", "), time_text(facts.not_after));
        let message = format!("The Secret {secret} has a certificate for {hosts} until {end}");

        let own = requests.iter().filter(|request| request.namespace == *namespace && request.secret == secret);
        let ingresses: BTreeSet<_> = own.flat_map(|request| request.hosts.values().flatten()).collect();
        for ingress in ingresses {
            self.recorder.event(&reference(namespace, ingress), EventType::Normal, "CertificateIssued", &message);
        }
    }

    pub fn tell_failures(&mut self, delays: &[HostDelay<'_>], now: i64) {
        let mut before = std::mem::take(&mut self.told);
        if before.is_empty() || now >= self.repeat_at {
            before.clear();
            self.repeat_at = now + REPEAT_SECONDS;
        }

        for delay in delays.iter().filter(|delay| delay.obstacle.is_some()) {
            let message = delay.message();
            for ingress in delay.request.hosts.get(delay.host).into_iter().flatten() {
                let failure = (ingress.uid.clone(), message.clone());
                if !before.contains(&failure) {
                    let regarding = reference(&delay.request.namespace, ingress);
                    // A full stop would become part of a link.
                    let stop =
                        if message.rsplit(' ').next().is_some_and(|word| word.contains("://")) { "" } else { "." };
                    let text = shorten(&format!("{message}{stop} {}", delay.remedy()), NOTE_BYTES_MAX);
                    self.recorder.event(&regarding, EventType::Warning, "CertificateFailed", &text);
                }
                self.told.insert(failure);
            }
        }
    }
}

fn reference(namespace: &str, ingress: &AskingIngress) -> ObjectReference {
    ObjectReference {
        api_version: Some(ingress.kind.api_version().to_owned()),
        kind: Some(ingress.kind.name().to_owned()),
        namespace: Some(namespace.to_owned()),
        name: Some(ingress.name.clone()),
        uid: Some(ingress.uid.clone()),
        ..ObjectReference::default()
    }
}
