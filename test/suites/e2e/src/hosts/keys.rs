//! All keys and CAs of three servers and two agents are replaced while clients use the cluster.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{anyhow, ensure};

use super::application::{self, SERVERS, VIP, pod_processes};
use super::scenarios::{explained, wait_nodes};
use super::together::step;
use super::{Host, traffic};
use crate::kubectl::{Kubectl, eventually};

const SECRETS: usize = 200;

pub fn replaced() -> anyhow::Result<()> {
    explained(application::hosts()?, |hosts| {
        application::start(hosts, "")?;
        let pods = |hosts: &[Host]| hosts.iter().flat_map(pod_processes).collect::<Vec<_>>();
        let before = pods(hosts);
        step("a server is killed while Secrets get a new key", || interrupted(hosts))?;
        let leaked = hosts[0].dir.join("leaked.yaml");
        fs::copy(hosts[0].kubeconfig_at(&hosts[0].address)?, &leaked)?;
        step("certificates and CAs are replaced under load", || {
            under_load(hosts, || {
                for command in ["rotate", "rotate-service-account-key", "rotate-ca", "check"] {
                    hosts[1].coracle(&format!("certificate {command}"))?;
                }
                Ok(())
            })
        })?;
        is_unauthorized(&Kubectl::new(&leaked))?;
        step("the administrator's certificate is revoked", || {
            fs::copy(hosts[2].kubeconfig_at(&hosts[0].address)?, &leaked)?;
            Kubectl::new(&leaked).run("get nodes")?;
            hosts[0].coracle("certificate revoke-admin")?;
            is_unauthorized(&Kubectl::new(&leaked))
        })?;
        step("every server reaches every kubelet, also after restarts", || {
            streams_work(hosts)?;
            for host in &mut hosts[SERVERS - 1..=SERVERS] {
                host.terminate()?;
                host.relaunch()?;
            }
            wait_nodes(&hosts[0].kubectl()?, hosts, 5)?;
            eventually(|| streams_work(hosts))
        })?;
        ensure!(pods(hosts) == before, "pods have restarted: {before:?} became {:?}", pods(hosts));
        Ok(())
    })
}

fn is_unauthorized(k: &Kubectl) -> anyhow::Result<()> {
    let refusal = k.refused("get --raw /api/v1/nodes")?;
    ensure!(refusal.contains("Unauthorized"), "the old kubeconfig gets: {refusal}");
    Ok(())
}

fn streams_work(hosts: &[Host]) -> anyhow::Result<()> {
    for server in &hosts[..SERVERS] {
        let k = server.kubectl()?;
        hosts
            .iter()
            .try_for_each(|node| k.run(&format!("get --raw /api/v1/nodes/{}/proxy/pods", node.name)).map(drop))?;
    }
    Ok(())
}

fn interrupted(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    let secret =
        |n| format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: s{n}}}\nstringData: {{key: value-{n}}}\n");
    k.apply(&(0..SECRETS).map(secret).collect::<Vec<_>>().join("---\n"))?;
    let read = |host: &Host| host.kubectl()?.run("get secrets -o jsonpath={.items[*].data.key}");
    let before = read(&hosts[0])?;
    let command = &hosts[0];
    let victim = &hosts[1];
    std::thread::scope(|scope| {
        let version = k.run("get secret s0 -o jsonpath={.metadata.resourceVersion}")?;
        // The kill may make it fail.
        scope.spawn(|| command.coracle("secrets-encrypt rotate-keys"));
        k.until("get secret s0 -o jsonpath={.metadata.resourceVersion}", |now| now != version)?;
        victim.signal("KILL")
    })?;
    hosts[1].kill()?;
    hosts[1].relaunch()?;
    eventually(|| hosts[1].coracle("secrets-encrypt rotate-keys"))?;
    let status = hosts[2].coracle("secrets-encrypt status")?;
    ensure!(status.contains("All Secrets in the store are encrypted"), "{status}");
    for server in &hosts[..SERVERS] {
        ensure!(read(server)? == before, "{} has other Secrets", server.name);
    }
    Ok(())
}

/// Runs `work` while clients ask the Ingress, and write through each server with the token and the CA of a pod that
/// has read them only once. No request may fail.
fn under_load(hosts: &[Host], work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    k.run("create rolebinding edit --clusterrole=edit --serviceaccount=default:default")?;
    let token = k.run("create token default")?;
    let authority = hosts[0].dir.join("old-ca.crt");
    fs::write(&authority, k.run(r"get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}'")?)?;
    let write = |server: &Host| {
        hosts[4].run(&format!(
            r#"curl -sS --fail -m 10 --noproxy * --cacert {} --oauth2-bearer {} --json {{"metadata":{{"generateName":"load-"}}}} https://{}:6443/api/v1/namespaces/default/configmaps"#,
            authority.display(),
            token.trim(),
            server.address
        ))
    };
    hosts[..SERVERS].iter().try_for_each(|server| eventually(|| write(server).map(drop)))?;
    eventually(|| traffic::ask(VIP, 80))?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut rounds = 0;
            while !is_over.load(Ordering::Relaxed) {
                write(&hosts[rounds % SERVERS])?;
                hosts[3]
                    .run(&format!("curl -sS --fail -m 10 --noproxy * -H Host:web.example http://{VIP}/hostname"))?;
                rounds += 1;
            }
            anyhow::Ok(rounds)
        });
        let worked = work();
        is_over.store(true, Ordering::Relaxed);
        let rounds = load.join().map_err(|_| anyhow!("the client panicked"))??;
        println!("{rounds} writes and as many requests to the Ingress, without a failure");
        worked
    })
}
