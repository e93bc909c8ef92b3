//! A server's part of [`agent::start_check`]: its settings against its machine. [`super::check`] has passed the values alone.

use agent::checked_node::CheckedNode;
use agent::node::LocalNode;
use agent::start_check::{CheckOccasion, PassedCheck, StartCheck, can_create_in, can_listen_on, in_flag, is_free};
use anyhow::{Context as _, anyhow, ensure};
use auth::authn::join_token;
use config::{ServerOptions, names};
use futures::future::LocalBoxFuture;
use host::requirements;

use super::StartSettings;
use super::check::can_write;
use crate::context::TOKEN_FILE;
use crate::{join_cluster, join_tokens, local_access, local_node, own_cluster, virtual_addresses};

/// A server whose settings fit its machine.
pub struct CheckedServer {
    pub node: LocalNode,
    /// `None` with `--disable-agent`.
    pub runnable_node: Option<CheckedNode>,
    pub passed: PassedCheck,
}

/// Checks the next start of a server with these flags, and changes nothing. Returns the warnings.
pub fn check_ahead(
    flags: ServerOptions,
    occasion: CheckOccasion,
) -> LocalBoxFuture<'static, anyhow::Result<Vec<String>>> {
    Box::pin(async move {
        ensure!(!flags.reset.cluster_reset, "with --cluster-reset, the server resets the cluster and exits; remove it");
        let mut flags = flags.with_implied();
        own_cluster::follow_rejoin(&mut flags)?;
        own_cluster::forget_own_url(&mut flags);

        let files = tempfile::tempdir().or_else(|_| tempfile::tempdir_in(&flags.common.data_dir));
        let files = files.context("cannot create a temporary directory")?;
        let (settings, options) = StartSettings::predict(flags, files.path()).await?;
        Ok(apply_rules(&options, &settings, occasion).await.0.finish()?.warnings)
    })
}

pub async fn check_at_start(options: &ServerOptions, settings: &StartSettings) -> anyhow::Result<CheckedServer> {
    let (check, node, runnable_node) = apply_rules(options, settings, CheckOccasion::Start).await;
    let passed = check.finish()?;
    passed.log_warnings();
    Ok(CheckedServer { node: node.context("the node is not described")?, runnable_node, passed })
}

async fn apply_rules(
    options: &ServerOptions,
    settings: &StartSettings,
    occasion: CheckOccasion,
) -> (StartCheck, Option<LocalNode>, Option<CheckedNode>) {
    let mut check = StartCheck::new(occasion, &options.common);
    require_join(&mut check, options, settings.has_joined);
    require_own_values(&mut check, &settings.flags).await;
    require_ports(&mut check, options);
    require_own_data(&mut check, options);
    doubt_advertised_address(&mut check, options).await;
    check.require_identity(&options.node).await;

    // A start keeps a file that has the right contents, even on a read-only disk.
    let kubeconfig = &options.api.write_kubeconfig;
    if !kubeconfig.is_file() {
        check.require(can_write(kubeconfig).with_context(|| in_flag("write-kubeconfig", kubeconfig)));
    }

    let Some(node) = check.require(local_node::describe(options)) else { return (check, None, None) };
    // Otherwise the machine may be in a new network, and only a running cluster can change the addresses.
    let names_interface = options.virtual_addresses.vip_interface.is_some();
    if names_interface || virtual_addresses::KEYS.iter().any(|key| settings.is_new(key)) {
        check.require(virtual_addresses::check(settings.proposed.as_deref().unwrap_or(options), &node.ips).await);
    }
    let runnable_node = if options.disable_agent { None } else { check.require_node(&node).await };
    (check, Some(node), runnable_node)
}

fn require_join(check: &mut StartCheck, options: &ServerOptions, has_joined: bool) {
    let Some(token) = check.require(options.member.token.read()) else { return };
    match (options.member.server.as_deref(), has_joined) {
        (None, _) => check.require_form_of_join(None, token.as_deref()),
        // Such a server only compares its history with the cluster's, and does without an answer.
        (url, true) => check.require_form_of_join(url.filter(|_| token.is_some()), None),
        (url, false) => {
            if options.member.cluster_init {
                check
                    .refuse(anyhow!("--cluster-init creates a cluster, but --server joins one: leave out one of them"));
            }
            check.require_form_of_join(url, token.as_deref());
            check.require(requirements::check_space_to_join(&options.common.data_dir));
            if check.needs_token() {
                check.require(join_cluster::token(options));
            }
        }
    }
}

/// The cluster's values are no mistake of this machine. The servers apply the same rules to a change of them.
async fn require_own_values(check: &mut StartCheck, flags: &ServerOptions) {
    check.require_of_new("tls-san", &flags.api.tls_san, |name| names::check_certificate_name("tls-san", name));
    let domain = &flags.network.cluster_domain;
    check.require_of_new("cluster-domain", [domain], |name| names::check_domain("cluster-domain", name));

    let networks = match flags.virtual_addresses.vip {
        Some(_) => host::interfaces::outer_networks().await,
        None => Vec::new(),
    };
    check
        .require_of_new("vip", flags.virtual_addresses.vip, |vip| virtual_addresses::check_is_of_host(*vip, &networks));
}

/// The settings must fit the data that this server has. A start finds that out itself, with the store at hand.
fn require_own_data(check: &mut StartCheck, options: &ServerOptions) {
    let directory = options.snapshots.snapshot_dir.as_ref().map(|path| path.display());
    check.require_of_new("snapshot-dir", directory, |path| {
        can_create_in(path.to_string().as_ref()).with_context(|| format!("--snapshot-dir {path}"))
    });
    require_own_token(check, options);
    if check.occasion == CheckOccasion::Start {
        return;
    }

    let data_dir = &options.common.data_dir;
    let key_file = options.encryption.secrets_encryption_key_file.as_deref();
    if let Err(error @ pki::Error::SecretKeyMissing(_)) =
        pki::Pki::secret_keys_in(&data_dir.join("server/tls"), key_file)
    {
        check.refuse(error);
    }
}

/// A token that `coracle token rotate` has replaced still works, and so does one that other servers have made while this one
/// was off. So only the only server refuses a token, and only one that it has not started with.
fn require_own_token(check: &mut StartCheck, options: &ServerOptions) {
    let data_dir = &options.common.data_dir;
    let hash = |text: String| Some(join_token::hash(&pki::JoinToken::parse(text.trim()).ok()?.secret));
    let given = options.member.token.read().ok().flatten().filter(|_| options.member.server.is_none()).and_then(hash);
    let own = std::fs::read_to_string(data_dir.join(TOKEN_FILE)).ok().and_then(hash);

    let is_judged = check.occasion != CheckOccasion::Start
        && local_access::other_servers(data_dir).is_some_and(|others| others.is_empty());
    check.require_of_new("token", given, |given| {
        ensure!(!is_judged || own.as_ref().is_none_or(|own| own == given), join_tokens::NOT_OF_CLUSTER);
        Ok(())
    });
}

/// Behind NAT, an address that no interface has is right.
async fn doubt_advertised_address(check: &mut StartCheck, options: &ServerOptions) {
    let Some(address) = options.api.advertise_address else { return };
    if !options.node.node_external_ip.contains(&address) && !host::interfaces::own_address_test().await(address) {
        check.warn(format!(
            "--advertise-address {address}: no interface of this machine has this address. Pods and other servers connect \
             there, so it must lead here"
        ));
    }
}

fn require_ports(check: &mut StartCheck, options: &ServerOptions) {
    let (api, member) = (&options.api, &options.member);
    check.require(can_listen_on(api.bind_address));

    let kubelet_port = (!options.disable_agent).then_some(options.node.kubelet_port);
    check.require_of_new("https-listen-port", [api.https_listen_port], |port| {
        ensure!(*port != 0, "--https-listen-port 0: no client would find the API");
        ensure!(Some(*port) != kubelet_port, "--https-listen-port {port} is the --kubelet-port too");
        Ok(())
    });
    let needs_peers = member.cluster_init || member.server.is_some();
    if needs_peers && member.peer_port == api.https_listen_port && !options.is_rehearsal {
        check.refuse(anyhow!("--peer-port {} is the --https-listen-port too", member.peer_port));
    }

    // A start goes on to open these ports.
    if check.occasion != CheckOccasion::Start {
        check.require(is_free("https-listen-port", options.api_address(), api.https_listen_port));
        if needs_peers && !options.is_rehearsal {
            check.require(is_free("peer-port", api.bind_address, member.peer_port));
        }
    }
}
