//! Applies Calico's own manifest, and sends writes of the kinds with which calico-node starts and gives a pod its address:
//! with its ServiceAccounts, and with its `Accept` header. No program of Calico runs.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::hosts::{Host, explained, hosts};

const ACCEPT: &str = "Accept:application/vnd.kubernetes.protobuf,application/json";
const GROUP: &str = "crd.projectcalico.org/v1";

pub fn replayed() -> anyhow::Result<()> {
    let Ok(manifest) = std::env::var("CALICO_MANIFEST") else {
        testkit::skip("all, since CALICO_MANIFEST does not name Calico's manifests/calico.yaml");
        return Ok(());
    };

    explained(hosts(1, 0)?, |hosts| {
        hosts[0].launch("server --disable-agent --flannel-backend=none")?;
        let k = hosts[0].kubectl()?;
        k.until_ok("get --raw /readyz")?;
        k.run(&format!("apply -f {manifest}"))?;
        k.run("wait crd --all --for=condition=Established")?;

        let cidr = "10.42.0.0/30";
        let affinity = json!({"cidr": cidr, "node": "a", "state": "pending", "deleted": "false"});
        let block = json!({"cidr": cidr, "allocations": [0, null, null, null], "unallocated": [1, 2, 3], "attributes": [{}], "strictAffinity": false});
        for (account, kind, plural, spec) in [
            ("node", "IPPool", "ippools", json!({"cidr": "10.42.0.0/16", "natOutgoing": true})),
            ("node", "ClusterInformation", "clusterinformations", json!({"datastoreReady": true})),
            ("node", "FelixConfiguration", "felixconfigurations", json!({"logSeverityScreen": "Info"})),
            ("node", "BlockAffinity", "blockaffinities", affinity),
            ("cni-plugin", "IPAMBlock", "ipamblocks", block),
            ("cni-plugin", "IPAMHandle", "ipamhandles", json!({"handleID": "a", "block": {cidr: 1}})),
        ] {
            let token = k.run(&format!("-n kube-system create token calico-{account}"))?;
            hosts[0].write(
                "etc/headers",
                &format!("{ACCEPT}\nContent-Type:application/json\nAuthorization:Bearer {token}"),
            )?;

            let object = json!({"apiVersion": GROUP, "kind": kind, "metadata": {"name": "default"}, "spec": spec});
            let created = send(&hosts[0], "POST", plural, &object)?;
            let updated = send(&hosts[0], "PUT", &format!("{plural}/default"), &created)?;
            ensure!(updated["spec"].as_object().is_some_and(|spec| !spec.is_empty()), "{updated}");
            let listed = send(&hosts[0], "GET", plural, &json!({}))?;
            ensure!(listed["items"][0]["spec"] == updated["spec"], "{listed}");
            if account == "cni-plugin" {
                send(&hosts[0], "DELETE", &format!("{plural}/default"), &json!({}))?;
            }
        }
        Ok(())
    })
}

fn send(server: &Host, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
    let url = format!("https://127.0.0.1:6443/apis/{GROUP}/{path}");
    Ok(serde_json::from_str(&server.run(&format!("curl -ksSf -X {method} -H @/etc/coracle/headers -d {body} {url}"))?)?)
}
