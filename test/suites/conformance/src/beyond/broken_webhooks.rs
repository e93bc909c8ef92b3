//! Webhooks that hang, return garbage or are gone: the failure policy applies within the timeout, the error names the
//! webhook, and other requests continue.

use anyhow::{bail, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::extension::{Extension, rule};
use crate::kinds::{CONFIG_MAP, Kind, MUTATING_WEBHOOKS, POD, VALIDATING_WEBHOOKS};
use crate::must::{must, must_refuse};
use crate::wait::eventually;

tests!(broken_webhooks: failure_policy, others_go_on, gone, warnings_and_audit);

/// The webhook's fault, and the expected error under the policy `Fail`.
const FAULTS: &[(&str, &str)] = &[
    ("hang", "context deadline exceeded"),
    ("garbage", "couldn't get version/kind; json parse error"),
    ("status/500", "an error on the server (\"as asked\") has prevented the request from succeeding"),
    ("status/404", "the server could not find the requested resource"),
    ("empty", "webhook response was absent"),
    ("stranger", "expected response.uid="),
];

fn map(case: &str) -> Value {
    json!({"metadata": {"name": format!("map-{case}"), "labels": {"case": case}}})
}

/// A webhook for the ConfigMaps of one case.
fn webhook(extension: &Extension<'_>, case: &str, steps: &str, policy: &str) -> Value {
    let mut webhook = extension.webhook(case, steps, json!([rule(CONFIG_MAP, &["CREATE"])]));
    webhook["objectSelector"] = json!({"matchLabels": {"case": case}});
    webhook["failurePolicy"] = json!(policy);
    // A webhook that responds needs its time on a busy machine.
    if steps == "hang" {
        webhook["timeoutSeconds"] = json!(2);
    }
    webhook
}

async fn failure_policy(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let maps = cluster.of(CONFIG_MAP);
    for (k, kind) in [VALIDATING_WEBHOOKS, MUTATING_WEBHOOKS].into_iter().enumerate() {
        let cases = || FAULTS.iter().enumerate().map(|(i, (steps, said))| (format!("{k}-{i}"), *steps, *said));
        let both = |(case, steps, _): (String, &str, &str)| {
            [("fail", "Fail"), ("pass", "Ignore")]
                .map(|(name, policy)| webhook(&extension, &format!("{name}-{case}"), steps, policy))
        };
        extension.register(kind, &k.to_string(), cases().flat_map(both).collect()).await?;
        for (case, steps, said) in cases() {
            let refusal = must_refuse(maps.create(&map(&format!("fail-{case}"))).await, 500, steps)?;
            let named = format!(r#"failed calling webhook "fail-{case}.conformance.example.com""#);
            for expected in [named.as_str(), said] {
                ensure!(
                    refusal.message.contains(expected),
                    "{steps}: the refusal MUST say {expected:?}: {}",
                    refusal.message
                );
            }
            maps.create(&map(&format!("pass-{case}"))).await?;
        }
    }
    Ok(())
}

/// Requests that start after the webhook has got one end before that one.
async fn others_go_on(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut hanging = webhook(&extension, "hanging", "hang", "Fail");
    hanging["timeoutSeconds"] = json!(30);
    extension.register(VALIDATING_WEBHOOKS, "one", vec![hanging]).await?;
    let maps = cluster.of(CONFIG_MAP);
    let others = async {
        eventually(async || {
            let seen = extension.seen().await?;
            let is_called = seen.as_array().into_iter().flatten().any(|review| review["path"] == "admit/hang");
            must(is_called, "the webhook MUST be called", &seen)
        })
        .await?;
        for i in 0..3 {
            maps.create(&json!({"metadata": {"name": format!("other-{i}")}})).await?;
        }
        Ok(())
    };
    let held = map("hanging");
    tokio::select! {
        biased;
        outcome = maps.create(&held) => bail!("other requests MUST NOT wait for a webhook, which ended with {outcome:?}"),
        outcome = others => outcome,
    }
}

async fn gone(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let webhooks = ["Fail", "Ignore"].map(|policy| webhook(&extension, &policy.to_lowercase(), "allow", policy));
    extension.register(VALIDATING_WEBHOOKS, "one", webhooks.into()).await?;
    cluster.of(POD).delete("extension").await?;
    cluster.of(POD).until_gone("extension").await?;
    let maps = cluster.of(CONFIG_MAP);
    // The webhook's last connections may outlive the pod for a moment.
    let one = json!({"metadata": {"generateName": "map-", "labels": {"case": "fail"}}});
    let refused = async || must_refuse(maps.create(&one).await, 500, "a webhook whose pod is gone");
    let refusal = eventually(refused).await?;
    let expected = r#"failed calling webhook "fail.conformance.example.com""#;
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    maps.create(&map("ignore")).await.map(drop)
}

async fn warnings_and_audit(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    for (name, kind) in [("a", VALIDATING_WEBHOOKS), ("b", MUTATING_WEBHOOKS)] {
        extension.register(kind, name, vec![webhook(&extension, name, "warn/audit/allow", "Fail")]).await?;
        let file = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": map(name)["metadata"]}).to_string();
        let said = cluster.blocking("create -f -", move |kubectl, line| both_outputs(kubectl, line, &file)).await?;
        ensure!(said.contains("Warning: this webhook warns"), "kubectl MUST show the warning: {said}");
    }
    sees(&extension, CONFIG_MAP).await
}

/// Returns kubectl's standard output and standard error.
fn both_outputs(kubectl: &crate::kubectl::Kubectl, line: &str, input: &str) -> anyhow::Result<String> {
    use std::io::Write as _;
    use std::process::Stdio;
    let mut command = kubectl.command(line);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if let Some(mut pipe) = child.stdin.take() {
        pipe.write_all(input.as_bytes())?;
    }
    let output = child.wait_with_output()?;
    Ok(format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr)))
}

/// A review contains the user, the operation and the resulting object.
async fn sees(extension: &Extension<'_>, kind: Kind) -> anyhow::Result<()> {
    let seen = extension.seen().await?;
    let last = seen.as_array().and_then(|all| all.iter().rfind(|r| r["path"] == "admit/warn/audit/allow"));
    let request = &last.ok_or_else(|| anyhow::anyhow!("no review was seen"))?["request"];
    let (group, version) = kind.group_version();
    let expected = json!({"group": group, "version": version, "resource": kind.plural});
    must(
        request["resource"] == expected && request["requestResource"] == expected,
        "the resource MUST be named",
        request,
    )?;
    must(
        request["kind"]["kind"] == kind.kind && request["operation"] == "CREATE",
        "the operation MUST be named",
        request,
    )?;
    let has_object = request["object"]["apiVersion"] == kind.api_version && request["oldObject"].is_null();
    must(has_object, "the new object MUST be there with its version, and no old one", request)?;
    let options = json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"});
    let has_options = options.as_object().into_iter().flatten().all(|(key, value)| request["options"][key] == *value);
    must(has_options && request["dryRun"] == false, "the options MUST be there", request)?;
    must(request["userInfo"]["username"].is_string() && request["uid"].is_string(), "the user MUST be named", request)
}
