//! How containers start, what they may do, and how they end.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{check_process, create, follow, log, output, printing, run, shell, status, with, write_and_end};
use crate::kinds::{CORE_EVENT, NODE, POD};
use crate::must::{must, must_cover};
use crate::samples::{BUSYBOX, WEB, idle, pod_spec};
use crate::visitor::is_ready;
use crate::wait::eventually;

tests!(containers:
    image_defaults, other_arguments, other_command, other_command_and_arguments, message_from_file, message_of_a_success,
    message_from_log, message_from_another_file, restarts_and_status, writes_to_its_log, failure_has_a_reason,
    failing_pod_deleted, read_only_root, writable_root, host_aliases, hosts_file, unprivileged, user_of_the_container,
    user_and_group_of_the_container, user_and_group_of_the_pod, no_escalation, sysctl, unsafe_sysctl, image_volume,
);

async fn image_defaults(cluster: &Cluster) -> anyhow::Result<()> {
    create(cluster, json!({"name": "main", "image": WEB}), json!({})).await?;
    let path = format!("{}/one:8080/proxy/version", cluster.of(POD).path());
    let version = eventually(async || cluster.text("GET", &path, "").await).await?;
    ensure!(version.trim() == "v1", "the image's own program MUST run: {version}");
    Ok(())
}

/// A container of the web server's image, with these fields, MUST run this command line.
async fn runs(cluster: &Cluster, fields: Value, expected: &[&str]) -> anyhow::Result<()> {
    check_process(cluster, with(json!({"name": "main", "image": WEB}), fields), "cmdline", |_, words| {
        ensure!(words == expected, "the container MUST run {expected:?}, not {words:?}");
        Ok(())
    })
    .await
}

async fn other_arguments(cluster: &Cluster) -> anyhow::Result<()> {
    runs(cluster, json!({"args": ["serve"]}), &["/web", "serve"]).await
}

async fn other_command(cluster: &Cluster) -> anyhow::Result<()> {
    runs(cluster, json!({"command": ["sleep", "3600"]}), &["sleep", "3600"]).await
}

async fn other_command_and_arguments(cluster: &Cluster) -> anyhow::Result<()> {
    runs(cluster, json!({"command": ["sleep"], "args": ["3600", "1"]}), &["sleep", "3600", "1"]).await
}

/// Runs a container and compares its termination message.
async fn leaves(cluster: &Cluster, script: &str, more: Value, message: &str) -> anyhow::Result<()> {
    has_message(&run(cluster, with(shell(script), more), json!({})).await?, message)
}

fn has_message(pod: &Value, message: &str) -> anyhow::Result<()> {
    let found = status(pod)["state"]["terminated"]["message"].as_str().unwrap_or_default();
    must(found.trim() == message, &format!("the termination message MUST be {message:?}"), status(pod))
}

fn falls_back_to_the_log() -> Value {
    json!({"terminationMessagePolicy": "FallbackToLogsOnError"})
}

async fn message_from_file(cluster: &Cluster) -> anyhow::Result<()> {
    leaves(cluster, "echo no; echo OK > /dev/termination-log", falls_back_to_the_log(), "OK").await
}

async fn message_of_a_success(cluster: &Cluster) -> anyhow::Result<()> {
    has_message(&write_and_end(cluster, "DONE", 0, falls_back_to_the_log()).await?, "")
}

async fn message_from_log(cluster: &Cluster) -> anyhow::Result<()> {
    has_message(&write_and_end(cluster, "DONE", 1, falls_back_to_the_log()).await?, "DONE")
}

async fn message_from_another_file(cluster: &Cluster) -> anyhow::Result<()> {
    let path = "/dev/termination-custom-log";
    let more = json!({"terminationMessagePath": path, "securityContext": {"runAsUser": 1000}});
    leaves(cluster, &format!("echo DONE > {path}"), more, "DONE").await
}

/// The first two runs fail, the third succeeds.
async fn restarts_and_status(cluster: &Cluster) -> anyhow::Result<()> {
    const SCRIPT: &str = "echo x >> /data/runs; [ $(wc -l < /data/runs) = 3 ]";
    let volume = json!([{"name": "data", "emptyDir": {}}]);
    let pods = cluster.of(POD);
    for (policy, phase, restarts, exit) in
        [("Always", "Running", 3, None), ("OnFailure", "Succeeded", 2, Some(0)), ("Never", "Failed", 0, Some(1))]
    {
        let name = policy.to_lowercase();
        let container = with(shell(SCRIPT), json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]}));
        let spec = with(pod_spec(container), json!({"restartPolicy": policy, "volumes": volume}));
        pods.create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
        let is_there = |pod: &Value| {
            let count = status(pod)["restartCount"].as_u64();
            pod["status"]["phase"] == phase && count.is_some_and(|count| count >= restarts)
        };
        let what = format!("with the policy {policy}, {restarts} restarts MUST lead to {phase}");
        let pod = pods.until(&name, &what, is_there).await?;
        if let Some(exit) = exit {
            let expected = json!({"restartCount": restarts, "state": {"terminated": {"exitCode": exit}}});
            must_cover(status(&pod), &expected, "the status MUST tell how the container ended")?;
        }
    }
    Ok(())
}

async fn writes_to_its_log(cluster: &Cluster) -> anyhow::Result<()> {
    create(cluster, shell("echo Hello World; echo error >&2; exec sleep 3600"), json!({})).await?;
    eventually(async || {
        let output = log(cluster, "one").await?;
        ensure!(output.contains("Hello World") && output.contains("error"), "both outputs MUST be logged: {output}");
        Ok(())
    })
    .await
}

async fn failure_has_a_reason(cluster: &Cluster) -> anyhow::Result<()> {
    let pod = run(cluster, shell("exit 1"), json!({})).await?;
    let reason = &status(&pod)["state"]["terminated"]["reason"];
    must(reason == "Error", "a failed container MUST have a reason", status(&pod))
}

async fn failing_pod_deleted(cluster: &Cluster) -> anyhow::Result<()> {
    create(cluster, shell("exit 1"), json!({"restartPolicy": "Always"})).await?;
    let fails = |pod: &Value| status(pod)["restartCount"] != 0 && !status(pod)["restartCount"].is_null();
    cluster.of(POD).until("one", "the container MUST fail again and again", fails).await?;
    cluster.of(POD).delete("one").await?;
    cluster.of(POD).until_gone("one").await
}

/// Runs a container with a security context to its success.
async fn succeeds(cluster: &Cluster, script: &str, context: Value) -> anyhow::Result<()> {
    let pod = run(cluster, with(shell(script), json!({"securityContext": context})), json!({})).await?;
    let output = log(cluster, "one").await?;
    must(pod["status"]["phase"] == "Succeeded", "the container MUST succeed", &json!(output))
}

async fn read_only_root(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(
        cluster,
        "touch /file 2>&1 | grep 'Read-only file system' && [ ! -e /file ]",
        json!({"readOnlyRootFilesystem": true}),
    )
    .await
}

async fn writable_root(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(cluster, "touch /file", json!({"readOnlyRootFilesystem": false})).await
}

async fn unprivileged(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(
        cluster,
        "ip link add dummy1 type dummy 2>&1 | grep 'Operation not permitted'",
        json!({"privileged": false}),
    )
    .await
}

async fn user_of_the_container(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(cluster, "[ $(id -u) = 65534 ]", json!({"runAsUser": 65534})).await
}

async fn user_and_group_of_the_container(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(cluster, "[ $(id -u):$(id -g) = 1001:2002 ]", json!({"runAsUser": 1001, "runAsGroup": 2002})).await
}

async fn user_and_group_of_the_pod(cluster: &Cluster) -> anyhow::Result<()> {
    let context = json!({"securityContext": {"runAsUser": 1001, "runAsGroup": 2002}});
    let output = output(cluster, printing("id -u; id -g"), context).await?;
    ensure!(output.trim() == "1001\n2002", "the pod's user and group MUST count: {output}");
    Ok(())
}

async fn no_escalation(cluster: &Cluster) -> anyhow::Result<()> {
    let script = "[ $(id -u) = 1000 ] && grep -q 'NoNewPrivs:.*1' /proc/self/status";
    succeeds(cluster, script, json!({"runAsUser": 1000, "allowPrivilegeEscalation": false})).await
}

async fn host_aliases(cluster: &Cluster) -> anyhow::Result<()> {
    let aliases = json!({"hostAliases": [{"ip": "123.45.67.89", "hostnames": ["foo", "bar"]}]});
    let output = output(cluster, printing("cat /etc/hosts"), aliases).await?;
    ensure!(output.contains("123.45.67.89\tfoo\tbar"), "/etc/hosts MUST have the aliases: {output}");
    Ok(())
}

/// The kubelet manages `/etc/hosts`, except in containers that mount one and in pods on the node's network.
async fn hosts_file(cluster: &Cluster) -> anyhow::Result<()> {
    const LOOK: &str = "grep -qx '# Kubernetes-managed hosts file.' /etc/hosts && echo managed || echo own";
    let pods = cluster.of(POD);
    let mount = json!({"name": "mounts", "volumeMounts": [{"name": "hosts", "mountPath": "/etc/hosts"}]});
    let mut spec = pod_spec(printing(LOOK));
    crate::samples::push(&mut spec["containers"], with(printing(LOOK), mount));
    spec["volumes"] = json!([{"name": "hosts", "hostPath": {"path": "/etc/hosts", "type": "File"}}]);
    spec["restartPolicy"] = json!("Never");
    let on_node = with(with(pod_spec(printing(LOOK)), json!({"restartPolicy": "Never"})), json!({"hostNetwork": true}));
    for (name, spec) in [("pod", spec), ("node", on_node)] {
        pods.create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
    }
    for (pod, container, expected) in [("pod", "main", "managed"), ("pod", "mounts", "own"), ("node", "main", "own")] {
        let found = follow(cluster, pod, container).await?.all().await?;
        ensure!(found.trim() == expected, "/etc/hosts of {container} in {pod} MUST be {expected}, not {found}");
    }
    Ok(())
}

async fn sysctl(cluster: &Cluster) -> anyhow::Result<()> {
    let sysctls = json!({"securityContext": {"sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}]}});
    let output = output(cluster, printing("cat /proc/sys/kernel/shm_rmid_forced"), sysctls).await?;
    ensure!(output.trim() == "1", "the setting MUST be applied: {output}");
    Ok(())
}

async fn unsafe_sysctl(cluster: &Cluster) -> anyhow::Result<()> {
    let sysctls = json!([
        {"name": "foo-", "value": "bar"}, {"name": "kernel.shmmax", "value": "100000000"}, {"name": "safe-and-unsafe", "value": "100000000"},
        {"name": "bar..", "value": "42"},
    ]);
    let spec = with(pod_spec(idle()), json!({"securityContext": {"sysctls": sysctls}}));
    let refused = cluster.of(POD).create(&json!({"metadata": {"name": "one"}, "spec": spec})).await;
    let refusal = crate::must::must_refuse(refused, 422, "invalid names of settings")?;
    for name in ["foo-", "bar.."] {
        ensure!(refusal.message.contains(name), "the refusal MUST name {name}: {}", refusal.message);
    }
    Ok(())
}

/// Runtimes before containerd 2.1 cannot mount images. The pod then says so.
async fn image_volume(cluster: &Cluster) -> anyhow::Result<()> {
    let mount = json!({"volumeMounts": [{"name": "image", "mountPath": "/image"}]});
    let volume = json!([{"name": "image", "image": {"reference": BUSYBOX, "pullPolicy": "IfNotPresent"}}]);
    let container = with(shell("ls /image/bin/busybox && sleep 3600"), mount);
    create(cluster, container, json!({"volumes": volume})).await?;
    let nodes = cluster.of(NODE).items("").await?;
    let runtime = nodes[0]["status"]["nodeInfo"]["containerRuntimeVersion"].as_str().context("a runtime")?;
    let version = runtime.trim_start_matches("containerd://").trim_start_matches('v');
    let mut numbers = version.split('.').map_while(|part| part.parse::<u32>().ok());
    if runtime.starts_with("containerd") && (numbers.next(), numbers.next()) < (Some(2), Some(1)) {
        cluster.skip("the mount, which needs containerd 2.1");
        return cluster
            .of(CORE_EVENT)
            .wait("")?
            .until(async || {
                let events = cluster.of(CORE_EVENT).items("").await?;
                let explains =
                    |event: &Value| event["message"].as_str().is_some_and(|text| text.contains("containerd 2.1"));
                must(events.iter().any(explains), "an Event MUST name the missing feature", &json!(events.len()))
            })
            .await;
    }
    cluster.of(POD).until("one", "the image MUST be mounted", is_ready).await.map(drop)
}
