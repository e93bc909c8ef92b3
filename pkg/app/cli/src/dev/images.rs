//! `coracle dev load`.

use anyhow::Context as _;
use dev_cluster::images::{self, ImageUser};
use dev_cluster::record::DevCluster;

use super::choice;
use super::progress::with_progress;

pub async fn load(cluster: &DevCluster, wanted: &[String], restarts: bool) -> anyhow::Result<()> {
    let on = choice::running_nodes(cluster).await?;
    let mut names = Vec::new();
    for image in wanted {
        let loaded = with_progress(async |progress| images::load(cluster, &on, image, progress).await).await;
        let loaded = match image.as_str() {
            "docker-image" | "image-archive" => loaded.with_context(|| format!("leave out kind's word {image}"))?,
            _ => loaded?,
        };
        for name in &loaded {
            println!("Loaded {name} into the cluster {}", cluster.name);
        }
        names.extend(loaded);
    }

    let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
    let users = ImageUser::all(&client, &names).await.context("cannot look for the users of the images")?;
    if users.is_empty() {
        return Ok(());
    }

    let listed = users.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if !restarts && !crate::ask(&format!("Restart {listed}?")) {
        eprintln!("note: running pods keep their image; --restart restarts {listed}");
        return Ok(());
    }
    for user in users {
        user.restart(&client).await?;
        println!("Restarted {user}");
    }
    Ok(())
}
