//! Takes images to all nodes, lists and prunes them, and restarts the workloads that use them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use apimachinery::image::stored_name;
use client::Client;
use futures::future::LocalBoxFuture;
use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::control::{self, IMPORT_LIMIT, NodeRequest};
use crate::record::{DevCluster, DevNode};
use crate::registry::RegistryFiles;
use crate::{Progress, image_ledger, program};

const WORKLOADS: [&str; 3] = ["deployments", "statefulsets", "daemonsets"];

/// Imports a file, or an image of Docker or Podman, on these nodes; the others get it when they start.
/// Returns the names that pods can use.
pub fn load<'a>(
    cluster: &'a DevCluster,
    nodes: &'a [DevNode],
    image: &'a str,
    progress: Progress<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<Vec<String>>> {
    Box::pin(async move {
        let scratch = tempfile::Builder::new().prefix("load-").tempdir_in(&cluster.directory)?;
        let archive = scratch.path().join("image.tar");
        progress(&format!("reading {image}"));
        // After a build, `web` may be a program as well as an image.
        if Path::new(image).is_file() && (image.contains('.') || image.starts_with('/')) {
            std::fs::copy(image, &archive).with_context(|| image.to_owned())?;
        } else {
            save(image, &archive).await?;
        }
        progress(&format!("importing {image}"));
        let file = archive.strip_prefix(&cluster.directory)?;
        let request = NodeRequest::Import { file: file.to_owned() };
        let import = async |node: &DevNode| {
            let names = control::call::<Vec<String>>(&cluster.directory, &node.name, &request, IMPORT_LIMIT).await;
            names.with_context(|| format!("importing {image} on {}", node.name))
        };
        let names = try_join_all(nodes.iter().map(import)).await?.into_iter().max_by_key(Vec::len).unwrap_or_default();

        image_ledger::note_load(&cluster.directory, file, names.clone())?;
        // The ledger owns the archive now.
        let _ = scratch.keep();
        Ok(names)
    })
}

#[derive(Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedImage {
    pub name: String,
    pub bytes: u64,
    pub in_registry: bool,
    pub nodes: Vec<String>,
}

/// The images of these nodes and of the registry.
pub async fn list(cluster: &DevCluster, nodes: &[DevNode]) -> anyhow::Result<Vec<ListedImage>> {
    let mut all = BTreeMap::new();
    for (tag, bytes) in RegistryFiles::of(&cluster.directory).sizes()? {
        let name = format!("localhost:{}/{tag}", cluster.registry_port);
        all.insert(name.clone(), ListedImage { name, bytes, in_registry: true, nodes: Vec::new() });
    }
    for node in nodes {
        let found: Vec<(String, u64)> =
            control::call(&cluster.directory, &node.name, &NodeRequest::Images, control::ANSWER_LIMIT).await?;
        for (name, bytes) in found {
            all.entry(name.clone())
                .or_insert(ListedImage { name, bytes, ..ListedImage::default() })
                .nodes
                .push(node.name.clone());
        }
    }
    Ok(all.into_values().collect())
}

/// Removes the registry's images that no workload names, except the newest of each repository. Returns the freed bytes.
pub async fn prune(cluster: &DevCluster) -> anyhow::Result<u64> {
    let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
    let others = ["/api/v1/pods", "/apis/apps/v1/replicasets", "/apis/batch/v1/jobs", "/apis/batch/v1/cronjobs"];
    let mut used = Vec::new();
    for path in WORKLOADS.map(|plural| format!("/apis/apps/v1/{plural}")).into_iter().chain(others.map(str::to_owned)) {
        collect_images(&apimachinery::tree::parse_text(&client::raw::get(&client, &path).await?)?, &mut used);
    }
    Ok(RegistryFiles::of(&cluster.directory).prune(&used)?)
}

/// Finds the images of containers and of volumes at any depth.
fn collect_images(value: &Value, images: &mut Vec<String>) {
    let named = [&value["image"], &value["imageID"], &value["image"]["reference"]];
    images.extend(named.into_iter().filter_map(|image| apimachinery::image::normalize(image.as_str()?)));
    for inner in
        value.as_object().into_iter().flat_map(|map| map.values()).chain(value.as_array().into_iter().flatten())
    {
        collect_images(inner, images);
    }
}

/// Asks the caller's own engines, whatever runs the nodes.
async fn save(image: &str, archive: &Path) -> anyhow::Result<()> {
    // Without a tag, Docker would save all tags.
    let tagged = apimachinery::image::normalize(image).filter(|_| !image.starts_with('-'));
    let tagged = tagged.with_context(|| format!("{image} is neither a file nor the name of an image"))?;
    let mut reasons = String::new();
    for engine in ["docker", "podman"].into_iter().filter(|engine| component_base::programs::is_installed(engine)) {
        match program::output(program::command(engine).args(["save", "--output"]).arg(archive).arg(&tagged)).await {
            Ok(_) => return Ok(()),
            Err(error) => reasons += &format!("\n  {error:#}"),
        }
    }
    ensure!(!reasons.is_empty(), "there is no file {image}, and neither Docker nor Podman is installed");
    bail!("{image} is neither a file nor an image of Docker or Podman:{reasons}")
}

/// A Deployment, StatefulSet or DaemonSet.
pub struct ImageUser {
    plural: &'static str,
    namespace: String,
    name: String,
}

impl std::fmt::Display for ImageUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}/{}", self.plural.trim_end_matches('s'), self.namespace, self.name)
    }
}

impl ImageUser {
    /// The workloads with one of these images.
    pub async fn all(client: &Client, images: &[String]) -> anyhow::Result<Vec<Self>> {
        let mut users = Vec::new();
        for plural in WORKLOADS {
            let list: Value =
                apimachinery::tree::parse_text(&client::raw::get(client, &format!("/apis/apps/v1/{plural}")).await?)?;
            for workload in list["items"].as_array().into_iter().flatten().filter(|item| uses(item, images)) {
                let text = |field| workload["metadata"][field].as_str().unwrap_or_default().to_owned();
                users.push(Self { plural, namespace: text("namespace"), name: text("name") });
            }
        }
        Ok(users)
    }

    /// As `kubectl rollout restart` does, but two restarts within a second differ.
    pub async fn restart(&self, client: &Client) -> anyhow::Result<()> {
        let annotations = json!({"kubectl.kubernetes.io/restartedAt": jiff::Timestamp::now()});
        let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
        let path = format!("/apis/apps/v1/namespaces/{}/{}/{}", self.namespace, self.plural, self.name);
        client::raw::send(client, "PATCH", &path, &patch).await.with_context(|| format!("restarting {self}"))?;
        Ok(())
    }
}

fn uses(workload: &Value, images: &[String]) -> bool {
    let pod = &workload["spec"]["template"]["spec"];
    let containers = ["containers", "initContainers"].into_iter().filter_map(|list| pod[list].as_array()).flatten();
    containers.filter_map(|container| stored_name(container["image"].as_str()?)).any(|name| images.contains(&name))
}
