//! gRPC services on unix sockets.

use std::convert::Infallible;
use std::path::Path;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::net::UnixListener;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt as _};

/// A service and the prefix of its methods' paths.
pub type Route = (&'static str, BoxCloneSyncService<Request<Incoming>, Response<Body>, Infallible>);

pub fn route<S>(prefix: &'static str, service: S) -> Route
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
{
    (prefix, BoxCloneSyncService::new(service))
}

pub fn listen(socket: &Path) -> std::io::Result<UnixListener> {
    if let Some(directory) = socket.parent() {
        std::fs::create_dir_all(directory)?;
    }
    // Remove the socket of a killed process.
    let _ = std::fs::remove_file(socket);
    UnixListener::bind(socket)
}

pub async fn run(listener: UnixListener, routes: Vec<Route>) -> std::io::Result<()> {
    let all = tower::service_fn(move |request: Request<Incoming>| {
        let found = routes.iter().find(|(prefix, _)| request.uri().path().starts_with(prefix)).cloned();
        async move {
            match found {
                Some((_, service)) => service.oneshot(request).await,
                None => Ok(tonic::Status::unimplemented("unknown service").into_http()),
            }
        }
    });
    loop {
        let (stream, _) = listener.accept().await?;
        let service = TowerToHyperService::new(all.clone());
        tokio::spawn(Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
    }
}
