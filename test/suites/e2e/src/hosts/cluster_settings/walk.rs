//! Every cluster-wide flag is set on the first server only, and holds after the loss of that server and after a restore.

use anyhow::{Context as _, ensure};

use super::until_settled;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{hosts, start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::eventually;

const VIP: &str = "172.30.8.200";
/// No value is the default. The bucket adds its own.
const VALUES: &str =
    "tls-san=api.example runtime-config=scheduling.k8s.io/v1beta1=true vip=172.30.8.200 vip-spread=true
    load-balancer-addresses=172.30.8.210-172.30.8.219 trusted-proxies=172.30.9.0/24 trusted-proxy-header=X-Real-IP
    proxy-protocol-from=172.30.9.9/32 redirect-to-https=true ingress-on-agents=true
    authentication-token-webhook-config-file=@webhook
    acme-email=walk@example.com acme-directory=https://127.0.0.1:9/directory
    authentication-token-webhook-version=v1 authentication-token-webhook-cache-ttl=9s api-audiences=walk
    service-account-issuer=https://issuer.example service-account-jwks-uri=https://issuer.example/keys
    authorization-mode=Node,RBAC,Webhook authorization-webhook-config-file=@webhook authorization-webhook-version=v1
    authorization-webhook-cache-authorized-ttl=9s authorization-webhook-cache-unauthorized-ttl=9s
    enable-admission-plugins=AlwaysPullImages disable-admission-plugins=DefaultIngressClass
    admission-control-config-file=@admission audit-policy-file=@audit audit-log-path=/var/lib/coracle/audit/log
    audit-log-maxsize=9 audit-log-maxbackup=9 audit-log-maxage=9 audit-log-mode=blocking-strict
    audit-webhook-config-file=@webhook secrets-encryption=true cluster-cidr=10.52.0.0/16 service-cidr=10.53.0.0/16
    service-node-port-range=31000-31999 cluster-dns=10.53.0.53 cluster-domain=walk.local store-quota=1Gi
    disable-snapshots=true snapshot-schedule-cron=@daily snapshot-retention=9 snapshot-name=walk etcd-s3-endpoint-ca=@ca
    etcd-s3-skip-ssl-verify=true etcd-s3-bucket-lookup-type=path etcd-s3-region=eu-west-9 etcd-s3-session-token=session
    etcd-s3-timeout=9m etcd-s3-retention=9 log-archive=true log-archive-interval=9s log-archive-retention=9h
    volume-backups=true volume-copy-rate=99Mi volume-copy-memory=1Gi node-monitor-grace-period=29s
    terminated-pod-gc-threshold=99 default-not-ready-toleration-seconds=91 default-unreachable-toleration-seconds=92
    routed-networks=172.30.9.0/24 pod-mtu=1400 flannel-backend=host-gw embedded-registry=true scheduler-config=@scheduler disable-helm-controller=true
    helm-job-image=coracle.invalid/helm:walk disable=runtimes disable-on-agents=network-policy
    system-default-registry=coracle.invalid default-local-storage-path=/var/lib/coracle/walk";
/// It excludes the flags of OIDC, so [`super::reach_all_servers`] sets it.
const AUTHENTICATION_FILE: &str = "authentication-config=@users";
const OIDC: &str = "oidc-issuer-url=https://127.0.0.1:9 oidc-client-id=walk oidc-ca-file=@ca oidc-username-claim=email
     oidc-username-prefix=user- oidc-groups-claim=groups oidc-groups-prefix=group- oidc-required-claim=a=b
     oidc-signing-algs=ES256";
const FILES: [(&str, &str); 5] = [
    (
        "webhook",
        "{kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}], users: [{name: a, \
         user: {}}], clusters: [{name: a, cluster: {server: 'https://127.0.0.1:9', certificate-authority: ca}}]}",
    ),
    ("admission", "{kind: AdmissionConfiguration, plugins: [{name: PodSecurity, path: baseline}]}"),
    ("baseline", "{kind: PodSecurityConfiguration, defaults: {enforce: baseline}}"),
    ("audit", "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, verbs: [create]}]}"),
    ("scheduler", "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration}"),
];

pub fn all_flags_hold() -> anyhow::Result<()> {
    let mut all = hosts(3, 0)?;
    all.push(Host::start("blank", 4)?);
    let (_, recipient) = s3::recovery_key("walk.key")?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let config = format!("{}{recipient}\n{}{}", bucket.settings("walk"), as_config(VALUES), as_config(OIDC));

    check_complete(&all[0], &(config.clone() + &as_config(AUTHENTICATION_FILE)))?;
    explained(all, |hosts| walk(hosts, &config))
}

fn as_config(values: &str) -> String {
    let line = |(key, value): (&str, &str)| match value.strip_prefix('@') {
        Some(file) if file != "daily" => format!("{key}: '/etc/coracle/{file}'\n"),
        _ => format!("{key}: '{value}'\n"),
    };
    values.split_whitespace().filter_map(|pair| pair.split_once('=')).map(line).collect()
}

fn check_complete(host: &Host, config: &str) -> anyhow::Result<()> {
    let page = host.coracle("flags")?;
    let marked = page.lines().filter(|line| line.contains("` *cluster"));
    let mut flags = Vec::from_iter(marked.filter_map(|line| line.split_once("`--")?.1.split([' ', '`']).next()));
    ensure!(flags.len() >= config.lines().count() / 2, "the page marks only {flags:?}");

    flags.retain(|flag| !config.lines().any(|line| line.starts_with(&format!("{flag}:"))));
    ensure!(flags.is_empty(), "add values for {flags:?}");
    Ok(())
}

fn walk(hosts: &mut [Host], config: &str) -> anyhow::Result<()> {
    hosts[0].write("etc/config.yaml", config)?;
    hosts[0].write("etc/ca", &pki::CertificateAuthority::generate("walk")?.cert_pem())?;
    for (name, text) in FILES {
        hosts[0].write(&format!("etc/{name}"), text)?;
    }
    start(&mut hosts[..3], 3, "")?;
    until_settled(&hosts[0])?;

    step("the first server is lost", || {
        hosts[0].switch_off()?;
        hosts[1].terminate()?;
        hosts[1].relaunch()?;
        check(&hosts[1], config)?;
        check(&hosts[2], config)
    })?;

    step("a blank machine restores a snapshot", || {
        let saved = std::fs::read_dir(hosts[2].path("/var/lib/coracle/snapshots"))?.flatten();
        let snapshot =
            saved.map(|entry| entry.path()).find(|path| path.is_file() && path.to_string_lossy().contains("/asked"));
        std::fs::copy(snapshot.context("no snapshot")?, hosts[3].path("/etc/coracle/snapshot"))?;
        hosts[1].switch_off()?;
        hosts[2].switch_off()?;
        hosts[3].coracle("snapshot restore /etc/coracle/snapshot")?;
        hosts[3].launch("server")?;
        check(&hosts[3], config)
    })
}

fn check(server: &Host, config: &str) -> anyhow::Result<()> {
    server.kubectl()?.until_ok("get --raw /readyz")?;
    until_settled(server)?;
    let shown = server.coracle("settings --show-secrets")?.replace(['"', '[', ']'], "");
    for (key, value) in config.replace('\'', "").lines().filter_map(|line| line.split_once(": ")) {
        let copy = format!("/var/lib/coracle/settings-files/{key}");
        let expected = format!("{key}: {}", if value.starts_with("/etc/") { &copy } else { value });
        ensure!(shown.lines().any(|line| line == expected), "{} lacks {expected}:\n{shown}", server.name);
    }
    check_behaviour(server)
}

/// Samples from each part of the server show that it uses the values that it reports.
fn check_behaviour(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let pod = "run probe --image=coracle.invalid/none:1 --dry-run=server";
    k.until(&format!("{pod} -o jsonpath={{..imagePullPolicy}}{{..tolerationSeconds}}"), |text| text == "Always91 92")?;
    ensure!(k.run(&format!("{pod} --privileged")).is_err(), "PodSecurity lacks its configuration");
    server.run("grep -q probe /var/lib/coracle/audit/log")?;
    k.run("get --raw /apis/scheduling.k8s.io/v1beta1")?;
    k.until("get --raw /.well-known/openid-configuration", |text| text.contains("issuer.example/keys"))?;
    k.until(&format!("get node {} -o jsonpath={{.spec.podCIDR}}", server.name), |text| text.starts_with("10.52."))?;

    k.run(&format!("create service loadbalancer {} --tcp=81", server.name))?;
    let addresses = format!("get service {} -o jsonpath={{..clusterIP}}:{{..nodePort}}:{{..ip}}", server.name);
    k.until(&addresses, |text| text.starts_with("10.53.") && text.contains(":31") && text.contains(":172.30.8.21"))?;
    server.kubectl_at(VIP)?.until_ok("--tls-server-name=api.example get --raw /readyz")?;

    let saved = eventually(|| server.coracle("snapshot save --name asked"))?;
    ensure!(saved.contains("s3://") && server.coracle("snapshot ls")?.contains("s3://"), "no bucket is used: {saved}");
    let leaks =
        server.run("grep -rl -D skip a-secret-key-of-the-test /var/lib/coracle/server /var/lib/coracle/snapshots");
    ensure!(leaks.is_err(), "the secret key is in {leaks:?}");
    Ok(())
}
