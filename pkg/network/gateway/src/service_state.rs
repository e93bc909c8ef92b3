//! What `coracle status` learns about the gateway: its ports, and the Ingresses that nobody serves.

use std::sync::Arc;

use client::{Client, ObjectKey, raw};
use component_helpers::ingress_classes::IngressClass;
use futures::future::BoxFuture;
use gateway_proxy::ports::ListeningPorts;
use gateway_proxy::types::Ingress;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::class::{OwnClasses, find_missing_class};

/// A port on which the gateway should listen.
#[derive(Clone, Debug)]
pub struct PortState {
    pub port: u16,
    pub failure: Option<std::io::ErrorKind>,
}

/// Why a port cannot be opened, and what to do on that machine.
pub fn explain_closed_port(port: u16, failure: std::io::ErrorKind) -> (String, String) {
    match failure {
        std::io::ErrorKind::AddrInUse => {
            ("another program has it".to_owned(), format!("stop the program that `ss -ltnp sport = :{port}` shows"))
        }
        other => (other.to_string(), "check bind-address, and that Coracle runs as root".to_owned()),
    }
}

/// The ports that cannot be opened, and those at which clients come to the node. A firewall may close the one for HTTPS
/// if no Ingress has TLS, and the one for HTTP if all have. ACME needs both.
pub fn port_states(
    ports: &ListeningPorts,
    ingresses: &[Arc<Ingress>],
    uses_acme: bool,
    http: u16,
    https: u16,
) -> Vec<PortState> {
    let all_are =
        |is_plain: bool| !ingresses.is_empty() && ingresses.iter().all(|it| it.spec.tls.is_empty() == is_plain);
    let is_optional = |port: u16| !uses_acme && ((port == https && all_are(true)) || (port == http && all_are(false)));
    let open = ports.open_sites().into_iter().filter(|site| site.own.is_none() && !is_optional(site.port));

    let mut states: Vec<_> = open.map(|site| PortState { port: site.port, failure: None }).collect();
    states.extend(ports.failed().iter().map(|(port, error)| PortState { port: *port, failure: Some(error.kind()) }));
    states.sort_by_key(|state| state.port);
    states
}

/// `has_gateway`: some server runs one. It needs no quorum.
pub fn unserved_ingresses(client: &Client, has_gateway: bool) -> BoxFuture<'_, kube::Result<Vec<ObjectKey>>> {
    Box::pin(async move {
        let ingresses: Vec<Ingress> = list(client, "ingresses").await?;
        let classes: Vec<_> = list::<IngressClass>(client, "ingressclasses").await?.into_iter().map(Arc::new).collect();
        Ok(unserved(ingresses, &classes, has_gateway))
    })
}

async fn list<T: DeserializeOwned>(client: &Client, resource: &str) -> kube::Result<Vec<T>> {
    #[derive(Deserialize)]
    struct List<I> {
        items: Vec<I>,
    }
    let path = format!("/apis/networking.k8s.io/v1/{resource}?resourceVersion=0");
    Ok(raw::get_object::<List<T>>(client, &path).await?.map_or_else(Vec::new, |list| list.items))
}

fn unserved(ingresses: Vec<Ingress>, classes: &[Arc<IngressClass>], has_gateway: bool) -> Vec<ObjectKey> {
    let own = OwnClasses::find(classes);
    let mut found = Vec::new();
    for mut ingress in ingresses.into_iter().filter(|ingress| !ingress.has_foreign_status()) {
        // The gateway's addresses outlast it.
        ingress.status.load_balancer.ingress.clear();
        let is_served =
            if own.include(&ingress) { has_gateway } else { find_missing_class(&ingress, classes).is_none() };
        if !is_served {
            found.push(ObjectKey::of(&ingress));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use component_helpers::ingress_classes::{GATEWAY_CONTROLLER, GATEWAY_MANAGER};
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_ingress_needs_the_gateway_or_another_controller() {
        let classes = [("coracle", GATEWAY_CONTROLLER), ("other", "example.com/other")].map(|(name, controller)| {
            Arc::new(from_value(json!({"metadata": {"name": name}, "spec": {"controller": controller}})).unwrap())
        });
        for (class, manager, has_gateway, is_served) in [
            ("coracle", GATEWAY_MANAGER, true, true),
            ("coracle", GATEWAY_MANAGER, false, false),
            ("traefik", GATEWAY_MANAGER, true, true),
            ("other", GATEWAY_MANAGER, false, true),
            ("removed", GATEWAY_MANAGER, true, false),
            ("removed", "another-controller", false, true),
        ] {
            let ingress = json!({
                "metadata": {"managedFields": [{"manager": manager, "subresource": "status"}]},
                "spec": {"ingressClassName": class},
                "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
            });
            let found = unserved(vec![from_value(ingress).unwrap()], &classes, has_gateway);
            assert_eq!(found.is_empty(), is_served, "{class} {manager} {has_gateway}");
        }
    }
}
