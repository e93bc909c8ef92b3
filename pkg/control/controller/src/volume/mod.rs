//! Storage: claims get their volumes, and volumes without a claim are reclaimed.
//!
//! [`binder`] decides with [`plan`] (claims) and [`reclaim`] (volumes), and writes with `write`; [`ephemeral`] creates
//! the claims of generic ephemeral volumes, [`local`] provisions volumes in directories of nodes, [`copies`] backs those up
//! and moves them, and [`attach`] attaches volumes to the nodes of their pods. Start reading at [`binder`].

pub mod attach;
pub mod binder;
pub mod copies;
pub mod ephemeral;
pub mod expand;
pub mod local;
mod migration;
mod plan;
mod reclaim;
mod view;
mod write;

use client::{EventType, Index, ObjectKey, Store};

use crate::pod::SlimPod;

/// The content of an Event.
#[derive(Clone, Debug, PartialEq, Eq)]
struct EventNote {
    kind: EventType,
    reason: &'static str,
    text: String,
}

impl EventNote {
    fn normal(reason: &'static str, text: impl Into<String>) -> Self {
        Self { kind: EventType::Normal, reason, text: text.into() }
    }

    fn warning(reason: &'static str, text: impl Into<String>) -> Self {
        Self { kind: EventType::Warning, reason, text: text.into() }
    }
}

/// Pods by the claims of their volumes, as `namespace/name`.
fn pods_by_claim(pods: &Store<SlimPod>) -> Index<SlimPod> {
    pods.index("claim", |pod| {
        let key = |name: &str| ObjectKey::new(&pod.namespace, name).to_string().into();
        pod.claims.iter().map(|claim| key(&claim.name)).collect()
    })
}
