//! The lifecycle hooks postStart and preStop.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, LifecycleHandler};

use crate::probes::{UnknownPort, http as http_probe};

/// Hooks have no timeout of their own; preStop is also limited by the grace period.
const TIMEOUT: Duration = Duration::from_secs(3600);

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
    #[error("invalid handler: a hook needs exec, httpGet or sleep")]
    NoAction,
}

impl HookError {
    /// The cause for the node's log, which must not have the hook's command, output or URL: they may hold a password.
    pub fn without_details(&self) -> String {
        match self {
            Self::Runtime(_) => "the runtime could not run its command".to_owned(),
            Self::Exit { code, .. } => format!("its command exited with {code}"),
            Self::Http(_) => "its request got no answer".to_owned(),
            Self::Port(_) | Self::NoAction => self.to_string(),
        }
    }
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
        return run_command(runtime, container_id, exec.command.clone().unwrap_or_default(), TIMEOUT).await;
    }
    if let Some(get) = &hook.http_get {
        let ports = container.and_then(|c| c.ports.as_deref()).unwrap_or_default();
        let request = http_probe::ProbeRequest::from_action(get, pod_ip, ports)?;
        return Ok(get_any_answer(request).await?);
    }
    let sleep = hook.sleep.as_ref().ok_or(HookError::NoAction)?;
    tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0))).await;
    Ok(())
}

pub async fn run_command(
    runtime: &dyn cri::RuntimeService,
    container_id: &str,
    command: Vec<String>,
    timeout: Duration,
) -> Result<(), HookError> {
    let output = runtime.exec_sync(container_id, command.clone(), timeout).await?;
    if output.exit_code == 0 {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(HookError::Exit { command: command.join(" "), code: output.exit_code, stderr })
}

/// As in upstream, every status counts as success, and a server without TLS is asked again without it.
async fn get_any_answer(mut request: http_probe::ProbeRequest) -> Result<(), http_probe::GetError> {
    let outcome = http_probe::get(&request, TIMEOUT).await.map(drop);
    if !outcome.as_ref().is_err_and(http_probe::GetError::is_plain_answer) {
        return outcome;
    }
    request.tls = false;
    request.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
    http_probe::get(&request, TIMEOUT).await.map(drop).or(outcome)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn the_log_gets_only_the_exit_code() {
        let error = HookError::Exit { command: "login -psecret".into(), code: 3, stderr: "wrong: secret".into() };
        assert_eq!(error.without_details(), "its command exited with 3");
    }

    #[tokio::test]
    async fn any_answer_ends_a_hook_and_credentials_need_tls() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let hook = json!({"httpGet": {"scheme": "HTTPS", "port": listener.local_addr().unwrap().port(), "httpHeaders": [
            {"name": "Authorization", "value": "secret"}, {"name": "Accept", "value": ""}, {"name": "x-own", "value": "é"}]}});
        let server = tokio::spawn(async move {
            let mut request = Vec::with_capacity(8192);
            for _ in 0..2 {
                let (mut stream, _) = listener.accept().await.unwrap();
                request.clear();
                stream.read_buf(&mut request).await.unwrap();
                let answer = format!("HTTP/1.1 404 X\r\n{}\r\n", "Set-Cookie: a=b\r\n".repeat(120));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            String::from_utf8(request).unwrap()
        });
        run(&cri::fake::Fake::new(), "", None, "127.0.0.1", &serde_json::from_value(hook).unwrap()).await.unwrap();
        let request = server.await.unwrap();
        assert!(
            request.contains("X-Own: é") && !request.contains("secret") && !request.contains("Accept"),
            "{request}"
        );
    }
}
