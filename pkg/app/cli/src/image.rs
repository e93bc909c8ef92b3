//! `coracle image`: puts images into this node's containerd, lists them and removes them.

use std::io::IsTerminal as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytesize::ByteSize;
use config::images::{ImageArguments, ImageCommand};
use config::store::StoreOutputFormat;
use cri::{ImageService as _, RemoteRuntime, RuntimeService as _, v1};
use futures::future::LocalBoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use kubelet_images::containerd::ContainerdOptions;
use kubelet_images::import::command::NodeImageStore;
use serde_json::{Value, json};

use crate::local_service::until;

/// The service counts as started a moment before its containerd answers.
const START_LIMIT: Duration = Duration::from_secs(15);

pub fn run(arguments: ImageArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let private = || format!("unix://{}/containerd/containerd.sock", arguments.run_dir.display());
        let endpoint = arguments.container_runtime_endpoint.clone().unwrap_or_else(private);
        let remote = RemoteRuntime::new(&endpoint)?;
        let no_answer = || format!("containerd does not answer at {endpoint}; does a node run here, and are you root?");
        let root_dir = arguments.data_dir.join("agent/kubelet");
        let only_lists = matches!(arguments.command, ImageCommand::Ls { .. });
        let has_started = async || {
            remote.version().await.ok().with_context(no_answer)?;
            ensure!(
                only_lists || root_dir.is_dir(),
                "{} does not exist; give the --data-dir of the node",
                root_dir.display()
            );
            Ok(())
        };
        let limit = if std::fs::read_dir(&arguments.run_dir).is_ok() { START_LIMIT } else { Duration::ZERO };
        until(limit, has_started).await?;

        let store = NodeImageStore { runtime: remote.clone(), root_dir, adds_short_names: false };
        match &arguments.command {
            ImageCommand::Import { file } => import(&store, file).await,
            ImageCommand::Ls { output: StoreOutputFormat::Table } => list(&remote).await,
            ImageCommand::Ls { output: StoreOutputFormat::Json } => {
                let images = remote.list_images().await?.into_iter();
                let entries = images.map(
                    |it| json!({ "id": it.id, "tags": it.repo_tags, "digests": it.repo_digests, "size": it.size }),
                );
                println!("{:#}", entries.collect::<Value>());
                Ok(())
            }
            ImageCommand::Rm { images } => {
                for image in images {
                    store.remove(image).await?;
                    println!("Removed {image}");
                }
                Ok(())
            }
            ImageCommand::Prune => prune(&store, &ContainerdOptions::below(&arguments.data_dir)).await,
        }
    })
}

async fn prune(store: &NodeImageStore, containerd: &ContainerdOptions) -> anyhow::Result<()> {
    let unused = store.unused(containerd).await?;
    if unused.is_empty() {
        println!("Nothing to remove: every image is in use or was imported");
    }

    let mut failures = 0;
    for image in &unused {
        let name = names_of(image).join(", ");
        match store.runtime.remove_image(&image.id).await {
            Ok(()) => println!("Removed {name} ({})", ByteSize(image.size)),
            Err(error) => {
                eprintln!("cannot remove {name}: {error}");
                failures += 1;
            }
        }
    }
    ensure!(failures == 0, "{failures} of {} unused images are left", unused.len());
    Ok(())
}

/// The tags, or else the digests.
fn names_of(image: &v1::Image) -> Vec<String> {
    let names = [&image.repo_tags, &image.repo_digests].into_iter().find(|names| !names.is_empty());
    names.cloned().unwrap_or_else(|| vec!["<none>".to_owned()])
}

fn bar(template: &str) -> ProgressBar {
    ProgressBar::no_length()
        .with_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()))
}

async fn import(store: &NodeImageStore, file: &Path) -> anyhow::Result<()> {
    let copy = (file == Path::new("-")).then(|| copy_input(&store.root_dir)).transpose()?;
    let bar = bar("importing {bar:40} {bytes}/{total_bytes} {bytes_per_sec}");
    let shown = bar.clone();
    let progress = Arc::new(move |bytes, total| {
        shown.set_length(total);
        shown.inc(bytes);
    });
    let names = store.import(copy.as_ref().map_or(file, |copy| copy.path()), progress).await;
    bar.finish_and_clear();
    let names = names.with_context(|| file.display().to_string())?;
    names.iter().for_each(|name| println!("{name}"));
    if names.iter().any(|name| name.ends_with(":latest")) {
        eprintln!(
            "note: pods pull the tag latest from its registry unless they have imagePullPolicy: IfNotPresent, or the node has --prefer-imported-images"
        );
    }
    Ok(())
}

/// An archive is read out of order, so it needs a file. `/tmp` may be in memory.
fn copy_input(directory: &Path) -> anyhow::Result<tempfile::NamedTempFile> {
    ensure!(
        !std::io::stdin().is_terminal(),
        "standard input is a terminal; try `docker save IMAGE | coracle image import -`"
    );
    let mut copy = tempfile::NamedTempFile::new_in(directory)?;
    let bar = bar("reading {bytes} {bytes_per_sec}");
    let copied = std::io::copy(&mut bar.wrap_read(std::io::stdin().lock()), &mut copy);
    bar.finish_and_clear();
    copied.context("copying standard input")?;
    Ok(copy)
}

async fn list(remote: &RemoteRuntime) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for image in remote.list_images().await? {
        let id: String = image.id.trim_start_matches("sha256:").chars().take(12).collect();
        rows.extend(names_of(&image).into_iter().map(|name| [name, id.clone(), ByteSize(image.size).to_string()]));
    }
    rows.sort();
    crate::output::print_table(["NAME", "ID", "SIZE"], rows.into_iter());
    Ok(())
}
