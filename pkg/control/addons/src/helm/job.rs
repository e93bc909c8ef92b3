//! The objects that run Helm for a HelmChart. Variables, arguments and files are those that the image `klipper-helm` reads.
//! See <https://github.com/k3s-io/klipper-helm>.

use std::collections::BTreeMap;

use component_helpers::helm::{HelmChartConfigSpec, HelmValues, ValuesSecret};
use component_helpers::nodes::CONTROL_PLANE;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::chart::{CHART_LABEL, HASH, HelmChart};

pub const DEFAULT_IMAGE: &str = "rancher/klipper-helm:v0.13.3-build20260727";
/// The annotation of a Job with the image that it got from the servers.
pub const SERVER_IMAGE: &str = "coracle.io/helm-job-image";
pub const REINSTALL: &str = "reinstall";
const RETRY: &str = "retry";
const HOME: &str = "/home/klipper-helm";

/// The servers' part of each Job. A change of it starts no upgrade.
#[derive(Clone, Debug)]
pub struct HelmJobSettings {
    pub image: String,
    pub api_port: u16,
    pub proxy_variables: Vec<(&'static str, String)>,
}

/// The image of the Jobs. As in k3s, `registry` applies only to the default one.
pub fn job_image(image: &str, registry: Option<&str>) -> String {
    match registry.map(|registry| registry.trim_end_matches('/')) {
        Some(registry) if image == DEFAULT_IMAGE && !registry.is_empty() => format!("{registry}/{image}"),
        _ => image.to_owned(),
    }
}

/// One run of Helm.
pub struct HelmRun<'a> {
    pub chart: &'a HelmChart,
    pub config: Option<&'a HelmChartConfigSpec>,
}

impl HelmRun<'_> {
    /// The chart's own, and then those that override them.
    fn layers(&self) -> impl Iterator<Item = &HelmChartConfigSpec> {
        [&self.chart.spec.shared].into_iter().chain(self.config).filter(|_| !self.chart.is_deleting())
    }

    pub fn values_secrets(&self) -> impl Iterator<Item = &ValuesSecret> {
        self.layers().flat_map(|layer| &layer.values.values_secrets).filter(|secret| !secret.keys.is_empty())
    }

    fn chosen_failure_policy(&self) -> Option<&str> {
        self.layers().filter_map(|layer| layer.failure_policy.as_deref()).last()
    }

    /// The default of k3s is to reinstall. That deletes the objects of a release, and with its CRDs all objects of their kinds.
    pub fn failure_policy(&self) -> &str {
        self.chosen_failure_policy().unwrap_or(RETRY)
    }

    /// Whether the Job upgrades a failed release again, whatever claims it has.
    pub fn retries(&self) -> bool {
        !self.chart.is_deleting() && self.failure_policy() == RETRY
    }

    fn metadata(&self, name: &str) -> Value {
        let chart = &self.chart.metadata;
        let owner = json!({
            "apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "name": chart.name, "uid": chart.uid, "controller": true,
        });
        json!({"name": name, "namespace": chart.namespace, "labels": {CHART_LABEL: chart.name}, "ownerReferences": [owner]})
    }

    fn name(&self, start: &str) -> String {
        format!("{start}-{}", self.chart.metadata.name)
    }

    /// The ServiceAccount, the values and the chart's archive, each with the name of its resource.
    pub fn inputs(&self) -> [(&'static str, Value); 3] {
        let object =
            |kind, start| json!({"apiVersion": "v1", "kind": kind, "metadata": self.metadata(&self.name(start))});
        let mut values = object("Secret", "chart-values");
        values["type"] = "helmcharts.helm.cattle.io/values".into();
        values["data"] = json!(self.own_files());
        let mut content = object("ConfigMap", "chart-content");
        let archive = Some(&self.chart.spec.chart_content).filter(|archive| !archive.is_empty());
        let file = archive.map(|archive| (format!("{}.tgz.base64", self.chart.metadata.name), archive));
        content["data"] = json!(file.into_iter().collect::<BTreeMap<_, _>>());
        [("serviceaccounts", object("ServiceAccount", "helm")), ("secrets", values), ("configmaps", content)]
    }

    /// The image passes the files of `/config` to Helm in the order of their names.
    fn own_files(&self) -> BTreeMap<String, ByteString> {
        let mut files = vec![("ca-file.pem".to_owned(), self.chart.spec.repo_ca.clone())];
        for (layer, HelmValues { values_content, values, .. }) in self.layers().map(|layer| &layer.values).enumerate() {
            let values = if values.is_null() { String::new() } else { values.to_string() };
            files.extend([(values_file(layer, 0), values_content.clone()), (values_file(layer, 1), values)]);
        }
        let written = files.into_iter().filter(|(_, text)| !text.is_empty());
        written.map(|(name, text)| (name, ByteString(text.into_bytes()))).collect()
    }

    pub fn binding(&self) -> Value {
        let chart = &self.chart.metadata;
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": self.chart.binding_name(), "labels": {CHART_LABEL: chart.name}},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": chart.namespace, "name": self.name("helm")}],
        })
    }

    /// `secret_values` has the contents of the users' Secrets whose changes start an upgrade. With `keeps_claims`, the Job
    /// never uninstalls a failed release.
    pub fn job(&self, settings: &HelmJobSettings, secret_values: &[ByteString], keeps_claims: bool) -> Value {
        let spec = &self.chart.spec;
        let neutral = HelmJobSettings { image: String::new(), api_port: 0, proxy_variables: Vec::new() };
        let policy = if keeps_claims { RETRY } else { self.failure_policy() };
        // A claim that comes or goes starts no upgrade. The hashes of installed charts have the default of k3s.
        let mut hashed_pod = self.pod(&neutral, self.chosen_failure_policy().unwrap_or(REINSTALL));
        // The hashes of installed charts have the choice of servers in this form.
        if hashed_pod.as_object_mut().and_then(|pod| pod.remove("affinity")).is_some() {
            hashed_pod["nodeSelector"][CONTROL_PLANE] = "true".into();
        }
        let inputs = json!([hashed_pod, spec.back_off_limit, self.inputs(), secret_values]);
        let hash: String = Sha256::digest(inputs.to_string()).iter().map(|byte| format!("{byte:02X}")).collect();
        let mut metadata = self.metadata(&self.chart.job_name(self.chart.is_deleting()));
        metadata["annotations"] = json!({HASH: format!("SHA256={hash}"), SERVER_IMAGE: settings.image});
        let template = json!({"metadata": {"labels": metadata["labels"]}, "spec": self.pod(settings, policy)});
        json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": metadata,
            "spec": {"backoffLimit": self.chart.back_off_limit(), "template": template},
        })
    }

    fn pod(&self, settings: &HelmJobSettings, failure_policy: &str) -> Value {
        let spec = &self.chart.spec;
        let (volumes, mounts): (Vec<_>, Vec<_>) = self
            .volumes()
            .into_iter()
            .map(|(name, path, mut volume)| {
                volume["name"] = name.into();
                (volume, json!({"name": name, "mountPath": path}))
            })
            .unzip();
        let restricted = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "readOnlyRootFilesystem": true});
        let unprivileged = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
        let variables = self
            .variables(settings, failure_policy)
            .into_iter()
            .map(|(name, value)| json!({"name": name, "value": value}));
        let mut pod = json!({
            "restartPolicy": "OnFailure",
            "serviceAccountName": self.name("helm"),
            "priorityClassName": "system-cluster-critical",
            "nodeSelector": {"kubernetes.io/os": "linux"},
            "securityContext": spec.pod_security_context.as_ref().unwrap_or(&unprivileged),
            "volumes": volumes,
            "containers": [{
                "name": "helm",
                "image": Some(spec.job_image.trim()).filter(|image| !image.is_empty()).unwrap_or(&settings.image),
                "imagePullPolicy": "IfNotPresent",
                "args": self.arguments(),
                "env": variables.collect::<Vec<_>>(),
                "securityContext": spec.security_context.as_ref().unwrap_or(&restricted),
                "volumeMounts": mounts,
            }],
        });
        if spec.bootstrap {
            let taints = [
                "node.kubernetes.io/not-ready",
                "node.kubernetes.io/network-unavailable",
                "node.cloudprovider.kubernetes.io/uninitialized",
                "node-role.kubernetes.io/etcd",
                "CriticalAddonsOnly",
                CONTROL_PLANE,
            ];
            pod["hostNetwork"] = true.into();
            pod["tolerations"] = taints.iter().map(|key| json!({"key": key, "operator": "Exists"})).collect();
            // The label's value is empty in a cluster from a file of kind.
            let on_server = json!({"matchExpressions": [{"key": CONTROL_PLANE, "operator": "Exists"}]});
            pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!({"nodeSelectorTerms": [on_server]});
        }
        pod
    }

    fn variables(&self, settings: &HelmJobSettings, failure_policy: &str) -> Vec<(&'static str, String)> {
        let HelmChart { metadata, spec, .. } = self.chart;
        let server_side = self.layers().filter_map(|layer| layer.server_side.as_deref()).last();
        let forces_conflicts = self.layers().filter_map(|layer| layer.force_conflicts).last();
        let mut variables = vec![
            ("NAME", metadata.name.clone()),
            ("VERSION", spec.version.clone()),
            ("REPO", spec.repo.clone()),
            // The image adds the repository under the name of the release.
            (
                "CHART",
                if spec.repo.is_empty() { spec.chart.clone() } else { format!("{}/{}", metadata.name, spec.chart) },
            ),
            ("CHART_NAMESPACE", metadata.namespace.clone()),
            ("TARGET_NAMESPACE", self.chart.target_namespace().to_owned()),
            ("HELM_DRIVER", spec.driver.as_deref().unwrap_or("secret").to_owned()),
            ("HELM_VERSION", spec.helm_version.clone()),
            ("AUTH_PASS_CREDENTIALS", spec.auth_pass_credentials.to_string()),
            ("INSECURE_SKIP_TLS_VERIFY", spec.insecure_skip_tls_verify.to_string()),
            ("PLAIN_HTTP", spec.plain_http.to_string()),
            ("TIMEOUT", spec.timeout.clone()),
            ("FAILURE_POLICY", failure_policy.to_owned()),
            ("SERVER_SIDE", server_side.unwrap_or("auto").to_owned()),
            ("FORCE_CONFLICTS", forces_conflicts.unwrap_or_default().to_string()),
        ];
        if spec.bootstrap {
            variables.extend([
                ("BOOTSTRAP", "true".to_owned()),
                ("KUBERNETES_SERVICE_HOST", "127.0.0.1".to_owned()),
                ("KUBERNETES_SERVICE_PORT", settings.api_port.to_string()),
            ]);
        }
        variables.extend(settings.proxy_variables.iter().cloned());
        variables
    }

    fn arguments(&self) -> Vec<String> {
        if self.chart.is_deleting() {
            return vec!["delete".to_owned()];
        }
        let spec = &self.chart.spec;
        let mut words = vec!["install".to_owned()];
        for (flag, value) in [("--namespace", &spec.target_namespace), ("--version", &spec.version)] {
            words.extend([flag.to_owned(), value.clone()].into_iter().filter(|_| !value.is_empty()));
        }
        words.extend(spec.create_namespace.then(|| "--create-namespace".to_owned()));
        words.extend(spec.take_ownership.then(|| "--take-ownership".to_owned()));
        words.extend(spec.set.iter().flat_map(|(key, value)| set_argument(key, value)));
        words
    }

    /// Each with its name and the path of its mount.
    fn volumes(&self) -> Vec<(&'static str, String, Value)> {
        let spec = &self.chart.spec;
        let scratch = [("klipper-helm", ".helm"), ("klipper-cache", ".cache"), ("klipper-config", ".config")];
        let scratch = scratch.map(|(name, path)| (name, format!("{HOME}/{path}"))).into_iter();
        let scratch = scratch.chain([("tmp", "/tmp".to_owned())]);
        let mut all: Vec<_> =
            scratch.map(|(name, path)| (name, path, json!({"emptyDir": {"medium": "Memory"}}))).collect();
        // Uninstalling needs none of the others, and their objects may be gone already.
        if self.chart.is_deleting() {
            return all;
        }
        all.push(("values", "/config".to_owned(), json!({"projected": {"sources": self.values_sources()}})));
        all.push(("content", "/chart".to_owned(), json!({"configMap": {"name": self.name("chart-content")}})));
        if let Some(secret) = &spec.auth_secret {
            all.push(("auth", "/auth".to_owned(), json!({"secret": {"secretName": secret.name}})));
        }
        if let Some(secret) = &spec.docker_registry_secret {
            let source =
                json!({"secretName": secret.name, "items": [{"key": ".dockerconfigjson", "path": "config.json"}]});
            all.push(("dockerconfig", format!("{HOME}/.docker"), json!({"secret": source})));
        }
        if let Some(map) = &spec.repo_ca_config_map {
            all.push(("ca-files", "/ca-files".to_owned(), json!({"configMap": map})));
        }
        all
    }

    fn values_sources(&self) -> Vec<Value> {
        let mut sources = vec![json!({"secret": {"name": self.name("chart-values")}})];
        for (layer, spec) in self.layers().enumerate() {
            let mut places = 2..;
            for secret in spec.values.values_secrets.iter().filter(|secret| !secret.keys.is_empty()) {
                let item = |(key, place)| json!({"key": key, "path": values_file(layer, place)});
                let items: Vec<_> = secret.keys.iter().zip(&mut places).map(item).collect();
                sources
                    .push(json!({"secret": {"name": secret.name, "optional": secret.ignore_updates, "items": items}}));
            }
        }
        sources
    }
}

fn values_file(layer: usize, place: usize) -> String {
    format!("values-{layer}-{place:03}.yaml")
}

/// Numbers, truth values and `null` keep their type. In any other text, a comma would begin the next value.
fn set_argument(key: &str, value: &Value) -> [String; 2] {
    let is_typed = |text: &str| ["true", "false", "null"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let text = match value.as_str() {
        Some(text) if !is_typed(text) => text,
        typed => {
            return ["--set".to_owned(), format!("{key}={}", typed.map_or_else(|| value.to_string(), str::to_owned))];
        }
    };
    let mut setting = format!("{key}=");
    let mut is_escaped = false;
    for character in text.chars() {
        setting.extend((character == ',' && !is_escaped).then_some('\\').into_iter().chain([character]));
        is_escaped = character == '\\' && !is_escaped;
    }
    ["--set-string".to_owned(), setting]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(spec: &Value, config: &Value, image: &str, secret: &str) -> Value {
        let chart = serde_json::from_value(json!({"metadata": {"name": "a", "namespace": "b"}, "spec": spec})).unwrap();
        let config: Option<_> = serde_json::from_value(config.clone()).unwrap();
        let settings = HelmJobSettings { image: image.to_owned(), api_port: 6443, proxy_variables: Vec::new() };
        HelmRun { chart: &chart, config: config.as_ref() }.job(&settings, &[ByteString(secret.into())], false)
    }

    #[test]
    fn only_the_users_inputs_start_another_run() {
        let hash =
            |spec, config, image, secret| job(&spec, &config, image, secret)["metadata"]["annotations"][HASH].clone();
        let spec = || json!({"chart": "web"});
        let first = hash(spec(), Value::Null, "one", "");
        assert_eq!(hash(spec(), Value::Null, "two", ""), first);
        for other in [
            hash(json!({"chart": "web", "chartContent": "AA=="}), Value::Null, "one", ""),
            hash(json!({"chart": "web", "jobImage": "own"}), Value::Null, "one", ""),
            hash(spec(), json!({"values": {"a": 1}}), "one", ""),
            hash(spec(), json!({"failurePolicy": "abort"}), "one", ""),
            hash(spec(), Value::Null, "one", "a: 1"),
        ] {
            assert_ne!(other, first);
        }
    }

    #[test]
    fn a_chart_without_a_policy_keeps_the_hash_of_its_installed_release() {
        let [default, reinstall] =
            [json!({}), json!({"failurePolicy": REINSTALL})].map(|spec| job(&spec, &Value::Null, "", ""));
        assert_eq!(default["metadata"], reinstall["metadata"]);
        assert!(!default.to_string().contains(REINSTALL) && reinstall.to_string().contains(REINSTALL));
    }

    #[test]
    fn set_keeps_types_and_commas() {
        let set = json!({"a": 1, "b": "True", "c": "1", "d": r"x,y\,z\\,"});
        let job = job(&json!({"set": set}), &Value::Null, "", "");
        let expected =
            ["install", "--set", "a=1", "--set", "b=True", "--set-string", "c=1", "--set-string", r"d=x\,y\,z\\\,"];
        assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["args"], json!(expected));
    }

    #[test]
    fn only_the_default_image_comes_from_the_default_registry() {
        assert_eq!(job_image(DEFAULT_IMAGE, Some("hub.test:5000")), format!("hub.test:5000/{DEFAULT_IMAGE}"));
        assert_eq!(job_image(DEFAULT_IMAGE, Some("")), DEFAULT_IMAGE);
        assert_eq!(job_image("own", Some("hub.test")), "own");
    }
}
