//! `coracle import` takes the files of k3s, and refuses a cluster that would lack changes.

use std::fs;
use std::os::unix::net::UnixListener;

use serde_json::json;

use crate::lab::{LabServer, write};
use crate::running::coracle;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const FILES: &str = "import files --root=k3s --config-dir=etc --data-dir=data";

fn import_from(old: &LabServer) -> String {
    format!("import --apply --from={}", old.path("kubeconfig").display())
}

#[tokio::test]
async fn the_files_of_k3s_arrive_and_manifests_wait_for_the_start() {
    let (old, new) = tokio::join!(LabServer::start(), LabServer::start());
    write(&new.path("k3s/etc/rancher/k3s/config.yaml"), "token: old\ndata-dir: /srv\nnode-name: pi\n");
    for name in ["shop", "traefik"] {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        write(&new.path(&format!("k3s/srv/server/manifests/{name}.yaml")), &map.to_string());
    }
    let kubelet = new.path("k3s/var/lib/kubelet");
    let socket = kubelet.join("device-plugins/kubelet.sock");
    fs::create_dir_all(socket.parent().unwrap()).unwrap();
    let _listener = UnixListener::bind(&socket).unwrap();

    assert!(new.run(FILES).unwrap_err().contains("stop k3s"));
    fs::remove_file(socket).unwrap();
    new.run(FILES).unwrap();
    assert_eq!(fs::read_to_string(new.path("etc/config.yaml")).unwrap(), "node-name: pi\n");
    assert!(!kubelet.exists() && !new.path("data/server/manifests/traefik.yaml").exists());

    new.until_shown("/api/v1/namespaces/kube-system/events", "shop.yaml waits").await;
    new.run(&import_from(&old)).unwrap();
    assert_eq!(new.find(&format!("{MAPS}/shop")).await, None);
    new.run("import start").unwrap();
    new.until_shown(MAPS, "shop").await;

    write(&new.path("etc/config.yaml"), "node-name: edited\n");
    assert!(new.run(FILES).unwrap_err().contains("nothing was copied"));
    std::os::unix::fs::symlink("coracle/agent/kubelet", &kubelet).unwrap();
    new.run(&format!("{FILES} --back")).unwrap();
    assert!(kubelet.join("device-plugins").is_dir());
}

#[tokio::test]
async fn a_later_attempt_names_the_changes_that_it_would_lack() {
    let (old, new) = tokio::join!(LabServer::start(), LabServer::start());
    let edit =
        async |lab: &LabServer, name| lab.send("PATCH", &format!("{MAPS}/{name}"), json!({"data": {"a": "b"}})).await;
    for name in ["edited", "gone", "moved-on"] {
        old.send("POST", MAPS, json!({"metadata": {"name": name}})).await;
    }
    let labels = json!({"app": "web"});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": "a"}]}});
    let web = json!({"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": labels}, "template": pod}});
    old.send("POST", "/apis/apps/v1/namespaces/default/deployments", web).await;
    let import = import_from(&old);
    new.run(&import).unwrap();
    edit(&new, "moved-on").await;
    new.run(&import).unwrap();

    old.run("import start").unwrap();
    edit(&old, "edited").await;
    old.send("DELETE", &format!("{MAPS}/gone"), json!({})).await;
    let refusal = new.run(&import).unwrap_err();
    assert!(refusal.contains("has stopped nothing"), "{refusal}");
    assert!(refusal.contains(": ConfigMap default/gone (deleted), ConfigMap default/edited (changed)."), "{refusal}");
    new.run(&format!("{import} --keep-existing")).unwrap();

    edit(&new, "edited").await;
    new.send("DELETE", &format!("{MAPS}/gone"), json!({})).await;
    new.run(&import).unwrap();
}

#[tokio::test]
async fn the_plan_names_the_settings_of_k3s_until_the_new_cluster_has_them() {
    let (old, new) = tokio::join!(LabServer::start(), LabServer::start());
    for (name, words) in [("big", json!(["server", "--tls-san", "api.example"])), ("small", json!(["agent"]))] {
        let node = json!({"metadata": {"name": name, "annotations": {"k3s.io/node-args": words.to_string()}}});
        old.send("POST", "/api/v1/nodes", node).await;
    }
    let show_plan = format!("import --from={}", old.path("kubeconfig").display());

    let plan = new.run(&show_plan).unwrap();
    assert!(plan.contains("Node big: k3s runs with tls-san=api.example"), "{plan}");
    assert!(plan.contains("Node small: k3s' agents answer on ports 80 and 443"), "{plan}");

    new.run("settings set tls-san=api.example ingress-on-agents=true").unwrap();
    let plan = new.run(&show_plan).unwrap();
    assert!(!plan.contains("k3s runs with") && !plan.contains("k3s' agents"), "{plan}");
}

#[test]
fn the_service_of_k3s_arrives_and_the_rest_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let unit = "ExecStart=/usr/local/bin/k3s server --flannel-backend=wireguard-native --node-ip 203.0.113.77 \
                --token SECRET --vpn-auth joinKey=SECRET\n";
    write(&directory.path().join("k3s/etc/systemd/system/k3s.service"), unit);
    let run = |line: &str| coracle(directory.path(), &Vec::from_iter(line.split(' '))).output().unwrap();

    let output = run(FILES);
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && !said.contains("SECRET"), "{said}");
    for part in ["node-ip 203.0.113.77: it is no address of this machine", "token: ", "vpn-auth is not supported"] {
        assert!(said.contains(part), "{said}");
    }

    let drop_in = fs::read_to_string(directory.path().join("etc/config.yaml.d/zz-from-k3s.yaml")).unwrap();
    assert!(drop_in.contains("flannel-backend: \"wireguard-native\"") && !drop_in.contains("node-ip"), "{drop_in}");
}
