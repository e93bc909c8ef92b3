//! The pods of an agent that lose the copies of their Secrets and tokens.

use std::path::Path;

use kubelet_base::checkpoint::{self, Checkpoint};
use kubelet_base::pod::PodExt as _;

use super::{ClosingContext, Finding};
use crate::entries;
use crate::service::Role;

const SETTING: &str = "offline-secrets";
const NAMED_PODS_MAX: usize = 10;

pub(super) fn finding(context: &ClosingContext) -> Option<Finding> {
    if context.role == Role::Server || context.setting(SETTING) == Some("true") {
        return None;
    }

    let pods = pods_with_copies(&context.data_dir.join("agent/kubelet").join(checkpoint::DIRECTORY));
    let names = match pods.split_at_checked(NAMED_PODS_MAX) {
        _ if pods.is_empty() => return None,
        Some((named, others @ [_, ..])) => format!("{} and {} more", named.join(", "), others.len()),
        _ => pods.join(", "),
    };
    Some(Finding {
        what: format!(
            "this agent will keep no Secrets and tokens on its disk, so after a boot these pods wait for a server: {names}"
        ),
        remedy: format!("If they must start without one, give the new version the setting `{SETTING}: true`."),
    })
}

fn pods_with_copies(checkpoints: &Path) -> Vec<String> {
    let mut pods = Checkpoint::pods_in(checkpoints);
    pods.retain(|pod| entries(&checkpoints.join(pod.uid())).is_ok_and(|files| files.iter().any(|file| is_copy(file))));

    let mut names = Vec::from_iter(pods.iter().map(|pod| format!("{}/{}", pod.namespace(), pod.name())));
    names.sort();
    names
}

fn is_copy(file: &Path) -> bool {
    checkpoint::is_secret(&file.file_name().unwrap_or_default().to_string_lossy())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use config::invocation::ServiceInvocation;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_agent_names_the_pods_with_saved_secrets_unless_it_keeps_them() {
        let data = tempfile::tempdir().unwrap();
        let checkpoints = data.path().join("agent/kubelet/checkpoints");
        for (pod, file) in [("db", "secret-password.json"), ("web", "token-1.json"), ("cache", "configmap-a.json")] {
            fs::create_dir_all(checkpoints.join(pod)).unwrap();
            fs::write(checkpoints.join(pod).join(file), "{}").unwrap();
            let object = json!({"metadata": {"namespace": "shop", "name": pod, "uid": pod}});
            fs::write(checkpoints.join(format!("{pod}.json")), object.to_string()).unwrap();
        }

        fs::write(data.path().join("config.yaml"), "").unwrap();
        let found = |line: &str| {
            let line = format!("{line} --config={0}/config.yaml --data-dir={0}", data.path().display());
            let invocation = ServiceInvocation::here(line.split(' ').map(str::to_owned).collect()).unwrap();
            finding(&ClosingContext::of(&invocation).unwrap())
        };
        assert!(found("agent").unwrap().what.ends_with("wait for a server: shop/db, shop/web"));
        assert_eq!([found("agent --offline-secrets"), found("server")], [None, None]);
    }
}
