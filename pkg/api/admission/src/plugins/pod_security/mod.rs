//! PodSecurity: a namespace's labels select the Pod Security Standard that its pods must meet. Start reading at
//! [`PodSecurity`]; the checks are in `baseline` and `restricted`, their table in `checks`.
//! Follows `k8s.io/pod-security-admission`.
//! See <https://kubernetes.io/docs/concepts/security/pod-security-standards/>.

mod baseline;
mod checks;
mod level;
mod plugin;
mod restricted;
mod settings;
mod visit;

pub use plugin::PodSecurity;
pub use settings::PodSecuritySettings;
