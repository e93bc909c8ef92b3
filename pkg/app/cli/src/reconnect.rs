//! `coracle reconnect`: tells this machine's server or agent where the servers are now.

use anyhow::{Context as _, bail};
use config::reconnect::ReconnectOptions;

pub fn run(ReconnectOptions { hosts, data_dir, .. }: &ReconnectOptions) -> anyhow::Result<()> {
    let has_store = data_dir.join("server/db").try_exists();
    let (role, check) = if has_store.with_context(|| format!("cannot read {}; use sudo", data_dir.display()))? {
        ("server", "`coracle status`")
    } else if join::node::has_joined(data_dir) {
        ("agent", "`coracle kubectl get nodes` on a server")
    } else {
        bail!("{} has no server and no agent; give --data-dir", data_dir.display());
    };

    agent::reconnect::save(data_dir, hosts)?;
    println!(
        "Saved. While the {role} runs, it also looks for servers at {}. {check} shows the result.",
        hosts.join(", ")
    );
    Ok(())
}
