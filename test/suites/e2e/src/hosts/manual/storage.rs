//! Follows the guide to storage: a PVC moves to another node, gets a standby copy, and returns with a drain.

use anyhow::ensure;

use super::{Manual, notes};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::volumes::row;
use crate::kubectl::eventually;

const PAGE: &str = "docs/storage.md";

pub fn followed() -> anyhow::Result<()> {
    let manual = Manual::read()?;
    explained(notes::machines(2)?, |hosts| {
        notes::install(&manual, hosts)?;
        let server = &hosts[0];
        let words = [notes::IMAGE, ("to NODE", "to server-2")];
        let follow = |heading, number| manual.follow(server, (PAGE, heading, number), &words);

        notes::on_node(server, "server-1", || follow("1. Create a PVC", 0))?;
        follow("1. Create a PVC", 1)?;
        follow("2. Move it to another node", 0)?;
        follow("2. Move it to another node", 1)?;
        check_place(server, "server-2")?;

        follow("3. Keep a standby copy", 0)?;
        follow("3. Keep a standby copy", 1)?;
        manual.follow(server, (PAGE, "4. Drain its node", 0), &[("NODE", "server-2")])?;
        check_place(server, "server-1")?;

        follow("Clean up", 0)?;
        manual.finish(&[PAGE])
    })
}

/// The PVC must be on this node, and its pod must have the file.
fn check_place(server: &Host, node: &str) -> anyhow::Result<()> {
    let row = row(server, "data")?;
    ensure!(row["node"] == node, "the PVC is not on {node}: {row}");

    let k = server.kubectl()?;
    let orders = eventually(|| k.run("-n shop exec deployment/orders -- cat /data/orders.txt"))?;
    ensure!(orders.trim() == "Two lamps", "the pod has {orders:?}");
    Ok(())
}
