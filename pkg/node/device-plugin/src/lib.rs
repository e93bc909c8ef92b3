//! The protocol of device plugins: the kubelet's side and, for the plugin that tests run, the other one.
//!
//! It must not know pods and containers as API objects. Start reading at `api/device-plugin/api.proto`.

mod authority;

use std::convert::Infallible;
use std::io;

use component_base::http::{Handler, server_settings};
use component_base::task::spawn_in;
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tonic::body::Body;
use tower::Service;

/// The only version of the protocol.
pub const VERSION: &str = "v1beta1";
/// The kubelet's socket in the directory of plugins.
pub const KUBELET_SOCKET: &str = "kubelet.sock";
/// The health of a device that can be used.
pub const HEALTHY: &str = "Healthy";

/// More connections wait.
const CONNECTIONS_MAX: usize = 64;

/// The messages, generated from `api/device-plugin/api.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod v1beta1 {
    include!("generated/v1beta1.rs");
}

/// The messages of the socket that lists the devices of pods, generated from `api/device-plugin/pod-resources.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod pod_resources {
    include!("generated/v1.rs");
}

/// Serves gRPC on a socket until the listener fails. Dropping this ends all connections.
pub fn serve<S>(listener: UnixListener, service: S) -> BoxFuture<'static, io::Error>
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
{
    serve_with(listener, Handler::of_service(service))
}

fn serve_with(listener: UnixListener, handler: Handler) -> BoxFuture<'static, io::Error> {
    Box::pin(async move {
        let mut connections = JoinSet::new();
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => return error,
            };
            while connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let (mended, mending) = authority::mend(stream);
            let serving =
                component_base::http::serve(server_settings().http2_only(), Box::new(mended), handler.clone());
            spawn_in(&mut connections, async move { drop(tokio::join!(serving, mending)) });
        }
    })
}
