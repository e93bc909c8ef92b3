//! The annotations that Traefik reads on a Service.
//! See <https://doc.traefik.io/traefik/reference/routing-configuration/kubernetes/ingress/#on-service>.

use std::collections::BTreeMap;

use gateway_proxy::affinity::CookieAffinity;
use gateway_proxy::annotation_reader::{AnnotationReader, flag};
use gateway_proxy::backend::scheme_protocol;
use gateway_proxy::notices::EventNotice;
use gateway_proxy::protections::is_of_controller;
use gateway_proxy::types::Service;
use gateway_proxy::unread::closes_if_unread;

/// Each route to the Service has a copy of its settings.
const BYTES_MAX: usize = 2 << 10;

#[derive(Debug, Default)]
pub struct ServiceSettings {
    pub affinity: Option<CookieAffinity>,
    /// Whether the pod gets its own address as the host.
    pub hides_host: bool,
    pub notices: Vec<EventNotice>,
}

impl ServiceSettings {
    pub fn read(service: &Service) -> Self {
        Self::of_annotations(&service.metadata.annotations, &service.metadata.key().to_string())
    }

    pub fn of_annotations(annotations: &BTreeMap<String, String>, service: &str) -> Self {
        let own = || annotations.iter().filter(|(key, _)| is_of_controller(key));
        if own().try_fold(BYTES_MAX, |room, (key, text)| room.checked_sub(key.len() + text.len())).is_none() {
            let why = format!("the Ingress controller reads no more than {BYTES_MAX} bytes of the annotations");
            return Self { notices: vec![EventNotice::Closed(why)], ..Self::default() };
        }

        let mut reader = AnnotationReader::new(own());
        // The endpoints have it, also for the routes of Gateways.
        reader.traefik("service.serversscheme", scheme_protocol);
        Self {
            affinity: CookieAffinity::of_traefik(&mut reader, service),
            hides_host: reader.traefik("service.passhostheader", flag) == Some(false),
            notices: reader.finish(closes_if_unread),
        }
    }

    /// Why no Ingress may lead to the Service.
    pub fn closure(&self) -> Option<&str> {
        self.notices.iter().find_map(|notice| match notice {
            EventNotice::Closed(why) => Some(why.as_str()),
            _ => None,
        })
    }
}
