//! Reports the health of the devices, and again whenever the test changes it.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::SystemTime;

use component_base::watcher::{DirectoryWatcher, WatchFlags};
use dra::health::v1::dra_resource_health_server::DraResourceHealth;
use dra::health::v1::{
    DeviceHealth, DeviceIdentifier, HealthStatus, NodeWatchResourcesRequest, NodeWatchResourcesResponse,
};
use futures::Stream;
use tonic::{Request, Response, Status};

use crate::slice::device;

/// Reports count for this long, in seconds: longer than any test.
const VALID: i64 = 3600;

#[derive(Clone)]
pub struct Health {
    pub node: String,
    pub count: usize,
    pub state: PathBuf,
}

fn watch(directory: &Path) -> Result<DirectoryWatcher, Status> {
    let changes = WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO | WatchFlags::DELETE;
    DirectoryWatcher::new(directory, changes).map_err(|error| Status::internal(error.to_string()))
}

impl Health {
    fn report(&self) -> NodeWatchResourcesResponse {
        let sick = std::fs::read_to_string(self.state.join("sick")).unwrap_or_default();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let one = |number| {
            let is_sick = sick.lines().any(|name| name == device(number));
            DeviceHealth {
                device: Some(DeviceIdentifier { pool_name: self.node.clone(), device_name: device(number) }),
                health: if is_sick { HealthStatus::Unhealthy } else { HealthStatus::Healthy }.into(),
                last_updated_time: i64::try_from(now).unwrap_or(0),
                health_check_timeout_seconds: VALID,
                message: if is_sick { "it is sick".to_owned() } else { String::new() },
            }
        };
        NodeWatchResourcesResponse { devices: (0..self.count).map(one).collect() }
    }
}

#[tonic::async_trait]
impl DraResourceHealth for Health {
    type NodeWatchResourcesStream =
        Pin<Box<dyn Stream<Item = Result<NodeWatchResourcesResponse, Status>> + Send + 'static>>;

    async fn node_watch_resources(
        &self,
        _: Request<NodeWatchResourcesRequest>,
    ) -> Result<Response<Self::NodeWatchResourcesStream>, Status> {
        let health = self.clone();
        let watcher = watch(&self.state)?;
        let reports = futures::stream::unfold((health, watcher, true), |(health, watcher, is_first)| async move {
            if !is_first {
                watcher.changed().await.ok()?;
            }
            Some((Ok(health.report()), (health, watcher, false)))
        });
        Ok(Response::new(Box::pin(reports)))
    }
}
