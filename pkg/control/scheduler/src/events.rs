//! Cluster events that may make a waiting pod schedulable: their kinds as a set of flags, and what they are about.

use std::sync::Arc;

use crate::types::{Node, Pod};

/// A set of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterEventKinds(u16);

impl ClusterEventKinds {
    pub const NONE: Self = Self(0);
    pub const NODE_ADDED: Self = Self(1);
    pub const NODE_LABELS: Self = Self(1 << 1);
    pub const NODE_TAINTS: Self = Self(1 << 2);
    pub const NODE_ALLOCATABLE: Self = Self(1 << 3);
    /// A pod left a node, finished, lowered its requests, or lost labels.
    pub const POD_GONE: Self = Self(1 << 4);
    /// A pod was placed on a node, or its labels changed there.
    pub const POD_PLACED: Self = Self(1 << 5);
    /// A volume became available or has moved, or a class or a driver's capacity changed.
    pub const VOLUMES: Self = Self(1 << 6);
    /// The waiting pod itself changed.
    pub const POD_CHANGED: Self = Self(1 << 7);
    /// A claim of the waiting pod changed.
    pub const CLAIM: Self = Self(1 << 8);
    /// A node accepts more volumes of a driver.
    pub const VOLUME_LIMITS: Self = Self(1 << 9);
    /// Devices became available, or a DeviceClass changed.
    pub const DEVICES: Self = Self(1 << 10);

    /// A PodGroup appeared or changed, or more of its pods exist.
    pub const GROUP: Self = Self(1 << 11);
    /// A DeviceClass changed, and may now stand behind an extended resource.
    pub const CLASSES: Self = Self(1 << 13);
    /// A node declares other features.
    pub const NODE_FEATURES: Self = Self(1 << 12);

    /// A node is gone, which changes what others are compared with.
    pub const NODE_REMOVED: Self = Self(1 << 15);
    pub const ALL: Self = Self(u16::MAX);

    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The subject of an event, for plugins that can tell whether it helps a pod.
#[derive(Clone, Debug)]
pub enum EventSubject {
    /// A new or changed node.
    Node(Arc<Node>),
    /// The pod that left a node or was placed on one.
    Pod(Arc<Pod>),
}

#[derive(Clone, Debug)]
pub struct ClusterEvent {
    pub kinds: ClusterEventKinds,
    pub subject: EventSubject,
}

/// What a rejected pod waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequeueTriggers {
    pub on: ClusterEventKinds,
    /// The plugins that rejected it, by their places in the profile. With none, every event of these kinds helps.
    pub plugins: u32,
}

impl RequeueTriggers {
    /// The pod waits only for its backoff.
    pub const BACKOFF: Self = Self { on: ClusterEventKinds::NONE, plugins: 0 };

    pub const fn any(on: ClusterEventKinds) -> Self {
        Self { on, plugins: 0 }
    }

    #[must_use]
    pub const fn and(self, plugin: usize, on: ClusterEventKinds) -> Self {
        Self { on: self.on.and(on), plugins: self.plugins | 1 << plugin }
    }

    pub const fn has(self, plugin: usize) -> bool {
        self.plugins & 1 << plugin != 0
    }
}

/// The number of events whose subjects are kept. With more, all pods that wait for such events are woken.
const KEPT: usize = 32;

/// Events since the queue was last notified.
#[derive(Debug, Default)]
pub struct PendingClusterEvents {
    /// All kinds.
    pub kinds: ClusterEventKinds,
    /// Those of events without a known subject.
    pub vague: ClusterEventKinds,
    pub events: Vec<ClusterEvent>,
}

impl PendingClusterEvents {
    pub fn add(&mut self, kinds: ClusterEventKinds, subject: Option<EventSubject>) {
        self.kinds = self.kinds.and(kinds);
        match subject {
            Some(subject) if self.events.len() < KEPT => self.events.push(ClusterEvent { kinds, subject }),
            _ => self.vague = self.vague.and(kinds),
        }
    }
}
