//! The state that all handlers share.

use std::sync::Arc;

use super::auth::RequestAuth;
use crate::kubelet::Kubelet;
use crate::stats::StatsProvider;
use crate::volume_jobs::VolumeJobs;

pub struct ServerContext {
    pub kubelet: Arc<Kubelet>,
    pub auth: RequestAuth,
    pub stats: StatsProvider,
    pub volume_jobs: Arc<VolumeJobs>,
}
