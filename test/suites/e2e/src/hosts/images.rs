//! Images from real registries, and from other nodes while the registries are down.

use anyhow::ensure;
use serde_json::json;

use super::Host;
use super::registry::{Image, PASSWORD, Registry, USER};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::host::binary;
use crate::host::shell;
use crate::kubectl::{Kubectl, eventually};

struct Registries {
    mirror: Registry,
    /// The nodes have its login in `registries.yaml`.
    of_nodes: Registry,
    /// Pods bring a pull secret.
    of_pods: Registry,
    /// The nodes expect another CA.
    untrusted: Registry,
}

pub fn stay_available() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        let registries = step("registries get their images", || set_up(hosts))?;
        start(hosts, 1, " --embedded-registry")?;
        let k = hosts[0].kubectl()?;
        let digest = registries.mirror.push(&Image::build("pinned:1", 1024)?, "pinned:1")?;
        let private = format!("{}/app:1", registries.of_pods.address);
        let login = &registries.of_pods.address;
        k.run(&format!("create secret docker-registry login --docker-server={login} --docker-username={USER} --docker-password={PASSWORD}"))?;
        let deployments = [
            ("mirrored", "registry.example/app:1".to_owned(), false),
            ("rewritten", "other.example/app:1".to_owned(), false),
            ("pinned", format!("registry.example/pinned:1@{digest}"), false),
            ("of-nodes", format!("{}/app:1", registries.of_nodes.address), false),
            ("private", private.clone(), true),
        ];
        step("mirrors, logins and a private CA work", || {
            k.run("cordon server-1")?;
            deployments.iter().try_for_each(|(name, image, has_secret)| deploy(&k, name, image, *has_secret))?;
            k.run("wait --for=condition=Available deployment --all").map(drop)
        })?;
        step("a wrong CA has a clear Event", || {
            fails(
                &k,
                "untrusted",
                "agent-1",
                &format!("{}/app:1", registries.untrusted.address),
                "certificate signed by unknown authority",
            )
        })?;
        drop(registries);
        step("a private image stays with its login", || {
            fails(&k, "stranger", "server-1", &private, "no other node offers")
        })?;
        step("pods move while the registries are down", || {
            ensure!(!hosts[0].coracle("image ls")?.contains("app"), "the server has the images already");
            k.run("uncordon server-1")?;
            k.run("drain agent-1 --force --timeout=240s")?;
            let ready = "get pods --field-selector=spec.nodeName=server-1 -o 'jsonpath={.items[*].status.containerStatuses[0].ready}'";
            k.until(ready, |text| text.matches("true").count() == deployments.len())?;
            fails(&k, "late-stranger", "server-1", &private, "no other node offers")
        })?;
        step("only nodes may ask", || {
            let answer =
                shell(&format!("curl -sk https://{}:10250/images?name=registry.example/app:1", hosts[1].address))?;
            ensure!(answer == "Unauthorized", "an anonymous client gets {answer}");
            Ok(())
        })?;
        step("imported images reach all nodes", || imports(&k, hosts))
    })
}

fn set_up(hosts: &[Host]) -> anyhow::Result<Registries> {
    let own = pki::CertificateAuthority::generate("registries")?;
    let other = pki::CertificateAuthority::generate("others")?;
    let all = Registries {
        mirror: Registry::start(5000, None)?,
        of_nodes: Registry::start(5001, Some(&own))?,
        of_pods: Registry::start(5002, Some(&own))?,
        untrusted: Registry::start(5003, Some(&other))?,
    };
    let names =
        [(&all.mirror, "app:1"), (&all.mirror, "copies/app:1"), (&all.of_nodes, "app:1"), (&all.of_pods, "app:1")];
    for (number, (registry, name)) in names.into_iter().enumerate() {
        registry.push(&Image::build(&format!("app:{number}"), 3 << 20)?, name)?;
    }
    let mirror = format!("http://{}", all.mirror.address);
    let tls = json!({"ca_file": "/etc/coracle/registries.crt"});
    let file = json!({
        "mirrors": {
            "registry.example": {"endpoint": [mirror]},
            "other.example": {"endpoint": [mirror], "rewrite": {"(.*)": "copies/$1"}},
        },
        "configs": {
            &all.of_nodes.address: {"tls": tls, "auth": {"username": USER, "password": PASSWORD}},
            &all.of_pods.address: {"tls": tls},
            &all.untrusted.address: {"tls": tls},
        },
    });
    for host in hosts {
        host.write("etc/registries.crt", &own.cert_pem())?;
        host.write("etc/registries.yaml", &file.to_string())?;
        // The names of the mirrored registries do not exist, and no resolver is there to say so.
        host.write("etc/config.yaml", "disable-default-registry-endpoint: yes")?;
    }
    Ok(all)
}

fn deploy(k: &Kubectl, name: &str, image: &str, has_secret: bool) -> anyhow::Result<()> {
    let secrets = if has_secret { json!([{"name": "login"}]) } else { json!([]) };
    let pod = json!({"terminationGracePeriodSeconds": 0, "imagePullSecrets": secrets, "containers": [{"name": "main", "image": image}]});
    let labels = json!({"app": name});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    k.apply(
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}).to_string(),
    )
    .map(drop)
}

pub(super) fn run_on(k: &Kubectl, name: &str, node: &str, image: &str) -> anyhow::Result<()> {
    k.run(&format!("run {name} --image={image} --overrides='{}'", json!({"spec": {"nodeName": node}}))).map(drop)
}

/// A pod with this image gets an Event with the cause.
pub(super) fn fails(k: &Kubectl, name: &str, node: &str, image: &str, cause: &str) -> anyhow::Result<()> {
    run_on(k, name, node, image)?;
    let events = format!("get events --field-selector=involvedObject.name={name} -o 'jsonpath={{.items[*].message}}'");
    k.until(&events, |text| text.contains(cause))?;
    k.run(&format!("delete pod {name} --grace-period=1")).map(drop)
}

fn imports(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    let piped = Image::build("registry.example/piped:1", 1024)?.archive()?;
    let output =
        hosts[0].command(&binary()).args(["image", "import", "-"]).stdin(std::fs::File::open(piped)?).output()?;
    ensure!(output.stdout == b"registry.example/piped:1\n", "the import says {output:?}");
    let dropped = Image::build("registry.example/dropped:1", 1024)?.archive()?;
    std::fs::copy(dropped, hosts[0].dir.join("data/agent/images/dropped.tar.gz"))?;
    eventually(|| {
        let listed = hosts[0].coracle("image ls")?;
        ensure!(listed.contains("example/dropped:1") && listed.contains("example/piped:1"), "{listed}");
        Ok(())
    })?;
    run_on(k, "piped", "agent-1", "registry.example/piped:1")?;
    k.run("wait --for=condition=Ready pod/piped")?;
    prunes(&hosts[0])?;
    removals(&hosts[0])
}

/// An image that Coracle has not imported counts as pulled.
fn prunes(host: &Host) -> anyhow::Result<()> {
    let archive = Image::build("registry.example/stale:1", 2048)?.archive()?;
    shell(&format!("gunzip {}", archive.display()))?;
    host.coracle(&format!("ctr images import {}", archive.with_extension("").display()))?;
    eventually(|| {
        let pruned = host.coracle("image prune")?;
        ensure!(pruned.contains("Removed registry.example/stale:1"), "{pruned}");
        Ok(())
    })?;

    let listed = host.coracle("image ls")?;
    let kept = ["example/dropped:1", "example/piped:1", "pause"];
    ensure!(kept.iter().all(|name| listed.contains(name)) && !listed.contains("stale"), "{listed}");
    Ok(())
}

fn removals(host: &Host) -> anyhow::Result<()> {
    host.coracle("ctr images tag registry.example/piped:1 registry.example/piped:2")?;
    eventually(|| host.coracle("image rm registry.example/piped:2"))?;
    host.coracle("image rm registry.example/piped:1")?;
    let listed = host.coracle("image ls")?;
    ensure!(!listed.contains("example/piped"), "{listed}");
    for (image, cause) in [("registry.example/dropped:1", "dropped.tar.gz"), ("registry.example/piped:1", "no image")] {
        let refusal = host.coracle(&format!("image rm {image}")).err().map(|error| error.to_string());
        ensure!(refusal.as_ref().is_some_and(|text| text.contains(cause)), "{refusal:?}");
    }
    Ok(())
}
