//! The HelmChartConfig `kube-system/traefik`, with which users of k3s configure the packaged Traefik. While the gateway
//! stands in for Traefik, it applies the redirect to HTTPS, the trusted proxies and the source ranges, and names all
//! other values.

use std::sync::Arc;

use apimachinery::decode::decode_yaml_documents;
use client::{Handler, Informer, Informers, WatchScope};
use component_base::manual::ManualPage;
use component_helpers::crds::CustomResourceDefinition;
use component_helpers::helm::{HelmChartConfig, TRAEFIK_CONFIG};
use gateway_proxy::annotation_reader::ranges;
use ipnet::IpNet;
use serde_json::Value;

use crate::changes::{PendingChanges, on_change};

pub struct TraefikConfigSource {
    config: Informer<HelmChartConfig>,
    /// `None` once the gateway knows whether the object exists.
    awaited_definition: Option<Informer<CustomResourceDefinition>>,
    _handler: Handler<HelmChartConfig>,
}

impl TraefikConfigSource {
    pub fn new(informers: &Informers, pending: &Arc<PendingChanges>) -> Self {
        let config = informers.get(WatchScope::object(TRAEFIK_CONFIG.0, TRAEFIK_CONFIG.1));
        let awaited_definition = Some(informers.get(WatchScope::object("", "helmchartconfigs.helm.cattle.io")));
        Self { _handler: on_change(&config, pending, |changes, _| changes.routes = true), config, awaited_definition }
    }

    pub fn is_known(&self) -> bool {
        self.awaited_definition.is_none()
    }

    pub fn get(&self) -> Option<Arc<HelmChartConfig>> {
        self.config.store().get(TRAEFIK_CONFIG.0, TRAEFIK_CONFIG.1)
    }

    /// Whether the values may keep clients from the class, with the gateway or with the real Traefik.
    pub fn may_restrict(&self) -> bool {
        let values = self.get().map(|config| TraefikValues::read(&config)).unwrap_or_default();
        !self.is_known() || values.closure.is_some() || !values.source_ranges.is_empty()
    }

    /// Waits until the object is read, or its kind is not defined. A 404 alone may come from a server that still starts.
    pub async fn arrival(&mut self) {
        let Some(definition) = &self.awaited_definition else { return };
        let undefined = async {
            let mut changes = definition.subscribe();
            tokio::join!(self.config.synced_if_served(), definition.synced());
            while !definition.store().is_empty() && changes.next().await.is_some() {}
        };
        tokio::select! {
            () = self.config.synced() => {}
            () = undefined => {}
        }
        self.awaited_definition = None;
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct TraefikValues {
    pub redirects_to_https: bool,
    pub trusted_proxies: Vec<IpNet>,
    /// The clients of the class. Empty means all.
    pub source_ranges: Vec<IpNet>,
    /// Why all routes of the class are closed.
    pub closure: Option<String>,
    /// The values without an effect.
    pub ignored: Vec<String>,
}

impl TraefikValues {
    pub fn read(config: &HelmChartConfig) -> Self {
        let spec = &config.spec.values;
        let mut values = Self::default();
        let mut settings = Vec::new();
        match decode_yaml_documents(&spec.values_content) {
            Ok(documents) => documents.iter().for_each(|document| flatten("", document, &mut settings)),
            Err(_) => values.close_for("valuesContent, which is not YAML"),
        }
        flatten("", &spec.values, &mut settings);
        if !spec.values_secrets.is_empty() {
            values.close_for("valuesSecrets");
        }
        for (name, value) in settings {
            if !values.apply(&name, &value) && !values.ignored.contains(&name) {
                values.ignored.push(name);
            }
        }
        values
    }

    /// What to do instead comes first, because an Event may cut a long list of values.
    pub fn describe_ignored(&self) -> Option<String> {
        let keys = || self.ignored.iter().map(|name| name.to_ascii_lowercase());
        let is_further_port = |key: String| {
            let port = key.strip_prefix("ports.").or(key.strip_prefix("--entrypoints."));
            port.is_some_and(|port| !port.starts_with("web"))
        };

        let mut text = String::new();
        if keys().any(is_further_port) {
            text.push_str("Instead of a further port, give your Service the type LoadBalancer. ");
        }
        if keys().any(|key| key.contains("certificatesresolvers.") || key.starts_with("certresolvers.")) {
            text.push_str("Instead of a resolver, run `coracle settings set acme-email=you@example.com`. ");
        }
        let names = self.ignored.join(", ");
        (!names.is_empty()).then(|| {
            format!("{text}Only the real Traefik, which {} installs, applies {names}", ManualPage("docs/from-k3s.md"))
        })
    }

    /// Values that the gateway cannot read may hold a protection.
    fn close_for(&mut self, unread: &str) {
        self.closure =
            Some(format!("the Ingress controller cannot read all values of the HelmChartConfig traefik: {unread}"));
        self.ignored.push(unread.to_owned());
    }

    /// The chart has spelt these values in several ways, and each has a flag of Traefik too.
    fn apply(&mut self, name: &str, value: &str) -> bool {
        let key = name.to_ascii_lowercase();
        let of_port = key.strip_prefix("ports.").or(key.strip_prefix("--entrypoints."));
        let of_port = of_port.and_then(|rest| rest.split_once('.')).filter(|(port, _)| port.starts_with("web"));
        let (port, setting) = of_port.unwrap_or_default();
        let setting = setting.trim_start_matches("http.");
        if ["middlewares", "tls.options"].contains(&setting) || key.starts_with("tlsoptions.default.clientauth") {
            self.closure = Some(format!("the Ingress controller does not apply {name} of the HelmChartConfig traefik"));
            return false;
        }
        let is_range =
            ["loadbalancersourceranges", "/load-balancer-source-ranges"].iter().any(|end| key.ends_with(end));
        if is_range && key.starts_with("service.") && !key.starts_with("service.additionalservices.") {
            match ranges(value) {
                Some(allowed) => self.source_ranges.extend(allowed),
                None => self.close_for(name),
            }
            return true;
        }
        if port == "web" && setting.starts_with("redirect") {
            self.redirects_to_https = true;
            return true;
        }
        let proxies = ranges(value).filter(|_| setting == "forwardedheaders.trustedips");
        proxies.map(|proxies| self.trusted_proxies.extend(proxies)).is_some()
    }
}

/// Lists the leaves of a tree by their paths, and the arguments for Traefik by their flags.
fn flatten(path: &str, value: &Value, settings: &mut Vec<(String, String)>) {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            fields.iter().for_each(|(name, value)| flatten(&format!("{path}{dot}{name}"), value, settings));
        }
        Value::Array(items) => items.iter().for_each(|item| flatten(path, item, settings)),
        Value::String(text) if text.is_empty() => {}
        Value::String(text) if path.ends_with("Arguments") => {
            let (flag, value) = text.split_once('=').unwrap_or((text, ""));
            settings.push((flag.to_owned(), value.to_owned()));
        }
        Value::String(text) => settings.push((path.to_owned(), text.clone())),
        other => settings.push((path.to_owned(), other.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ignored_values_have_a_remedy() {
        for (content, remedy) in [
            ("ports: {broker: {port: 1883}}", "Instead of a further port, give your Service the type LoadBalancer"),
            ("additionalArguments: ['--certificatesResolvers.le.acme.email=a@b']", "Instead of a resolver"),
            ("ports: {web: {port: 8000}}", "Only the real Traefik"),
        ] {
            let config = serde_json::from_value(json!({ "spec": { "valuesContent": content } })).unwrap();
            let text = TraefikValues::read(&config).describe_ignored().unwrap();
            assert!(text.starts_with(remedy), "{text}");
        }
    }

    #[test]
    fn redirects_and_proxies_apply_and_protections_close() {
        for (content, expected) in [
            ("ports: {web: {redirectTo: websecure}}", "redirect"),
            ("ports: {web: {redirections: {entryPoint: {to: websecure, scheme: https}}}}", "redirect"),
            ("additionalArguments: ['--entryPoints.web.http.redirections.entryPoint.to=:443']", "redirect"),
            ("ports: {web: {redirections: {}, redirectTo: ''}}", ""),
            ("ports: {websecure: {forwardedHeaders: {trustedIPs: [10.0.0.0/8, '::1']}}}", "10.0.0.0/8 ::1/128"),
            ("ports: {web: {forwardedHeaders: {insecure: true}}}", "ports.web.forwardedHeaders.insecure"),
            ("ports: {websecure: {middlewares: [a, b]}}", "closed ports.websecure.middlewares"),
            ("service: {loadBalancerSourceRanges: [192.0.2.0/24]}", "from 192.0.2.0/24"),
            ("service: {spec: {loadBalancerSourceRanges: [192.0.2.0/24]}}", "from 192.0.2.0/24"),
            ("service: {loadBalancerSourceRanges: [home]}", "closed service.loadBalancerSourceRanges"),
            ("logs: {access: {enabled: true}}", "logs.access.enabled"),
            ("ports: [", "closed valuesContent, which is not YAML"),
        ] {
            let config = serde_json::from_value(json!({ "spec": { "valuesContent": content } })).unwrap();
            let TraefikValues { redirects_to_https, trusted_proxies, source_ranges, closure, ignored } =
                TraefikValues::read(&config);
            let mut words: Vec<_> = redirects_to_https.then(|| "redirect".to_owned()).into_iter().collect();
            words.extend(trusted_proxies.iter().map(IpNet::to_string));
            words.extend(source_ranges.iter().map(|range| format!("from {range}")));
            words.extend(closure.map(|_| "closed".to_owned()).into_iter().chain(ignored));
            assert_eq!(words.join(" "), expected, "{content}");
        }
    }
}
