//! Runs Helm against a cluster of the tests.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::host;

/// Helm with a separate directory for its files, for one cluster.
pub struct Helm {
    dir: PathBuf,
    kubeconfig: PathBuf,
    namespace: &'static str,
}

impl Helm {
    pub fn new(kubeconfig: PathBuf, namespace: &'static str) -> anyhow::Result<Self> {
        let dir = host::work_dir().join("helm").join(namespace);
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir)?;
        Ok(Self { dir, kubeconfig, namespace })
    }

    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = Command::new("helm")
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("HELM_NAMESPACE", self.namespace)
            .envs(["CACHE", "CONFIG", "DATA"].map(|kind| (format!("HELM_{kind}_HOME"), self.dir.join(kind))))
            .output()
            .context("helm")?;
        let text = String::from_utf8_lossy(&output.stdout);
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "helm {line}: {} {}", error.trim(), text.trim());
        Ok(text.into_owned())
    }

    /// Writes a chart with one template.
    pub fn write_chart(&self, name: &str, template: &str) -> anyhow::Result<()> {
        let chart = self.dir.join(name);
        std::fs::create_dir_all(chart.join("templates"))?;
        std::fs::write(chart.join("Chart.yaml"), format!("apiVersion: v2\nname: {name}\nversion: 1.0.0\n"))?;
        Ok(std::fs::write(chart.join("templates/all.yaml"), template)?)
    }

    pub fn json(&self, line: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{line} --output json"))?)?)
    }

    /// Runs `helm create` and sets our image and port.
    pub fn chart(&self) -> anyhow::Result<()> {
        self.run("create web")?;
        // The chart's test uses an image that does not exist here.
        let test = self.dir.join("web/templates/tests/test-connection.yaml");
        let text = std::fs::read_to_string(&test)?;
        std::fs::write(&test, text.replace("image: busybox", "image: coracle.invalid/busybox:test"))?;
        let values = "
replicaCount: 2
image: {repository: coracle.invalid/web, tag: v1}
service: {port: 8080}
";
        std::fs::write(self.dir.join("ours.yaml"), values)?;
        Ok(())
    }
}
