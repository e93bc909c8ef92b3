//! Runs a command in the container; exit code 0 means success.

use std::time::Duration;

use cri::RuntimeService;
use k8s_openapi::api::core::v1::{Container, ExecAction};
use kubelet_base::expansion::expand;

use super::ProbeOutcome;

/// The maximum length of the output in an Event.
const OUTPUT_MAX: usize = 10 * 1024;

/// The command with `$(NAME)` replaced. As in Kubernetes, only values that stand in the container's spec count.
pub fn expanded(action: &ExecAction, container: &Container) -> Vec<String> {
    let literal = |name: &str| {
        let variable = container.env.iter().flatten().rfind(|variable| variable.name == name)?;
        Some(variable.value.clone().unwrap_or_default())
    };
    action.command.iter().flatten().map(|word| expand(word, literal)).collect()
}

pub async fn probe(runtime: &dyn RuntimeService, id: &str, command: Vec<String>, timeout: Duration) -> ProbeOutcome {
    let text = command.join(" ");
    match runtime.exec_sync(id, command, timeout).await {
        Ok(output) if output.exit_code == 0 => ProbeOutcome::Success,
        Ok(output) => {
            let all = [output.stdout, output.stderr].concat();
            let shown = all.get(..OUTPUT_MAX.min(all.len())).unwrap_or_default();
            ProbeOutcome::Failure(String::from_utf8_lossy(shown).into_owned())
        }
        Err(error) if error.is_command_timeout() => {
            ProbeOutcome::Failure(format!("command timed out: \"{text}\" timed out after {}s", timeout.as_secs()))
        }
        Err(error) => ProbeOutcome::Unknown(error.to_string()),
    }
}
