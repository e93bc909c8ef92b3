//! The ports of the scheduler and the controllers for metrics, their Services, and the metrics of certificates.

use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;

use apiserver::MetricsComponent;
use client::{Client, Informers};
use component_base::Shutdown;
use component_base::metrics::register;
use component_base::task::supervise;
use config::ServerOptions;
use pki::renewal::ServerCertificates;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use storage::Storage;

use crate::context::ServerContext;

/// Each component with the name of its Service, and its port if it runs and has one.
fn components(options: &ServerOptions) -> [(MetricsComponent, &'static str, Option<u16>); 2] {
    let port = |port: u16, is_disabled: bool| Some(port).filter(|port| *port != 0 && !is_disabled);
    let controllers = port(options.api.controller_manager_port, options.disable_controller_manager);
    [
        (MetricsComponent::Scheduler, "kube-scheduler", port(options.api.scheduler_port, options.disable_scheduler)),
        (MetricsComponent::ControllerManager, "kube-controller-manager", controllers),
    ]
}

/// Opens the ports. A server can do without them.
pub async fn serve(context: &ServerContext, server: &apiserver::Server, shutdown: &Shutdown) {
    let certificates = CertificateExpiry { own: context.certificates.clone(), pki: context.pki.clone() };
    register("coracle_certificate_expiration_timestamp_seconds", "Unix time of a certificate's end.", certificates);
    for (component, name, port) in components(&context.options) {
        let Some(port) = port else { continue };
        match component_base::listen(SocketAddr::new(context.options.api.bind_address, port)).await {
            Ok(listener) => {
                shutdown.spawn(server.serve_component(listener, component));
            }
            Err(error) => tracing::warn!(%error, port, "cannot open the port for the metrics of {name}"),
        }
    }
}

/// Maintains the Services while this server leads, so that servers with different flags do not undo each other's writes.
/// A store-only server has no opinion.
pub fn start_services(options: &ServerOptions, storage: &Storage, admin: &Client, shutdown: &Shutdown) {
    for (_, name, port) in components(options).into_iter().filter(|_| !options.disable_apiserver) {
        let admin = admin.clone();
        let leads = storage.leadership();
        let stop = shutdown.clone();
        supervise("Services for metrics", shutdown, move || {
            let admin = admin.clone();
            let mut leads = leads.clone();
            let stop = stop.clone();
            async move {
                while leads.wait_for(|leads| *leads).await.is_ok() {
                    let term = stop.child();
                    tokio::select! {
                        () = ::addons::metrics_services::run(Informers::new(admin.clone(), term.clone()), name, port) => break,
                        _ = leads.wait_for(|leads| !leads) => term.trigger(),
                    }
                }
                std::future::pending::<Result<(), Infallible>>().await
            }
        });
    }
}

/// The ends of this server's certificates and of the CAs.
#[derive(Clone)]
struct CertificateExpiry {
    own: ServerCertificates,
    pki: pki::Pki,
}

impl fmt::Debug for CertificateExpiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Expiry")
    }
}

impl EncodeMetric for CertificateExpiry {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let authorities = pki::CaRole::ALL.map(|ca| (ca.name(), self.pki.authority(ca).cert().clone()));
        for (name, certificate) in self.own.in_use().into_iter().chain(authorities) {
            let Some(facts) = pki::inspect::certificate_facts(&certificate) else { continue };
            encoder.encode_family(&[("certificate", name)])?.encode_gauge(&facts.not_after)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
