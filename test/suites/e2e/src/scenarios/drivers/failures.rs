//! A driver that refuses calls, or changes its mind.

use std::fs;

use anyhow::ensure;

use super::{DIRECTORY, Driver, NAME, claim, pod, ready};
use crate::kubectl::{Kubectl, eventually};

/// A volume that was never staged is not unstaged. One that cannot be unstaged does not keep its pod.
pub fn stage_and_unstage(k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    let failing = driver.state.join("failing");
    let count = |call: &str| driver.calls().lines().filter(|line| line.starts_with(call)).count();
    let until_more = |call: &str, before: usize| {
        eventually(|| {
            ensure!(count(call) > before, "no further {call}");
            Ok(())
        })
    };
    let user = pod("refused", "persistentVolumeClaim: {claimName: refused}", DIRECTORY, "true");
    let staged = count("NodeStageVolume");
    let unstaged = count("NodeUnstageVolume");
    fs::create_dir_all(&failing)?;
    fs::write(failing.join("NodeStageVolume"), "no")?;
    k.apply(&(claim("refused", "Filesystem") + &user))?;
    until_more("NodeStageVolume", staged + 1)?;
    k.run("-n drivers delete pod refused --timeout=60s")?;
    ensure!(count("NodeUnstageVolume") == unstaged, "a volume was unstaged that the driver had refused");

    fs::rename(failing.join("NodeStageVolume"), failing.join("NodeUnstageVolume"))?;
    k.apply(&user)?;
    ready(k, "pod/refused")?;
    k.run("-n drivers delete pod refused --timeout=60s")?;
    fs::remove_file(failing.join("NodeUnstageVolume"))?;
    let volume = k.run("-n drivers get pvc refused -o 'jsonpath={.spec.volumeName}'")?;
    k.until("get volumeattachments -o jsonpath={..persistentVolumeName}", |text| !text.contains(&volume)).map(drop)
}

/// The node asks the driver again how many volumes it can take, and corrects its CSINode.
pub fn limit(k: &Kubectl) -> anyhow::Result<()> {
    k.run(r#"patch csinode node-1 --type=json -p '[{"op":"replace","path":"/spec/drivers/0/allocatable/count","value":15}]'"#)?;
    k.run(&format!(r#"patch csidriver {NAME} -p '{{"spec":{{"nodeAllocatableUpdatePeriodSeconds":10}}}}'"#))?;
    k.until("get csinode node-1 -o 'jsonpath={.spec.drivers[0].allocatable.count}'", |count| count == "16").map(drop)
}
