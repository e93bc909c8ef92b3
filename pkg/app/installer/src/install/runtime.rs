//! Tries a hardened pod before the service starts, and leaves crun where only runc passes.
//!
//! Version 0.5.0 has made crun the default of new machines. Under AppArmor 4, the processes of a container with
//! `allowPrivilegeEscalation: false` cannot signal each other with it, so PostgreSQL cannot take a checkpoint.

use super::checks::FutureService;
use super::definition::ServiceDefinition;
use super::{Installation, warn};

const SETTING: &str = "default-runtime";
const RUNC_FLAG: &str = "--default-runtime=runc";

/// Returns why pods will not work on this machine. It tries new machines and those with crun.
pub fn try_pods(
    installation: &Installation,
    future: &FutureService,
    definition: &mut ServiceDefinition,
) -> anyhow::Result<Option<String>> {
    if !(future.is_new || has_crun(future)) || !future.needs("containerd") {
        return Ok(None);
    }
    let Err(problem) = future.try_pod(installation) else { return Ok(None) };

    // What this run names is meant.
    if has_crun(future) && !definition.gives(SETTING) {
        let (with_runc, needs_flag) = without_crun(installation, definition)?;
        if FutureService::of(installation, &with_runc)?.try_pod(installation).is_ok() {
            *definition = with_runc;
            announce_change(&problem, needs_flag);
            return Ok(None);
        }
    }
    Ok(Some(format!("{problem:#}")))
}

fn has_crun(future: &FutureService) -> bool {
    future.setting(SETTING) == Some("crun")
}

/// Also returns whether that takes a flag, because a file of the administrator names crun.
fn without_crun(
    installation: &Installation,
    definition: &ServiceDefinition,
) -> anyhow::Result<(ServiceDefinition, bool)> {
    let manager = installation.service.manager;
    let unset = definition.clone().without(SETTING);
    let needs_flag = has_crun(&FutureService::of(installation, &unset)?);
    Ok((if needs_flag { unset.with_flag(manager, RUNC_FLAG) } else { unset }, needs_flag))
}

fn announce_change(problem: &anyhow::Error, needs_flag: bool) {
    warn(&format!("changing from crun to runc for new pods, because only runc passes the trial here: {problem:#}"));
    if needs_flag {
        warn(&format!("the service gets the flag {RUNC_FLAG}, which overrides crun in your configuration"));
    }
    warn("running pods keep crun until you replace them, as with `kubectl rollout restart`");
}
