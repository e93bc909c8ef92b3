//! A web server and a resolver outside the cluster, which production calls and a rehearsal must not.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};

use anyhow::ensure;

use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

/// Each round tries the address, hand-written endpoints and an ExternalName, whose target only the resolver knows.
const BILLING: &str = r#"
{apiVersion: v1, kind: Namespace, metadata: {name: billing}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
data: {corp.server: "corp.example:53 {\n forward . RESOLVER\n}"}
---
{apiVersion: v1, kind: Service, metadata: {name: bank, namespace: billing}, spec: {ports: [{port: 80}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: bank, namespace: billing, labels: {kubernetes.io/service-name: bank}}
addressType: IPv4
endpoints: [{addresses: [ADDRESS]}]
ports: [{name: "", port: PORT}]
---
{apiVersion: v1, kind: Service, metadata: {name: mail, namespace: billing}, spec: {type: ExternalName, externalName: mail.corp.example}}
---
apiVersion: v1
kind: Service
metadata: {name: billing, namespace: billing}
spec: {type: NodePort, selector: {app: billing}, ports: [{port: 8080, nodePort: 30808}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: billing, namespace: billing}
spec:
  selector: {matchLabels: {app: billing}}
  template:
    metadata: {labels: {app: billing}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command:
        - sh
        - -c
        - |
          httpd -p 8080 -h /tmp
          while sleep 2; do
            nc -w5 ADDRESS PORT -e true; nc -w5 bank 80 -e true; timeout 5 nslookup mail.billing.svc.cluster.local
            nc -w5 billing 8080 -e true && echo round >>/tmp/rounds
          done
"#;
const HELD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: on-host, namespace: billing}
spec:
  hostNetwork: true
  restartPolicy: Never
  containers: [{name: main, image: coracle.invalid/busybox:test, command: [nc, -w5, ADDRESS, 'PORT', -e, 'true']}]
---
apiVersion: v1
kind: Pod
metadata: {name: on-share, namespace: billing}
spec:
  volumes: [{name: share, csi: {driver: share.example}}]
  containers: [{name: main, image: coracle.invalid/busybox:test, volumeMounts: [{name: share, mountPath: /share}]}]
";

/// Neither socket answers. The kernel queues what arrives, until the test looks.
pub struct Outside {
    web: TcpListener,
    resolver: UdpSocket,
}

impl Outside {
    pub fn start(production: &Host) -> anyhow::Result<Self> {
        let outside = Self { web: TcpListener::bind((GATEWAY, 0))?, resolver: UdpSocket::bind((GATEWAY, 0))? };
        outside.web.set_nonblocking(true)?;
        outside.resolver.set_nonblocking(true)?;
        production.kubectl()?.apply(&outside.fill_in(BILLING)?)?;
        eventually(|| {
            ensure!(!outside.take_clients().is_empty(), "production does not call");
            Ok(())
        })?;
        Ok(outside)
    }

    fn fill_in(&self, objects: &str) -> anyhow::Result<String> {
        let objects = objects.replace("ADDRESS", GATEWAY).replace("PORT", &self.web.local_addr()?.port().to_string());
        Ok(objects.replace("RESOLVER", &self.resolver.local_addr()?.to_string()))
    }

    /// The machines that have connected since the last call.
    pub fn take_clients(&self) -> BTreeSet<String> {
        std::iter::from_fn(|| Some(self.web.accept().ok()?.1.ip().to_string())).collect()
    }

    /// The machines that have asked for a name since the last call.
    pub fn take_askers(&self) -> BTreeSet<String> {
        std::iter::from_fn(|| Some(self.resolver.recv_from(&mut [0; 512]).ok()?.1.ip().to_string())).collect()
    }

    pub fn check_closed(&self, spare: &Host) -> anyhow::Result<()> {
        let k = spare.kubectl()?;
        k.apply(&self.fill_in(HELD)?)?;
        for pod in ["on-host", "on-share"] {
            let events =
                format!("-n billing get events --field-selector=involvedObject.name={pod} -o jsonpath={{..message}}");
            k.until(&events, |all| all.contains("until this rehearsal is opened"))?;
        }

        // A client gets in, and learns that the pod has reached its own Service in two rounds.
        eventually(|| {
            let rounds =
                crate::host::shell(&format!("curl -sf -m 5 --noproxy * http://{}:30808/rounds", spare.address))?;
            ensure!(rounds.lines().count() >= 2, "the pod has made too few rounds");
            Ok(())
        })?;
        ensure!(!self.take_clients().contains(&spare.address), "the rehearsal has called the web server");
        ensure!(!self.take_askers().contains(&spare.address), "the rehearsal has asked the resolver");
        Ok(())
    }

    pub fn check_open(&self, spare: &Host) -> anyhow::Result<()> {
        let k = spare.kubectl()?;
        k.until("-n billing get pod on-host -o jsonpath={.status.phase}", |phase| phase == "Succeeded")?;
        k.until("-n billing get events -o jsonpath={..message}", |all| all.contains("share.example"))?;
        self.take_clients();
        eventually(|| {
            ensure!(self.take_clients().contains(&spare.address), "the pod has no way out");
            Ok(())
        })?;
        eventually(|| {
            ensure!(self.take_askers().contains(&spare.address), "no query leaves the node");
            Ok(())
        })
    }
}
