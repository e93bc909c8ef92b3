//! The result of a check of the machine.

pub struct HostCheckResult {
    pub what: String,
    /// `None` if the check passed.
    pub remedy: Option<String>,
    /// Whether a node needs it.
    pub needed: bool,
}

impl HostCheckResult {
    /// Logs the check if it failed.
    pub fn log(&self) {
        match (&self.remedy, self.needed) {
            (None, _) => {}
            (Some(remedy), true) => tracing::error!("this machine lacks {}: {remedy}", self.what),
            (Some(remedy), false) => tracing::warn!("this machine lacks {}: {remedy}", self.what),
        }
    }
}
