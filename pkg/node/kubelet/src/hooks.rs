//! The lifecycle hooks postStart and preStop.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, LifecycleHandler};

use crate::probes::{UnknownPort, http as http_probe};

/// The timeout of an HTTP hook; preStop is also limited by the grace period.
const HTTP_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of an exec hook, which has none of its own.
const EXEC_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
pub enum HookError {
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error("command '{command}' exited with {code}: {stderr}")]
    Exit { command: String, code: i32, stderr: String },
    #[error(transparent)]
    Port(#[from] UnknownPort),
    #[error(transparent)]
    Http(#[from] http_probe::GetError),
    #[error("HTTP status {0}")]
    Status(u16),
}

/// Runs a hook and waits for its end.
pub async fn run(
    runtime: &dyn cri::RuntimeService,
    container_id: &str,
    container: Option<&Container>,
    pod_ip: &str,
    hook: &LifecycleHandler,
) -> Result<(), HookError> {
    if let Some(exec) = &hook.exec {
        let command = exec.command.clone().unwrap_or_default();
        let output = runtime.exec_sync(container_id, command.clone(), EXEC_TIMEOUT).await?;
        if output.exit_code == 0 {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(HookError::Exit { command: command.join(" "), code: output.exit_code, stderr });
    }
    if let Some(get) = &hook.http_get {
        let ports = container.and_then(|c| c.ports.as_deref()).unwrap_or_default();
        let request = http_probe::Request::from_action(get, pod_ip, ports)?;
        let answer = http_probe::get(&request, HTTP_TIMEOUT).await?;
        // Upstream accepts any response; here an error status means that the hook failed.
        return if answer.status < 400 { Ok(()) } else { Err(HookError::Status(answer.status)) };
    }
    if let Some(sleep) = &hook.sleep {
        tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0))).await;
    }
    Ok(())
}
