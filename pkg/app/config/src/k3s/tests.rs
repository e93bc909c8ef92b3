use clap::{CommandFactory as _, Parser as _};

use super::table::{self, K3S, K3sFlagRule, ROWS};
use crate::config_file::{ExpandedCommandLine, expand};
use crate::{Cli, Command, ServerOptions};

/// Expands `coracle COMMAND FLAG…` with a configuration file. `KUBELET` stands for a file with the second text.
fn run(texts: [&str; 2], line: &[&str]) -> Result<ExpandedCommandLine, String> {
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("config.yaml");
    let kubelet = directory.path().join("kubelet.yaml");
    std::fs::write(&config, texts[0].replace("KUBELET", &kubelet.display().to_string())).expect("written");
    std::fs::write(kubelet, texts[1]).expect("written");
    let line = ["coracle"].iter().chain(line).map(Into::into).chain(["--config".into(), config.into_os_string()]);
    expand(line.collect()).map_err(|error| format!("{error:#}"))
}

fn server(expanded: ExpandedCommandLine) -> ServerOptions {
    match Cli::try_parse_from(expanded.arguments).expect("flags").command {
        Command::Server(options) => options,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_row_is_whole_and_names_a_flag() {
    assert_eq!(ROWS.len(), table::lines().count());
    let cli = Cli::command();
    let own: Vec<_> =
        cli.find_subcommand("server").expect("a command").get_arguments().filter_map(|flag| flag.get_long()).collect();
    for row in ROWS.iter() {
        match row.rule {
            K3sFlagRule::Flag(flag) => assert!(own.contains(&flag), "{row:?}"),
            K3sFlagRule::Only(_) | K3sFlagRule::NoMeaning | K3sFlagRule::Refuse => {
                assert!(!row.text.is_empty(), "{row:?}")
            }
            _ => {}
        }
    }
}

#[test]
fn each_flag_of_k3s_works_or_is_named_or_is_refused() {
    for name in include_str!("flags.txt").split_whitespace().filter(|name| *name != "config") {
        let row = table::find(K3S, name).unwrap_or_else(|| panic!("{name} has no row"));
        let value = match (row.rule, name) {
            (K3sFlagRule::Flag(_), _) | (_, "v") => "4",
            (K3sFlagRule::Arguments(_), _) => "v=4",
            (K3sFlagRule::Disable, _) => "traefik",
            (K3sFlagRule::Backend, _) => "host-gw",
            _ => "true",
        };
        let flag = format!("--{name}={value}");
        for outcome in [run([&format!("{name}: {value}"), ""], &["server"]), run(["", ""], &["server", &flag])] {
            match (row.rule, outcome) {
                (K3sFlagRule::Refuse | K3sFlagRule::Only(_), Err(message)) => {
                    assert!(message.contains(row.text), "{message}")
                }
                (K3sFlagRule::NoMeaning, Ok(expanded)) => {
                    assert!(expanded.notes.len() == 1 && expanded.notes[0].contains(name))
                }
                // The value has reached the flag's own parser.
                (K3sFlagRule::Flag(flag), Err(message)) => {
                    assert!(message.contains(&format!("'--{flag}")), "{message}")
                }
                (K3sFlagRule::Refuse | K3sFlagRule::Only(_), Ok(_)) => panic!("{name} is accepted"),
                (_, Ok(expanded)) => assert!(expanded.arguments.len() > 4, "{name} has no effect"),
                (_, Err(message)) => panic!("{name}: {message}"),
            }
        }
    }
}

const USUAL: &str = "
cluster-init: yes
disable: [traefik, servicelb, coredns, metrics-server]
disable-network-policy: on
disable-kube-proxy: no
disable-helm-controller: true
etcd-snapshot-retention: 9
max-pods: 120
kubelet-arg: [max-pods=200, --cloud-provider=external, 'node-labels=a=1,b=2', config=KUBELET]
node-label: [c=3]
kube-apiserver-arg: [audit-log-maxage=30]
";
const KUBELET: &str = "
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: 50
shutdownGracePeriod: 45s
kubeReserved: {cpu: 1, memory: 2Gi}
evictionHard: {memory.available: 500Mi, nodefs.available: 10%}
authentication: {anonymous: {enabled: false}}
memorySwap: {}
registerWithTaints: [{key: a, effect: NoSchedule}]
";

#[test]
fn a_usual_file_reaches_the_typed_settings() {
    let expanded = run([USUAL, KUBELET], &["server", "--kubelet-arg", "pod-max-pids=100", "--debug"]).expect("good");
    assert_eq!(expanded.notes.len(), 1, "{:?}", expanded.notes);
    let options = server(expanded);
    assert_eq!(options.disable, ["ingress", "servicelb", "dns", "network-policy"]);
    assert_eq!(options.disable_on_agents, ["dns", "network-policy"]);
    assert!(options.member.cluster_init && options.common.log_level == "debug");
    assert_eq!((options.snapshots.snapshot_retention, options.audit.audit_log_maxage), (9, 30));
    let node = options.node;
    assert_eq!((node.resources.max_pods, node.shutdown_grace_period.as_secs()), (200, 45));
    assert_eq!(node.containers.pod_pids_max(), Some(100));
    assert_eq!(node.resources.reservations().expect("good").total().memory, 2 << 30);
    assert_eq!(node.resources.eviction().hard.to_string(), "memory.available<500Mi,nodefs.available<10%");
    assert_eq!((node.node_label.join(" "), node.node_taint.join(" ")), ("c=3 a=1 b=2".into(), "a=:NoSchedule".into()));
    assert_eq!(node.cloud_provider.as_deref(), Some("external"));
}

#[test]
fn an_agent_reads_the_same_file_and_the_command_line_wins() {
    let expanded = run([USUAL, KUBELET], &["agent", "-s", "https://a:6443", "--max-pods=7", "--disable", "proxy"]);
    let Command::Agent(options) = Cli::try_parse_from(expanded.expect("good").arguments).expect("flags").command else {
        panic!("not an agent");
    };
    assert_eq!((options.node.resources.max_pods, options.disable.join(",")), (7, "network-policy,proxy".to_owned()));
}

#[test]
fn all_problems_come_together_without_secrets() {
    let file = "datastore-endpoint: mysql://me:hunter2@db\nflannel-backend: ipsec\nnode-nme: a\nmax-pods: many\n\
                kubelet-arg: [anonymous-auth=true, eviction-hard=much, kubeconfig=hunter2, config=KUBELET]";
    let message = run([file, "kind: KubeletConfiguration\nlogging: {format: json}"], &["server"]).expect_err("refused");
    let causes = [
        "datastore-endpoint",
        "wireguard-native",
        "\"node-name\"?",
        "'many'",
        "anonymous-auth=true",
        "'much'",
        "kubeconfig",
        "logging.format",
    ];
    for cause in causes {
        assert!(message.contains(cause) && !message.contains("hunter2"), "{cause}: {message}");
    }
}

#[test]
fn the_page_in_the_manual_is_that_of_this_program() {
    let written =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/k3s-settings.md"));
    assert!(
        written.is_ok_and(|text| text == super::manual::page()),
        "docs/reference/k3s-settings.md is out of date: run hack/fix"
    );
}

#[test]
fn a_gate_is_accepted_if_it_is_already_on() {
    let kubelet = "kind: KubeletConfiguration\nfeatureGates: {NodeSwap: true}";
    let with = |gates: &str| {
        run(["kubelet-config: KUBELET", kubelet], &["server", &format!("--kube-apiserver-arg=feature-gates={gates}")])
    };
    with("SidecarContainers=true, ImageVolume=true").expect("both are on");
    with("AllAlpha=false,WatchListClient=true,BtreeWatchCache=false").expect("they change nothing");

    for gate in ["NodeSwap=false", "NodeSwap", "MemoryManager=true", "AllAlpha=true"] {
        let problem = with(&format!("ImageVolume=true,{gate}")).expect_err(gate);
        assert!(problem.contains(gate) && !problem.contains("ImageVolume"), "{problem}");
    }
}
