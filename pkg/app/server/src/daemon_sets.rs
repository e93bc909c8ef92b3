//! The DaemonSets of DNS and the gateway, which only clusters with another network plugin have.

use built_in_pods::{BuiltInPart, objects};
use client::{Client, Informers};
use component_base::Shutdown;
use component_base::task::supervise;
use config::ServerOptions;
use tokio::sync::watch;

use crate::context::ServerContext;
use crate::elected_loops::is_disabled;

/// The selector of a user's DNS Service would match our pods too, so they go while `is_dns_ours` is false.
pub fn start(context: &ServerContext, is_dns_ours: watch::Receiver<Option<bool>>, admin: &Client, shutdown: &Shutdown) {
    let options = &context.options;
    let always = watch::channel(Some(true)).1;
    for (part, name, is_wanted) in [(BuiltInPart::Dns, "dns", is_dns_ours), (BuiltInPart::Gateway, "ingress", always)] {
        let admin = admin.clone();
        if has_pods(options) && !is_disabled(options, name) {
            let wanted = objects::PartObjects {
                informers: Informers::new(admin, shutdown.clone()),
                part,
                image: kubelet::pause::IMAGE,
                is_wanted,
            };
            supervise("built-in pods", shutdown, move || objects::maintain(wanted.clone()));
        }
    }
}

fn has_pods(options: &ServerOptions) -> bool {
    options.node.flannel_backend() == "none" && !is_disabled(options, "built-in-pods")
}

pub fn remove_unused(options: &ServerOptions, admin: &Client, shutdown: &Shutdown) {
    for (part, name) in [(BuiltInPart::Dns, "dns"), (BuiltInPart::Gateway, "ingress")] {
        if has_pods(options) && !options.is_off_everywhere(name) {
            continue;
        }

        let admin = admin.clone();
        shutdown.spawn_until_triggered(async move {
            if let Err(error) = objects::remove(&admin, part).await {
                tracing::warn!(%error, "cannot look for an unused DaemonSet kube-system/{} and remove it", part.name());
            }
        });
    }
}
