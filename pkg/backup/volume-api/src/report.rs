//! What users learn about a volume's copies: the conditions of its claim, and the problems in `coracle status`.

use apimachinery::duration::human_duration;
use apimachinery::stored_time::is_in_future;
use apimachinery::time::format;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaimCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::data_report;
use crate::job::CopyMethod;
use crate::record::{CompleteCopy, CopyState};
use crate::volume::{BACKUP_CHOICE, LocalVolume};

const BACKED_UP: &str = "BackedUp";
const STANDBY_COPY: &str = "StandbyCopy";
const WRITES_LOST: &str = "WritesLost";
/// The types of [`conditions`].
pub const CONDITIONS: [&str; 3] = [BACKED_UP, STANDBY_COPY, WRITES_LOST];

/// Such as `4m10s`.
pub fn age(time: Timestamp, now: Timestamp) -> String {
    human_duration(now.duration_since(time).as_secs().max(0))
}

/// Such as `4m10s old`.
pub fn describe_age(time: Timestamp, now: Timestamp) -> String {
    if is_in_future(time, now) {
        "of unknown age, because a clock was wrong".to_owned()
    } else {
        format!("{} old", age(time, now))
    }
}

fn describe(what: &str, copy: &CompleteCopy) -> String {
    let place = if copy.node.is_empty() { String::new() } else { format!(" on {}", copy.node) };
    match copy.method {
        CopyMethod::Frozen => {
            format!("The last {what}{place} shows {}; the pods paused for {} ms", format(copy.time), copy.pause_millis)
        }
        CopyMethod::Live => format!("The last {what}{place} began at {}, while the pods ran", format(copy.time)),
    }
}

fn condition(kind: &str, is_true: bool, reason: &str, message: String) -> PersistentVolumeClaimCondition {
    PersistentVolumeClaimCondition {
        type_: kind.to_owned(),
        status: if is_true { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        ..PersistentVolumeClaimCondition::default()
    }
}

/// Its `lastProbeTime` is the instant of the last complete copy.
fn copy_condition(
    kind: &str,
    what: &str,
    state: &CopyState,
    is_overdue: bool,
) -> Option<PersistentVolumeClaimCondition> {
    let last = state.last.as_ref().map(|copy| describe(what, copy));
    let mut condition = match &state.failure {
        Some(failure) => {
            let last = last.unwrap_or_else(|| format!("There is no {what}"));
            condition(kind, false, "Failed", format!("{}. {last}", failure.message))
        }
        None if is_overdue => condition(kind, false, "Overdue", last?),
        None => condition(kind, true, "Complete", last?),
    };
    let second = state.last.as_ref().and_then(|copy| Timestamp::from_second(copy.time.as_second()).ok());
    condition.last_probe_time = second.map(Time);
    Some(condition)
}

/// Whether the volume should have a backup, and has none.
pub fn lacks_backup(volume: &LocalVolume) -> bool {
    volume.record.backup.is_expected && volume.record.backup.last.is_none()
}

fn backup_problem(volume: &LocalVolume, now: Timestamp) -> Option<String> {
    let state = &volume.record.backup;
    if let Some(failure) = &state.failure {
        return Some(format!("its backup fails: {}", failure.message));
    }

    let advice = match &volume.record.progress {
        Some(progress) => format!("its node is {}", progress.activity),
        None => "`coracle backup now` makes one".to_owned(),
    };
    if state.has_old_destination {
        return Some(format!("it has no backup for the new bucket or recovery key yet; {advice}"));
    }
    // A backup is no remedy for a volume that began empty by mistake.
    if lacks_backup(volume) && !volume.record.beginning.is_blank() {
        return Some(format!("it is without a backup; {advice}"));
    }

    let age = describe_age(state.last_time(now)?, now);
    (now > state.overdue_at?).then(|| format!("its backup is overdue, and the last one is {age}; {advice}"))
}

fn objects_problem(volume: &LocalVolume) -> Option<String> {
    let why = volume.record.objects_state.failure.as_ref().filter(|_| volume.record.backup.is_expected)?;
    Some(format!("its last backup lacks the objects of its namespace: {why}; `coracle backup now` tries again"))
}

/// From this time on, the last standby copy is too old. A copy that is as far in the future counts as too old already.
fn standby_overdue_at(volume: &LocalVolume, now: Timestamp) -> Option<Timestamp> {
    let time = volume.record.standby.last_time(now)?;
    let age_max = volume.standby_settings()?.ok()?.age_max();
    if time > now.checked_add(age_max).ok()? { Some(Timestamp::MIN) } else { time.checked_add(age_max).ok() }
}

/// The next time at which the [`conditions`] change although the record does not.
pub fn next_overdue(volume: &LocalVolume, now: Timestamp) -> Option<Timestamp> {
    [volume.record.backup.overdue_at, standby_overdue_at(volume, now)]
        .into_iter()
        .flatten()
        .filter(|it| *it > now)
        .min()
}

pub fn conditions(volume: &LocalVolume, now: Timestamp) -> Vec<PersistentVolumeClaimCondition> {
    let record = &volume.record;
    let has_come = |time: Option<Timestamp>| time.is_some_and(|time| time <= now);
    let backup = match record.is_excluded {
        true => Some(condition(BACKED_UP, false, "Excluded", format!("The PVC {}", record.exclusion()))),
        false if lacks_backup(volume) && record.backup.failure.is_none() => {
            Some(condition(BACKED_UP, false, "NoBackup", "The volume has no backup yet".to_owned()))
        }
        false => copy_condition(BACKED_UP, "backup", &record.backup, has_come(record.backup.overdue_at)),
    };
    let standby =
        copy_condition(STANDBY_COPY, "standby copy", &record.standby, has_come(standby_overdue_at(volume, now)));
    let lost = record.writes_lost.clone().map(|message| condition(WRITES_LOST, true, "Promoted", message));
    let data =
        data_report::conditions(volume).into_iter().map(|(kind, reason, text)| condition(kind, true, reason, text));
    let search = data_report::open_search(volume).map(|(kind, reason, text)| PersistentVolumeClaimCondition {
        status: "Unknown".to_owned(),
        ..condition(kind, false, reason, text)
    });
    [backup, standby, lost, search].into_iter().flatten().chain(data).collect()
}

fn last_backup_problem(volume: &LocalVolume) -> Option<String> {
    let LocalVolume { name, claim, node, record, .. } = volume;
    let failure = record.backup.failure.as_ref().filter(|_| volume.awaits_last_backup())?;
    Some(format!(
        "deleted PVC {claim}: its last backup fails: {}. Its data stays on {node} meanwhile; \
         `kubectl annotate pv {name} {BACKUP_CHOICE}=none` gives that backup up",
        failure.message
    ))
}

pub fn problems(volume: &LocalVolume, now: Timestamp) -> Vec<String> {
    if !volume.is_bound() {
        return Vec::from_iter(last_backup_problem(volume));
    }
    let record = &volume.record;
    if let Some(text) = data_report::went_back(&[volume]) {
        // Its copies fail or grow old only for that reason.
        return vec![text];
    }

    let mut problems = data_report::problems(volume);
    problems.extend(backup_problem(volume, now).or_else(|| objects_problem(volume)));
    problems
        .extend(record.standby.failure.iter().map(|failure| format!("its standby copy fails: {}", failure.message)));
    if let Some(time) = record.standby.last_time(now)
        && standby_overdue_at(volume, now).is_some_and(|limit| now > limit)
    {
        problems.push(format!("its standby copy is {}", describe_age(time, now)));
    }
    if record.writes_lost.is_some() {
        let claim = &volume.claim;
        problems.push(format!(
            "a promotion has lost writes; see its conditions, then run `coracle volume acknowledge -n {} {}`",
            claim.namespace, claim.name
        ));
    }
    problems.into_iter().map(|problem| format!("claim {}: {problem}", volume.claim)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::example;

    #[test]
    fn a_volume_without_a_recent_backup_has_a_problem() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut volume = example("db", None);
        assert!(problems(&volume, at(0)).is_empty(), "backups are off");

        volume.record.backup.is_expected = true;
        assert!(problems(&volume, at(0))[0].starts_with("claim shop/db: it is without a backup"));
        assert_eq!(conditions(&volume, at(0))[0].status, "False");

        volume.record.backup.succeed(at(0), CompleteCopy::default());
        volume.record.backup.overdue_at = Some(at(200));
        assert!(problems(&volume, at(200)).is_empty());
        assert!(problems(&volume, at(300))[0].contains("overdue, and the last one is 5m old"));
    }

    #[test]
    fn a_copy_that_is_too_old_is_not_green() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut volume = example("db", Some(r#"{"standbyInterval": "1m"}"#));
        volume.record.standby.succeed(at(0), CompleteCopy::default());
        volume.record.backup.succeed(at(0), CompleteCopy::default());
        volume.record.backup.overdue_at = Some(at(500));

        let statuses = |now| conditions(&volume, at(now)).into_iter().map(|it| it.status).collect::<Vec<_>>();
        assert_eq!([239, 240, 500].map(statuses), [["True", "True"], ["True", "False"], ["False", "False"]]);
        assert_eq!([0, 240, 500].map(|now| next_overdue(&volume, at(now))), [Some(at(240)), Some(at(500)), None]);
    }

    #[test]
    fn the_clock_of_a_node_does_not_change_the_age_of_a_copy() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut volume = example("db", Some(r#"{"standbyInterval": "1m"}"#));
        for wrong in [-9000, 9000] {
            volume.record.standby.succeed(at(0), CompleteCopy { time: at(wrong), ..CompleteCopy::default() });
            assert!(problems(&volume, at(200)).is_empty());
            assert_eq!(problems(&volume, at(300)), ["claim shop/db: its standby copy is 5m old"]);
        }
    }

    #[test]
    fn a_copy_from_the_future_hides_no_alarm() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut volume = example("db", Some(r#"{"standbyInterval": "1m"}"#));
        volume.record.standby.succeed(at(9000), CompleteCopy { time: at(9001), ..CompleteCopy::default() });
        assert_eq!(conditions(&volume, at(0))[0].reason.as_deref(), Some("Overdue"));
        assert!(problems(&volume, at(1))[0].contains("its standby copy is of unknown age"));
    }

    #[test]
    fn a_long_failure_is_shortened() {
        let mut volume = example("db", None);
        volume.record.backup.fail(Timestamp::UNIX_EPOCH, &"\u{1}".repeat(300_000));
        assert!(serde_json::to_string(&volume.record).unwrap().len() < 16_000);
    }

    #[test]
    fn a_failure_does_not_hide_the_last_copy() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut volume = example("db", Some(r#"{"standbyInterval": "1m"}"#));
        assert!(conditions(&volume, at(0)).is_empty());
        volume.record.standby.succeed(at(0), CompleteCopy { time: at(5), node: "b".into(), ..CompleteCopy::default() });
        assert_eq!(conditions(&volume, at(0))[0].status, "True");
        assert!(problems(&volume, at(245)).is_empty());
        assert_eq!(problems(&volume, at(305)), ["claim shop/db: its standby copy is 5m old"]);
        volume.record.standby.fail(at(60), "the disk is full");
        let [condition] = &conditions(&volume, at(0))[..] else { panic!("one condition") };
        assert_eq!((&*condition.status, &condition.last_probe_time), ("False", &Some(Time(at(5)))));
        assert_eq!(
            condition.message.as_deref(),
            Some("the disk is full. The last standby copy on b shows 1970-01-01T00:00:05Z; the pods paused for 0 ms")
        );
    }
}
