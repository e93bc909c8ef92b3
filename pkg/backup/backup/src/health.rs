//! The parts of this server's backups that fail at present.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use component_base::metrics::{Labels, register};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;

static FAILING: LazyLock<Family<Labels<1>, Gauge>> =
    LazyLock::new(|| register("coracle_backup_failing", "Whether a part of the backups fails", Family::default()));

/// Messages by part.
pub type Problems = BTreeMap<&'static str, String>;

#[derive(Clone, Default)]
pub struct BackupHealth(Arc<watch::Sender<Problems>>);

impl BackupHealth {
    /// Sets or clears the problem of a part. Returns true if the part has begun to fail.
    pub fn set(&self, part: &'static str, problem: Option<String>) -> bool {
        FAILING.get_or_create(&[("part", part)]).set(problem.is_some().into());
        let mut is_new = false;
        self.0.send_if_modified(|all| match problem {
            Some(problem) => {
                is_new = all.insert(part, problem).is_none();
                true
            }
            None => all.remove(part).is_some(),
        });
        is_new
    }

    pub fn problems(&self) -> watch::Receiver<Problems> {
        self.0.subscribe()
    }
}
