//! Follows the guide to failover: a machine loses its power, and its pods return by a spare, a permit and a taint.

use super::{Manual, notes};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::stateful::WORKLOAD;
use crate::hosts::together::step;
use crate::kubectl::eventually;

const PAGE: &str = "docs/failover.md";
const LOST: &str = "server-3";

pub fn followed() -> anyhow::Result<()> {
    let manual = Manual::read()?;
    explained(notes::machines(3)?, |hosts| {
        notes::install(&manual, &mut hosts[..1])?;
        step("one server grants no permit", || refused(&hosts[0]))?;
        notes::join(&manual, hosts)?;
        step("predict the loss, and ask for a permit", || prepare(&manual, &hosts[0]))?;

        hosts[2].switch_off()?;
        step("two pods return by themselves", || watch(&manual, &hosts[0]))?;
        step("declare the machine off", || declare_off(&manual, &hosts[0]))?;
        manual.finish(&[PAGE])
    })
}

fn refused(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.apply(&WORKLOAD.replace("KIND", "StatefulSet").replace("APP", "early"))?;
    k.run("annotate statefulset early coracle.io/failover=permit")?;

    let line = "get events --field-selector=reason=PermitRefused -o jsonpath={..message}";
    k.until(line, |messages| messages.contains("permits need 3 voting servers"))?;
    k.run("delete statefulset early --cascade=foreground").map(drop)
}

fn prepare(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const PERMIT: &str = "3. Give the StatefulSet a permit";
    notes::on_node(server, LOST, || manual.follow(server, (PAGE, "1. Run two applications", 0), &[notes::IMAGE]))?;
    // The image is an imported one, which counts only when the other nodes have reported it.
    eventually(|| manual.follow_to_exit_code(3, server, (PAGE, "2. Predict the loss of a node", 0), &[]))?;

    manual.follow(server, (PAGE, PERMIT, 0), &[])?;
    let k = server.kubectl()?;
    k.until("get events --field-selector=reason=PermitGranted -o name", |names| !names.is_empty())?;
    manual.follow(server, (PAGE, PERMIT, 1), &[])?;
    eventually(|| manual.follow(server, (PAGE, PERMIT, 2), &[]))?;

    notes::on_node(server, LOST, || {
        k.apply(&WORKLOAD.replace("KIND", "StatefulSet").replace("APP", "db"))?;
        k.run("rollout status statefulset/db").map(drop)
    })
}

fn watch(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    for (number, app) in ["web", "queue"].into_iter().enumerate() {
        until_moved(server, app)?;
        eventually(|| manual.follow(server, (PAGE, "4. Cut the power", number), &[]))?;
    }
    Ok(())
}

fn declare_off(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "If a pod still waits";
    server.kubectl()?.run(&format!("wait node/{LOST} --for=condition=Ready=Unknown --timeout=2m"))?;
    eventually(|| manual.follow(server, (PAGE, STEP, 0), &[]))?;

    manual.follow(server, (PAGE, STEP, 1), &[("NODE", LOST)])?;
    until_moved(server, "db")?;
    manual.follow(server, (PAGE, STEP, 2), &[("NODE", LOST)]).map(drop)
}

/// Waits until the application has a ready pod on a living node.
fn until_moved(server: &Host, app: &str) -> anyhow::Result<()> {
    let line = format!("get pods -l app={app} --field-selector=spec.nodeName!={LOST} -o jsonpath={{..ready}}");
    server.kubectl()?.until(&line, |ready| ready.contains("true")).map(drop)
}
