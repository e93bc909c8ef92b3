//! The state of a history.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::ObjectKey;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use volume_api::catalogue::BackupEntry;
use volume_api::stamp::DataVersion;
use volume_api::timelines::{DatedBackup, TimelineLabel, TimelineView};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::VolumeOperation;
use volume_plan::PodFacts;
use workload_needs::StorageUsers;

use crate::machine::{Machine, Writes};
use crate::restored_disks::DiskImages;

pub const NAMESPACE: &str = "shop";
pub const CLAIMS: [&str; 2] = ["data", "log"];
pub const NODES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    NewestDataStays,
    NoCopyReplacesNewerData,
    ClaimTellsOfOlderData,
    GreenIsRecoverable,
    EveryWorkloadReturnsOrIsNamed,
    UndoChangesOnlyWhatItNames,
    NoPodStartsBeforeItsObjects,
    RestoreCanBeUndone,
    SharedDirectoryStays,
    CopyLeavesOriginalAlone,
    OtherNamespaceKeepsItsBytes,
    /// The controller comes to rest, and a person can always get the application running again.
    ClusterHeals,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    OverlooksCopies,
    MountsAnything,
    IgnoresLines,
    KnowsOnlyOwnVolumes,
    UndoTakesPartners,
    OrdersByTime,
    OverlooksNewKey,
    OverlooksSetAside,
    KeepsNoTimeline,
    ListsOnlyOwnVolumes,
    CopiesPodsUnchanged,
    ConfusesNamespaces,
}

/// The contents of a snapshot.
#[derive(Clone, Default)]
pub struct Store {
    pub timeline: TimelineLabel,
    pub volumes: Vec<LocalVolume>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub operations: Vec<VolumeOperation>,
    pub pod: Option<PodFacts>,
    pub lost: BTreeSet<String>,
    pub cordoned: BTreeSet<String>,
}

#[derive(Clone)]
pub struct Backup {
    pub entry: Rc<BackupEntry>,
    pub dated: DatedBackup,
    pub writes: Writes,
    /// `dated` knows of it only after a check.
    pub is_damaged: bool,
    /// The recovery key at that time. That of the newest backup opens the repository.
    pub key: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Class {
    pub standby: Option<&'static str>,
    pub retains: bool,
    pub restores_on_create: bool,
    /// The second claim gets no backups.
    pub log_opts_out: bool,
}

#[derive(Clone)]
pub struct World {
    pub random: SmallRng,
    pub bug: Option<PlantedBug>,
    pub is_traced: bool,
    pub class: Class,
    /// The true time, which no machine knows.
    pub now: Timestamp,
    /// The source of IDs, resource versions and writes.
    pub counter: u64,
    pub store: Store,
    /// Empty until a neighbour comes.
    pub storage_users: StorageUsers,
    pub controller_started: Timestamp,
    pub snapshots: Vec<Rc<Store>>,
    pub machines: BTreeMap<String, Machine>,
    pub images: Vec<Rc<DiskImages>>,
    /// By volume: the writes that a restored disk has taken back, until an operation gives the volume other data.
    pub taken_back: BTreeMap<String, BTreeSet<u64>>,
    /// The store has gone back under the cluster's old ID, and has forgotten an operation. Nothing tells it so.
    pub has_forgotten: bool,
    /// The pod whose process runs, with the names of its volumes.
    pub running: Option<(PodFacts, Vec<String>)>,
    pub backups: Vec<Backup>,
    /// With those that are gone. Only the rules read it.
    pub ever_saved: Vec<Rc<Backup>>,
    pub is_bucket_busy: bool,
    /// The recovery key that the administrator keeps.
    pub key: u64,
    /// The timelines of spare machines.
    pub branches: BTreeSet<String>,
    /// By volume: the data that the application last saw, and its version.
    pub latest: BTreeMap<String, (Writes, DataVersion)>,
    /// A person has asked to replace the writes up to this one.
    pub replaced_until: u64,
    pub broken: Vec<(Rule, String)>,
    /// The reasons of all Events.
    pub seen: BTreeSet<&'static str>,
}

impl World {
    pub fn new(seed: u64, bug: Option<PlantedBug>) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let automatic = r#"{"standbyInterval": "1m", "promoteAfter": "10s", "maxLoss": "1h"}"#;
        let standby = [None, Some(r#"{"standbyInterval": "1h"}"#), Some(automatic)][random.random_range(0..3)];
        let class = Class {
            standby,
            retains: random.random_bool(0.3),
            restores_on_create: random.random_bool(0.4),
            log_opts_out: random.random_bool(0.15),
        };
        let now = Timestamp::from_second(1_900_000_000).unwrap();
        Self {
            random,
            bug,
            is_traced: std::env::var_os("MODEL_TRACE").is_some(),
            class,
            now,
            counter: 0,
            store: Store {
                timeline: TimelineLabel { id: "c0".into(), ..TimelineLabel::default() },
                ..Store::default()
            },
            storage_users: StorageUsers::default(),
            controller_started: now,
            snapshots: Vec::new(),
            machines: NODES.map(|name| (name.to_owned(), Machine::default())).into(),
            images: Vec::new(),
            taken_back: BTreeMap::new(),
            has_forgotten: false,
            running: None,
            backups: Vec::new(),
            ever_saved: Vec::new(),
            is_bucket_busy: false,
            key: 0,
            branches: BTreeSet::new(),
            latest: BTreeMap::new(),
            replaced_until: 0,
            broken: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    pub fn trace(&self, text: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{} {text}", self.now.strftime("%d %T"));
        }
    }

    pub fn fail(&mut self, rule: Rule, text: String) {
        self.trace(format_args!("BROKEN {rule:?}: {text}"));
        self.broken.push((rule, text));
    }

    pub fn next_id(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    pub fn clock(&self, node: &str) -> Timestamp {
        let skew = self.machines.get(node).map_or(0, |machine| machine.skew);
        // Real clocks never give the same nanosecond twice.
        self.now + SignedDuration::from_secs(skew) + SignedDuration::from_nanos(skew)
    }

    /// The first machine that is on runs the controller.
    pub fn leader_clock(&self) -> Timestamp {
        self.machines.iter().find(|(_, machine)| !machine.is_off).map_or(self.now, |(name, _)| self.clock(name))
    }

    pub fn end_shortages(&mut self) {
        self.is_bucket_busy = false;
        for machine in self.machines.values_mut() {
            machine.is_full = false;
        }
    }

    pub fn machine(&mut self, node: &str) -> &mut Machine {
        self.machines.get_mut(node).unwrap()
    }

    pub fn answers(&self, node: &str) -> bool {
        self.machines.get(node).is_some_and(|machine| !machine.is_off) && !self.store.lost.contains(node)
    }

    pub fn timelines(&self) -> TimelineView {
        let own = self.store.timeline.clone();
        TimelineView {
            current: [own.id.clone()].into(),
            own,
            branches: self.branches.clone(),
            ..TimelineView::default()
        }
    }

    /// The volumes of both claims, if both are bound.
    pub fn bound(&self) -> Option<Vec<LocalVolume>> {
        let of = |name: &&str| {
            self.store.volumes.iter().find(|it| it.is_bound() && it.claim == ObjectKey::new(NAMESPACE, name))
        };
        CLAIMS.iter().map(|name| of(name).cloned()).collect()
    }

    pub fn change_volume(&mut self, name: &str, change: impl FnOnce(&mut LocalVolume)) {
        let version = self.next_id().to_string();
        let volume = self.store.volumes.iter_mut().find(|volume| volume.name == name).unwrap();
        change(volume);
        volume.object.metadata.resource_version = Some(version);
    }
}
