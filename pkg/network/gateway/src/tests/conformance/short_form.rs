//! Ingresses in one line each, so that a table of cases stays short.

use std::sync::Arc;

use gateway_proxy::annotation_reader::{NGINX, TRAEFIK};
use gateway_proxy::types::Ingress;
use serde_json::{Value, json};

/// Reads `[NAMESPACE/]NAME CLASS TYPE:HOST/PATH SERVICE[:PORT]`, then `tls`, `n/ANNOTATION=VALUE` for ingress-nginx, and
/// `t/ANNOTATION=VALUE` for Traefik, or `c/` for Coracle. ` | ANNOTATION TEXT` adds one of ingress-nginx with spaces.
pub fn ingress(line: &str) -> Value {
    let mut parts = line.split(" | ");
    let words: Vec<_> = parts.next().unwrap().split_whitespace().collect();
    let [name, class, route, service, rest @ ..] = &words[..] else { panic!("{line}") };
    let (path_type, route) = route.split_once(':').unwrap();
    let path_type = if path_type == "Specific" { "ImplementationSpecific" } else { path_type };
    let (host, path) = route.split_at(route.find('/').unwrap());
    let (service, port) = service.split_once(':').map_or((*service, 80), |(name, port)| (name, port.parse().unwrap()));
    let backend = json!({ "service": { "name": service, "port": { "number": port } } });
    let rule =
        json!({ "host": host, "http": { "paths": [{ "path": path, "pathType": path_type, "backend": backend }] } });
    let mut ingress = json!({ "kind": "Ingress", "metadata": { "name": name }, "spec": { "ingressClassName": class, "rules": [rule] } });
    for word in rest {
        match word.split_once('=') {
            Some((key, value)) => {
                let key = match key.split_at(2) {
                    ("t/", name) => format!("{TRAEFIK}{name}"),
                    ("n/", name) => format!("{NGINX}{name}"),
                    ("c/", name) => format!("coracle.io/{name}"),
                    _ => key.to_owned(),
                };
                ingress["metadata"]["annotations"][key] = value.into();
            }
            None => ingress["spec"]["tls"] = json!([{ "hosts": [host], "secretName": word }]),
        }
    }
    for (key, text) in parts.map(|part| part.split_once(' ').unwrap()) {
        ingress["metadata"]["annotations"][format!("{NGINX}{key}")] = text.into();
    }
    if let Some((namespace, name)) = name.split_once('/') {
        ingress["metadata"]["namespace"] = namespace.into();
        ingress["metadata"]["name"] = name.into();
    }
    ingress
}

/// Reads Ingresses between `; `, the oldest first. `ACME` and `RESOLVER` stand for the annotations that ask for certificates.
pub fn ingresses_by_age(lines: &str) -> Vec<Arc<Ingress>> {
    let lines =
        lines.replace("ACME", "kubernetes.io/tls-acme=true").replace("RESOLVER", "t/router.tls.certResolver=le");
    let read = |(age, line): (usize, &str)| {
        let mut object = ingress(line);
        object["metadata"]["creationTimestamp"] = age.to_string().into();
        Arc::new(serde_json::from_value(object).unwrap())
    };
    lines.split("; ").enumerate().map(read).collect()
}
