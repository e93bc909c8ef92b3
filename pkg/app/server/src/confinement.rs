//! Tells the node when the user opens a rehearsal.

use std::path::PathBuf;

use agent::node::LocalNode;
use backup::rehearsal;
use component_base::Shutdown;
use component_base::task::supervise;
use component_base::watcher::PathWatcher;
use tokio::sync::watch;

pub fn start(node: &LocalNode, shutdown: &Shutdown) {
    let (data_dir, is_confined) = (node.data_dir.clone(), node.is_confined.clone());
    supervise("mark of the rehearsal", shutdown, move || follow(data_dir.clone(), is_confined.clone()));
}

async fn follow(data_dir: PathBuf, is_confined: watch::Sender<bool>) -> std::io::Result<()> {
    let watcher = PathWatcher::new([rehearsal::mark_path(&data_dir)])?;
    loop {
        let now = rehearsal::is_confined(&data_dir);
        if is_confined.send_if_modified(|known| std::mem::replace(known, now) != now) {
            tracing::warn!(is_open = !now, "the way out for the pods of this rehearsal has changed");
        }
        watcher.changed().await?;
    }
}
