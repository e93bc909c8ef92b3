//! Follows the guide to backups: first without a bucket, and then with one, which another machine tests.

use anyhow::ensure;

use super::{Manual, notes};
use crate::host::binary;
use crate::hosts::scenarios::explained;
use crate::hosts::together::step;
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

const PAGE: &str = "docs/backup.md";

/// No backup covers its host path.
const GALLERY: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: gallery}
spec:
  selector: {matchLabels: {app: gallery}}
  template:
    metadata: {labels: {app: gallery}}
    spec:
      volumes: [{name: photos, hostPath: {path: /srv, type: Directory}}]
      containers:
      - {name: main, image: 'coracle.invalid/web:v1', volumeMounts: [{name: photos, mountPath: /photos}]}
";

pub fn followed() -> anyhow::Result<()> {
    let manual = Manual::read()?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    explained(notes::machines(2)?, |hosts| {
        notes::install(&manual, &mut hosts[..1])?;
        let server = &hosts[0];
        notes::deploy(&manual, server, "local-path")?;

        step("back up without a bucket", || without_a_bucket(&manual, server))?;
        step("back up to a bucket", || {
            notes::set_up_backups(&manual, server, (PAGE, "1. Turn backups on", 0), &bucket)?;
            manual.follow(server, (PAGE, "3. Back up before a risky change", 0), &[])?;
            manual.follow(server, (PAGE, "4. List the backups", 0), &[])
        })?;
        step("test a restore on another machine", || {
            notes::copy_recovery_file(server, &hosts[1])?;
            hosts[1].run(&format!("ln -s {} /usr/local/bin/coracle", binary().display()))?;
            manual.follow(&hosts[1], (PAGE, "5. Test a restore", 0), &[])
        })?;
        step("accept a gap", || accept_a_gap(&manual, server))?;
        manual.finish(&[PAGE])
    })
}

fn without_a_bucket(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "Back up without a bucket";
    manual.follow(server, (PAGE, STEP, 0), &[])?;
    manual.follow(server, (PAGE, STEP, 1), &[])?;

    server.kubectl()?.run("delete namespace notes")?;
    server.coracle("recover -n notes --yes")?;
    notes::until_served(server)
}

fn accept_a_gap(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "6. See what is not covered";
    let k = server.kubectl()?;
    k.apply(GALLERY)?;
    k.run("rollout status deployment/gallery")?;
    eventually(|| manual.follow(server, (PAGE, STEP, 0), &[]))?;

    manual.follow(server, (PAGE, STEP, 1), &[])?;
    let status = server.coracle("status")?;
    ensure!(!status.contains("the host path"), "the gap is still listed: {status}");
    Ok(())
}
