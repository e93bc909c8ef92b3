//! Single histories with a known right result.

use client::ObjectKey;
use volume_api::placement::Misfit;
use volume_api::record::DataFault;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationAction, OperationSpec, OperationStep};
use volume_plan::{ClusterFacts, Refusal, left_out, resolve, upkeep};

use crate::machine::{Machine, Writes};
use crate::world::{Class, NAMESPACE, World};

pub const PLAIN: Class = Class { standby: None, retains: false, restores_on_create: false, log_opts_out: false };
pub const COPIED: Class = Class { standby: Some(r#"{"standbyInterval": "1m"}"#), ..PLAIN };

/// The application runs on node `a`, and has written after its backup and after its standby copy.
pub fn running(class: Class) -> World {
    let mut world = World { class, ..World::new(0, None) };
    world.create_claims();
    world.settle();
    world.back_up(0.0);
    world.write();
    world.copy_to_standby(0.0);
    world.write();
    world
}

pub fn spec(action: OperationAction) -> OperationSpec {
    OperationSpec { action, claims: vec!["data".into()], ..OperationSpec::default() }
}

pub fn data() -> ObjectKey {
    ObjectKey::new(NAMESPACE, "data")
}

impl World {
    pub fn first(&self) -> LocalVolume {
        self.bound().unwrap().remove(0)
    }

    pub fn writes(&self) -> Writes {
        self.machines[&self.first().node].read(&self.first().name, None).unwrap()
    }

    pub fn plan(&self, spec: &OperationSpec) -> Result<Vec<ClaimPlan>, Refusal> {
        resolve(&ClusterFacts { backups: self.listing(), ..self.facts() }, NAMESPACE, spec)
    }

    #[track_caller]
    pub fn assert_runs_on(&mut self, node: &str, writes: &Writes) {
        self.settle();
        assert_eq!(self.running.as_ref().map(|(pod, _)| &*pod.node), Some(node));
        assert!(self.writes().starts_with(writes), "{:?} lacks some of {writes:?}", self.writes());
        assert_eq!(self.broken, []);
    }

    pub fn delete_claims(&mut self) {
        (self.store.claims, self.store.pod) = (Vec::new(), None);
        self.settle();
    }

    /// Returns the writes after a promotion to `b`, of which the restored store knows nothing.
    fn forget_a_promotion(&mut self) -> Writes {
        let snapshot = self.store.clone();
        self.switch_off("a");
        self.notice_losses();
        self.request(OperationAction::Promote, |_| ());
        self.settle();

        let writes = self.writes();
        self.restore_store(&snapshot);
        self.switch_on("a");
        writes
    }
}

#[test]
fn a_restored_store_follows_a_promotion() {
    let mut world = running(COPIED);
    let writes = world.forget_a_promotion();
    world.assert_runs_on("b", &writes);
}

#[test]
fn a_recovery_does_not_pass_over_a_volume_that_the_restored_store_has_forgotten() {
    let mut world = running(PLAIN);
    let snapshot = world.store.clone();
    world.delete_claims();
    world.recover();
    world.settle();
    world.write();
    let later = world.first();
    world.restore_store(&snapshot);
    world.settle();

    let refusal = Refusal::ForgottenVolume { claim: data(), node: later.node, volume: later.name.clone() };
    assert_eq!(world.plan(&spec(OperationAction::Recover)), Err(refusal));
    assert!(matches!(world.plan(&spec(OperationAction::Restore)).unwrap()[0].source, DataSource::Backup { .. }));

    world.delete_claims();
    world.create_claims();
    let named = OperationSpec { from_volume: Some(later.name.clone()), alone: true, ..spec(OperationAction::Restore) };
    let plan = world.plan(&named).unwrap().remove(0);
    assert_eq!((plan.volume, plan.source), (later.name, DataSource::Directory));
}

#[test]
fn a_node_that_returns_late_with_newer_data_leaves_the_choice_to_a_person() {
    let mut world = running(COPIED);
    let writes = world.forget_a_promotion();
    world.switch_off("b");
    world.notice_losses();
    world.settle();
    assert_eq!(world.first().record.unheard, ["b".to_owned()].into());

    world.switch_on("b");
    world.settle();
    assert_eq!(world.first().record.fault, Some(DataFault::Doubled(["b".to_owned()].into())));
    world.request(OperationAction::Choose, |spec| spec.node = Some("b".into()));
    world.assert_runs_on("b", &writes);
}

#[test]
fn a_drain_takes_only_volumes_with_standby_copies_along() {
    let mut world = running(COPIED);
    let writes = world.writes();
    world.drain("a");
    world.assert_runs_on("b", &writes);

    let mut world = running(PLAIN);
    world.drain("a");
    world.settle();
    assert_eq!(world.first().node, "a");
}

#[test]
fn a_dead_disk_counts_like_a_dead_machine() {
    let mut world = running(COPIED);
    assert_eq!(world.plan(&spec(OperationAction::Promote)), Err(Refusal::NotLost(data(), "a".into())));

    *world.machine("a") = Machine::default();
    assert_eq!(world.plan(&spec(OperationAction::Restore)), Err(Refusal::NewerStandby(data(), "b".into())));
    for action in [OperationAction::Promote, OperationAction::Recover] {
        assert!(matches!(world.plan(&spec(action)).unwrap()[1].source, DataSource::Standby { .. }));
    }

    world.request(OperationAction::Promote, |_| ());
    world.settle();
    let loss = world.first().record.outcome.unwrap().message;
    assert!(loss.ends_with("on a are missing, because that node has lost the directory"), "{loss}");
}

#[test]
fn the_claims_of_a_workload_stay_together() {
    let mut world = running(PLAIN);
    world.store.pod = None;
    let replace = OperationSpec { replace: true, ..spec(OperationAction::Restore) };
    let specs = [spec(OperationAction::Move), replace.clone(), OperationSpec { alone: true, ..replace }];
    assert_eq!(specs.map(|spec| world.plan(&spec).unwrap().len()), [2, 2, 1]);
}

#[test]
fn a_restore_of_named_claims_tells_of_the_others_and_mixes_no_instants_among_its_own() {
    let others = |world: &World, spec: &OperationSpec| {
        left_out(&ClusterFacts { backups: world.listing(), ..world.facts() }, NAMESPACE, spec)
    };
    let one = OperationSpec { alone: true, ..spec(OperationAction::Restore) };
    let both = OperationSpec { claims: vec!["data".into(), "log".into()], ..one.clone() };

    let mut world = running(PLAIN);
    assert_eq!(others(&world, &OperationSpec { replace: true, ..one.clone() }).unwrap(), ["log"]);
    for quiet in [
        one.clone(),
        OperationSpec { replace: true, ..both.clone() },
        OperationSpec { new_claim: Some("copy".into()), ..one.clone() },
    ] {
        assert_eq!(others(&world, &quiet), Ok(Vec::new()), "{quiet:?}");
    }

    let name = world.first().name;
    world.machine("a").remove(&name, None);
    assert_eq!(others(&world, &one).unwrap(), ["log"]);
    assert_eq!(others(&world, &both), Err(Refusal::Split(ObjectKey::new(NAMESPACE, "log"), data())));
}

#[test]
fn a_recovery_mixes_no_instants() {
    let log = ObjectKey::new(NAMESPACE, "log");
    for (class, refusal) in [(PLAIN, Refusal::Split(log.clone(), data())), (COPIED, Refusal::SplitStandby(log, data()))]
    {
        let mut world = running(class);
        let name = world.first().name;
        world.machine("a").remove(&name, None);
        assert_eq!(world.plan(&spec(OperationAction::Recover)), Err(refusal));
    }
}

#[test]
fn a_recovery_names_a_disk_that_has_returned() {
    let mut world = running(PLAIN);
    let writes = world.writes();
    let disk = std::mem::take(world.machine("a"));
    world.recover();
    world.settle();

    *world.machine("a") = disk;
    assert_eq!(world.plan(&spec(OperationAction::Recover)), Err(Refusal::EarlierDirectory(data(), "a".into())));
    world.request(OperationAction::Choose, |spec| spec.node = Some("a".into()));
    world.assert_runs_on("a", &writes);
}

#[test]
fn a_claim_reaches_no_volume_of_another_namespace() {
    let world = running(PLAIN);
    let mut facts = world.facts();
    let mut copied = facts.claim(&data()).unwrap().clone();
    copied.metadata.namespace = Some("other".into());
    facts.claims.push(copied);

    for action in [OperationAction::Backup, OperationAction::Move, OperationAction::Restore, OperationAction::Promote] {
        assert!(matches!(resolve(&facts, "other", &spec(action)), Err(Refusal::ForeignVolume(..))), "{action:?}");
    }
}

#[test]
fn a_status_of_another_namespace_changes_no_volume() {
    let mut world = running(PLAIN);
    let writes = world.writes();
    world.request(OperationAction::Restore, |spec| spec.replace = true);
    world.round(0.0);
    world.round(0.0);

    assert_eq!(world.store.operations[0].status.step, OperationStep::Preparing);
    world.store.operations[0].metadata.namespace = Some("other".into());
    world.assert_runs_on("a", &writes);
}

#[test]
fn a_retained_volume_comes_before_its_backup() {
    let mut world = running(Class { retains: true, ..PLAIN });
    let writes = world.writes();
    world.delete_claims();
    world.request(OperationAction::Restore, |_| ());
    world.assert_runs_on("a", &writes);
}

#[test]
fn a_class_fills_a_claim_that_is_created_again() {
    let mut world = running(Class { restores_on_create: true, ..PLAIN });
    world.delete_claims();
    world.create_claims();
    world.assert_runs_on("a", &world.backups[0].writes.clone());
}

#[test]
fn the_backup_of_a_blank_claim_hides_no_earlier_one() {
    let mut world = running(PLAIN);
    world.delete_claims();
    let last = world.backups.last().unwrap().entry.time;
    // Without a pod, nobody acknowledges the blank claim.
    world.store.cordoned.insert("a".into());

    // The second blank volume takes the place of the first.
    for _ in 0..2 {
        world.create_claims();
        world.settle();
        world.back_up(0.0);
        for replace in [false, true] {
            let plans = world.plan(&OperationSpec { replace, ..spec(OperationAction::Recover) }).unwrap();
            assert_eq!([&plans[0], &plans[1]].map(|plan| plan.source.time()), [Some(last); 2]);
        }
        world.delete_claims();
    }
}

#[test]
fn no_data_goes_to_a_node_that_the_class_excludes() {
    let world = running(COPIED);
    let mut facts = world.facts();
    facts.misfits.insert(data(), [("b".into(), Misfit { is_forbidden: true, reason: "no".into() })].into());
    assert_eq!(upkeep::standby_node(&facts, &facts.volumes, &[]).as_deref(), Ok("c"));

    let refusal = Refusal::Misfit(data(), "b".into(), "no".into());
    facts.claims[0].metadata.annotations = Some([("coracle.io/standby-node".into(), "b".into())].into());
    assert_eq!(upkeep::standby_node(&facts, &facts.volumes, &[]), Err(refusal.clone()));
    let moving = OperationSpec { node: Some("b".into()), ..spec(OperationAction::Move) };
    assert_eq!(resolve(&facts, NAMESPACE, &moving), Err(refusal));
}

#[test]
fn a_chosen_node_that_does_not_exist_is_refused_in_few_words() {
    let mut facts = running(COPIED).facts();
    let long = "0".repeat(140_000);
    for value in ["typo", "", &long] {
        facts.claims[0].metadata.annotations = Some([(upkeep::CHOSEN_NODE.into(), value.into())].into());
        let refusal = upkeep::standby_node(&facts, &facts.volumes, &[]).unwrap_err().to_string();
        assert!(refusal.contains("names no node") && refusal.len() < 400, "{refusal}");
    }
}
