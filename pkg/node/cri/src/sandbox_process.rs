//! The process that holds the namespaces of a sandbox.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::Value;

use crate::client::call;
use crate::service::Result;
use crate::{RemoteRuntime, RuntimeService as _, v1};

const LIMIT: Duration = Duration::from_secs(20);

pub struct SandboxProcess {
    pub pid: i32,
    pub addresses: Vec<IpAddr>,
}

impl RemoteRuntime {
    /// Returns `None` if the pod has no ready sandbox, or if the runtime does not tell its process.
    pub async fn sandbox_process(&self, pod_uid: &str) -> Result<Option<SandboxProcess>> {
        let sandboxes = self.list_pod_sandboxes(None).await?;
        let mut ready = sandboxes.into_iter().filter(|it| it.state() == v1::PodSandboxState::SandboxReady);
        let Some(sandbox) = ready.find(|it| it.metadata.as_ref().is_some_and(|pod| pod.uid == pod_uid)) else {
            return Ok(None);
        };

        let request = v1::PodSandboxStatusRequest { pod_sandbox_id: sandbox.id, verbose: true };
        let answer = call("podsandbox_status", LIMIT, self.runtime().pod_sandbox_status(request)).await?;
        let info: Option<Value> = answer.info.get("info").and_then(|text| serde_json::from_str(text).ok());
        let pid = info.and_then(|info| i32::try_from(info["pid"].as_u64()?).ok());

        let network = answer.status.and_then(|status| status.network).unwrap_or_default();
        let texts = std::iter::once(network.ip).chain(network.additional_ips.into_iter().map(|it| it.ip));
        Ok(pid.map(|pid| SandboxProcess { pid, addresses: texts.filter_map(|text| text.parse().ok()).collect() }))
    }
}
