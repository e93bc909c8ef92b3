use config::dev::UpOptions;

use super::*;

const KIND: &str = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n";
const K3D: &str = "kind: Simple\napiVersion: k3d.io/v1alpha5\n";
const KIND_PROJECT: &str = r#"name: shop
networking: {apiServerPort: 7443, disableDefaultCNI: true}
containerdConfigPatches:
- |-
  [plugins."io.containerd.grpc.v1.cri".registry.mirrors."localhost:5005"]
    endpoint = ["http://kind-registry:5000"]
  [plugins."io.containerd.grpc.v1.cri".registry.configs."a.test".tls]
    insecure_skip_verify = true
nodes:
- role: worker
  labels: {tier: 1}
  extraMounts: [{hostPath: ./bin, containerPath: /tools, readOnly: true}]
- role: control-plane
  image: kindest/node:v1.29.2
  extraPortMappings: [{containerPort: 80, hostPort: 8080}, {containerPort: 53, hostPort: 53, protocol: udp}]
  kubeadmConfigPatches:
  - |
    kind: InitConfiguration
    nodeRegistration:
      kubeletExtraArgs: {node-labels: "ingress-ready=true"}
  - |
    kind: ClusterConfiguration
    apiServer:
      extraArgs: [{name: audit-policy-file, value: /in/policy.yaml}]
      extraVolumes: [{name: a, hostPath: /on/node, mountPath: /in}]
  - |
    kind: KubeletConfiguration
    maxPods: 200
"#;
const K3D_PROJECT: &str = r#"metadata: {name: ${PROJECT}} # costs $nothing
agents: 2
ports:
- {port: "${PORT:-8080}:80", nodeFilters: [loadbalancer]}
- {port: "30000-30001:30000-30001", nodeFilters: ["agent:1:direct"]}
volumes: [{volume: "/usr/bin:k3s-storage", nodeFilters: ["agent[0]"]}]
env: [{envVar: A=b}]
registries:
  create: {name: hub.localhost, hostPort: "5111"}
options:
  k3s:
    extraArgs:
    - {arg: --disable=traefik, nodeFilters: ["server:*"]}
    - {arg: --kubelet-arg max-pods=50, nodeFilters: [all]}
    nodeLabels: [{label: a=b, nodeFilters: ["agent:1-"]}]
"#;

fn read_with(text: &str, flags: &UpOptions) -> Result<ClusterRequest, DescriptionError> {
    let variables = [("PROJECT".to_owned(), "shop".to_owned())].into();
    let context = FileContext { working_directory: "/usr".into(), variables, ..FileContext::default() };
    let mut request = read_file(text.as_bytes(), &context)?;
    apply_flags(&mut request, flags).map(|()| request)
}

fn read(text: &str) -> ClusterRequest {
    read_with(text, &UpOptions::default()).unwrap()
}

fn kubeadm_patch(patch: &str) -> String {
    format!("{KIND}kubeadmConfigPatches: ['{{kind: ClusterConfiguration, {patch}}}']")
}

#[test]
fn files_of_kind_as_people_save_them() {
    let text = format!("{KIND}name: shop\nnodes:\n  - role: control-plane\n  - role: worker\n");
    let expected = read(&text);
    assert_eq!((expected.name.as_deref(), expected.description.nodes.len()), (Some("shop"), 2));

    let read = |bytes: &[u8]| {
        let mut request = read_file(bytes, &FileContext::default())?;
        apply_flags(&mut request, &UpOptions::default()).map(|()| request)
    };
    testkit::assert_saved_forms(&text, &expected, read);
    assert_eq!(read(text.replace("nodes", "Nodes").as_bytes()).unwrap(), expected);
}

#[test]
fn a_file_of_kind_gives_its_cluster() {
    let same = "
agents: 1
api: {port: 7443}
host-services: [5005]
registries:
  mirrors: {'localhost:5005': {endpoint: ['http://host.coracle.internal:5005']}}
  configs: {a.test: {tls: {insecure_skip_verify: true}}}
settings: {cluster-cidr: 10.244.0.0/16, service-cidr: 10.96.0.0/16, flannel-backend: none}
nodes:
  agent-1: {name: shop-worker, labels: {tier: 1}, mounts: ['/usr/bin:/tools:ro']}
  server-1:
    name: shop-control-plane
    labels: {ingress-ready: true, node-role.kubernetes.io/control-plane: ''}
    taints: ['node-role.kubernetes.io/control-plane:NoSchedule']
    ports: ['8080:80', '53:53/udp']
    settings: {audit-policy-file: /on/node/policy.yaml, max-pods: 200}";
    let request = read(&format!("{KIND}{KIND_PROJECT}"));
    assert_eq!(request.description, read(same).description);
    assert_eq!(request.description.nodes[0].settings["max-pods"], ["200"]);
    assert!(
        matches!(&request.notes[..], [note] if note.starts_with("nodes[1].image: left out")),
        "{:?}",
        request.notes
    );
}

#[test]
fn a_file_of_k3d_gives_its_cluster() {
    let same = "
agents: 2
ports: ['8080:80']
env: {A: b}
settings: {max-pods: 50}
registry: {port: 5111, names: [hub.localhost, 'hub.localhost:5000', k3d-hub.localhost, 'k3d-hub.localhost:5000']}
nodes:
  server-1: {name: k3d-shop-server-0, settings: {disable: ingress}}
  agent-1: {name: k3d-shop-agent-0, mounts: ['/usr/bin:/var/lib/coracle/storage', '/usr/bin:/var/lib/rancher/k3s/storage']}
  agent-2: {name: k3d-shop-agent-1, labels: {a: b}, ports: ['30000:30000', '30001:30001']}";
    let request = read(&format!("{K3D}{K3D_PROJECT}"));
    assert_eq!(request.description, read(same).description);
    assert_eq!(request.notes, [""; 0]);
}

#[test]
fn a_file_means_the_same_however_it_is_saved() {
    for text in [format!("{KIND}{KIND_PROJECT}"), format!("{K3D}{K3D_PROJECT}")] {
        let clean = read(&text);
        assert_eq!(read(&format!("\u{feff}# ours\n---\n{text}# end").replace('\n', "\r\n")), clean);
        assert_eq!(read(&to_yaml("shop", &clean.description).unwrap()).description, clean.description);
    }
}

#[test]
fn a_refusal_names_its_key() {
    for (text, start) in [
        (String::new(), "the file is empty"),
        ("disable: traefik".to_owned(), "disable: the settings"),
        ("agent: 2".to_owned(), "agent: unknown key; did you mean agents?"),
        ("settings: {max-pods: many}".to_owned(), "settings.max-pods: invalid value"),
        ("settings: {node-ip: 192.0.2.1}".to_owned(), "settings.node-ip: "),
        ("mounts: ['/usr:/var/lib']".to_owned(), "mounts[0]: the node would write"),
        ("{mounts: ['/usr:/a'], files: {/a/b: c}}".to_owned(), "files: /a/b"),
        ("ports: ['80:80', '0.0.0.0:80:81']".to_owned(), "ports: "),
        (format!("{KIND}networking: {{ipFamily: ipv6}}"), "networking.ipFamily: "),
        (
            format!("{KIND}nodes: [{{extraMounts: [{{hostPath: a.sock, containerPath: /a}}]}}]"),
            "nodes[0].extraMounts[0]: a.sock",
        ),
        (format!("{K3D}env: [{{envVar: A=b, nodeFilters: [worker]}}]"), "env[0].nodeFilters: "),
        (
            kubeadm_patch("apiServer: {extraArgs: {encryption-provider-config: /a}}"),
            "kubeadmConfigPatches[0].apiServer.",
        ),
        (kubeadm_patch("extraArgs: {audit-policy-file: /a}"), "kubeadmConfigPatches[0].extraArgs: "),
    ] {
        let error = read_with(&text, &UpOptions::default()).unwrap_err().to_string();
        assert!(error.starts_with(start), "{text}: {error}");
    }
}

#[test]
fn a_foreign_key_that_protects_nothing_gets_a_note() {
    for (text, start) in [
        (format!("{KIND}featureGates: {{NoSuchFeature: true}}"), "featureGates.NoSuchFeature: left out"),
        (kubeadm_patch("scheduler: {extraArgs: {speed: high}}"), "kubeadmConfigPatches[0].scheduler.extraArgs.speed: "),
        (format!("{K3D}options: {{runtime: {{gpuRequest: all}}}}"), "options.runtime.gpuRequest: left out"),
        (format!("{K3D}image: $UNSET"), "$UNSET: "),
    ] {
        let notes = read(&text).notes;
        assert!(matches!(&notes[..], [note] if note.starts_with(start)), "{notes:?}");
    }
}

#[test]
fn a_setting_may_name_a_file_that_only_the_node_has() {
    let request = read(&kubeadm_patch("scheduler: {extraArgs: {config: /on/node.yaml}}"));
    assert_eq!(request.description.nodes[0].settings["scheduler-config"], ["/on/node.yaml"]);
}

#[test]
fn paths_start_at_the_file() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("a.yaml"), "kind: Namespace").unwrap();
    let context = FileContext { file_directory: directory.path().to_owned(), ..FileContext::default() };
    let request = read_file(&b"{manifests: [.], mounts: ['.:/project']}"[..], &context).unwrap();
    assert_eq!(request.manifests[0].text, "kind: Namespace");
    assert_eq!(request.description.nodes[0].mounts[0].source, directory.path().canonicalize().unwrap());
}

#[test]
fn flags_change_only_what_they_name() {
    let flags = UpOptions { agents: Some(1), port: vec!["80:81".parse().unwrap()], ..UpOptions::default() };
    let changed = read_with("{mounts: [/usr], ports: ['80:80', '90:90']}", &flags).unwrap();
    assert_eq!(changed, read("{agents: 1, mounts: [/usr], ports: ['80:81', '90:90']}"));
}

#[test]
fn a_plan_touches_only_what_has_changed() {
    let present = read("agents: 1").description;
    for (wanted, expected) in [
        ("agents: 1", ""),
        ("{agents: 2, ports: ['80:80']}", "add the node agent-2; open the port 80:80"),
        ("agents: 0", "remove the node agent-1 with its data"),
        ("{agents: 1, server-flags: [--debug]}", "change the settings of server-1"),
        ("{agents: 1, nodes: {agent-1: {labels: {a: b}}}}", "change the labels and taints of agent-1"),
        ("{agents: 1, nodes: {agent-1: {mounts: [/usr]}}}", "change the mounts of agent-1, which restarts its pods"),
        ("settings: {cluster-cidr: 10.1.0.0/16}", "the setting cluster-cidr cannot change in a cluster that exists"),
    ] {
        let told = match plan::changes(&present, &read(wanted).description) {
            Ok(changes) => changes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
            Err(error) => error.to_string(),
        };
        assert_eq!(told, expected);
    }
}

#[test]
fn only_an_empty_document_may_follow() {
    let text = format!("{KIND}{KIND_PROJECT}");
    assert_eq!(read(&format!("# start\n---\n{text}---\n# end\n")), read(&text));

    let error = read_with("agents: 1\n---\nagents: 2", &UpOptions::default()).unwrap_err().to_string();
    assert!(error.ends_with("multiple YAML documents detected"), "{error}");
}

#[test]
fn wrong_toml_is_refused_before_a_node_restarts() {
    let error = read_with("containerd: ['a = 1', '[[[']", &UpOptions::default()).unwrap_err().to_string();
    assert!(error.starts_with("containerd[1]: not TOML"), "{error}");
}

#[test]
fn the_flag_for_a_node_image_of_kind_gives_a_note() {
    let flags = UpOptions { image: Some("kindest/node:v1.30.0".to_owned()), ..UpOptions::default() };
    let request = read_with(KIND, &flags).unwrap();
    assert_eq!(request.description.image, None);
    assert!(request.notes[0].starts_with("--image: "), "{:?}", request.notes);
}
