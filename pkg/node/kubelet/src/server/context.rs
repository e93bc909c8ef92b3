//! The state that all handlers share.

use std::sync::Arc;

use super::auth::Auth;
use super::stats::Stats;
use crate::kubelet::Kubelet;

pub struct Context {
    pub kubelet: Arc<Kubelet>,
    pub auth: Auth,
    pub stats: Stats,
}
