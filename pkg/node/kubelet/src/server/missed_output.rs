//! An attach that comes too late for the output of a short command.
//!
//! `kubectl run -i` and `kubectl debug -i` attach once the container runs, and print its log only if the attach fails. So
//! an attach to a new container fails if it has carried no byte although the container has written some.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::kubelet::Kubelet;
use crate::runtime::ContainerStatus;

/// A later attach does not belong to the command that made the container.
const NEW_FOR: Duration = Duration::from_secs(10);
/// A last line without a line break reaches the log only with the exit.
const EXIT_PATIENCE: Duration = Duration::from_secs(1);

/// The `Status` that takes the place of the runtime's success.
pub const STATUS: &str = r#"{"metadata":{},"status":"Failure","message":"the container wrote its output before the attach began; its log has it"}"#;

/// Tells, when a silent attach has ended, whether the container has written something.
pub type HasOutput = BoxFuture<'static, bool>;

/// `None` unless the container is new.
pub fn watch(kubelet: &Arc<Kubelet>, container: &ContainerStatus) -> Option<HasOutput> {
    let (kubelet, id, log) = (kubelet.clone(), container.id.clone(), PathBuf::from(&container.log_path));
    let has_output = async move {
        if !has_bytes(&log) {
            let _ = tokio::time::timeout(EXIT_PATIENCE, kubelet.pleg.wait_for_exit(&*kubelet.runtime, &id)).await;
        }
        has_bytes(&log)
    };
    (container.age() < NEW_FOR).then(|| has_output.boxed())
}

fn has_bytes(log: &Path) -> bool {
    log.metadata().is_ok_and(|file| file.len() > 0)
}
