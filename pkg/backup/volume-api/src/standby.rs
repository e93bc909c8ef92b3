//! The settings of standby copies, and the rules for their promotion.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::duration::parse_go_duration;
use apimachinery::json;
use apimachinery::stored_time::is_in_future;
use jiff::Timestamp;

use crate::record::NodeLoss;

/// Parameters of a StorageClass. Its volumes get them as JSON in the annotation [`failover::storage::STANDBY`].
pub const INTERVAL: &str = "standbyInterval";
const PROMOTE_AFTER: &str = "promoteAfter";
const MAX_LOSS: &str = "maxLoss";
pub const PARAMETERS: [&str; 3] = [INTERVAL, PROMOTE_AFTER, MAX_LOSS];
/// Each copy freezes the pods and writes to the store.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbySettings {
    pub interval: Duration,
    /// `None` leaves promotions to a person.
    pub automatic: Option<AutomaticPromotion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutomaticPromotion {
    /// From the loss of the node. A machine that only reboots loses nothing.
    pub after: Duration,
    /// The greatest age of the copy at that loss.
    pub max_loss: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum StandbySettingsError {
    #[error("the settings of the standby copy are no JSON object of texts: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{0:?} is no setting of standby copies")]
    Unknown(String),
    #[error("{0} is {1:?}, which is no duration between 0s and a year, such as 5m")]
    Duration(&'static str, String),
    #[error("{INTERVAL} must be set, to 10s or more")]
    Interval,
    #[error("{PROMOTE_AFTER} and {MAX_LOSS} need each other")]
    Incomplete,
    #[error("{MAX_LOSS} must be longer than {INTERVAL}, or most copies would be too old")]
    MaxLoss,
}

impl StandbySettings {
    /// The annotation for the volumes of a class. `None` if the class has none of the parameters.
    pub fn annotation_for(parameters: &BTreeMap<String, String>) -> Result<Option<String>, StandbySettingsError> {
        let own: BTreeMap<_, _> = parameters.iter().filter(|(key, _)| PARAMETERS.contains(&key.as_str())).collect();
        if own.is_empty() {
            return Ok(None);
        }
        let text = serde_json::to_string(&own)?;
        Self::parse(&text).map(|_| Some(text))
    }

    pub fn parse(annotation: &str) -> Result<Self, StandbySettingsError> {
        let all: BTreeMap<String, String> = json::from_str(annotation)?;
        if let Some(key) = all.keys().find(|key| !PARAMETERS.contains(&key.as_str())) {
            return Err(StandbySettingsError::Unknown(key.clone()));
        }
        let duration = |key: &'static str| {
            let parse = |text: &String| {
                let duration =
                    parse_go_duration(text).and_then(|nanos| nanos.try_into().ok()).map(Duration::from_nanos);
                duration
                    .filter(|it| *it <= DURATION_MAX)
                    .ok_or_else(|| StandbySettingsError::Duration(key, text.clone()))
            };
            all.get(key).map(parse).transpose()
        };
        let interval = duration(INTERVAL)?.filter(|it| *it >= INTERVAL_MIN).ok_or(StandbySettingsError::Interval)?;
        let automatic = match (duration(PROMOTE_AFTER)?, duration(MAX_LOSS)?) {
            (None, None) => None,
            (Some(_), Some(max_loss)) if max_loss <= interval => return Err(StandbySettingsError::MaxLoss),
            (Some(after), Some(max_loss)) => Some(AutomaticPromotion { after, max_loss }),
            _ => return Err(StandbySettingsError::Incomplete),
        };
        Ok(Self { interval, automatic })
    }

    /// An older copy is a problem.
    pub fn age_max(&self) -> Duration {
        self.automatic.map_or(self.interval * 3 + Duration::from_secs(60), |automatic| automatic.max_loss)
    }
}

/// Why a volume of a lost node is not promoted now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromotionObstacle {
    #[error("its class leaves that to a person")]
    Manual,
    #[error("its pod has no permit, and may still run")]
    NoPermit,
    #[error("the copy is older than {MAX_LOSS} allows")]
    TooOld,
    #[error("a clock was wrong, so the age of the copy is unknown")]
    UnknownAge,
    #[error("the cluster was restored, and not all nodes have reported since")]
    Restored,
    /// These two pass by themselves.
    #[error("its delay has not passed")]
    Delay(Duration),
    #[error("the permit of its pod has not ended")]
    Running,
}

impl StandbySettings {
    /// `is_fenced`: the pods of `loss` have left the node's permits, and no other pod is bound to that node.
    pub fn may_promote(
        &self,
        time: Timestamp,
        loss: &NodeLoss,
        is_fenced: bool,
        now: Timestamp,
    ) -> Result<(), PromotionObstacle> {
        let automatic = self.automatic.ok_or(PromotionObstacle::Manual)?;
        let between = |from, to: Timestamp| Duration::try_from(to.duration_since(from)).unwrap_or_default();
        let left = automatic.after.saturating_sub(between(loss.since, now));
        match () {
            () if loss.permits.is_empty() && !loss.was_unused => Err(PromotionObstacle::NoPermit),
            () if is_in_future(time, loss.since) => Err(PromotionObstacle::UnknownAge),
            () if between(time, loss.since) > automatic.max_loss => Err(PromotionObstacle::TooOld),
            () if !left.is_zero() => Err(PromotionObstacle::Delay(left)),
            () if !is_fenced => Err(PromotionObstacle::Running),
            () => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTOMATIC: &str = r#"{"standbyInterval": "1m", "promoteAfter": "5m", "maxLoss": "10m"}"#;

    #[test]
    fn wrong_settings_are_named() {
        for (text, expected) in [
            (r#"{"standbyInterval": "5 minutes"}"#, "no duration"),
            (r#"{"standbyInterval": "-5m"}"#, "no duration"),
            (r#"{"standbyInterval": "1s"}"#, "10s or more"),
            (r#"{"promoteAfter": "1m", "maxLoss": "1m"}"#, "must be set"),
            (r#"{"standbyInterval": "1m", "promoteAfter": "1m"}"#, "need each other"),
            (r#"{"standbyInterval": "1m", "promoteAfter": "1m", "maxLoss": "1m"}"#, "must be longer"),
            (r#"{"standbyInterval": "1m", "maxloss": "1m"}"#, "is no setting"),
            ("true", "no JSON object"),
        ] {
            let error = StandbySettings::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert_eq!(StandbySettings::annotation_for(&[("nodePath".into(), "/a".into())].into()).unwrap(), None);
    }

    #[test]
    fn a_promotion_needs_the_class_a_permit_a_young_copy_and_time() {
        let at = |minute: i64| Timestamp::from_second(minute * 60).unwrap();
        let automatic = StandbySettings::parse(AUTOMATIC).unwrap();
        let manual = StandbySettings { automatic: None, ..automatic };
        let permitted = NodeLoss { since: at(100), permits: vec!["uid".into()], was_unused: false };
        let unpermitted = NodeLoss { permits: Vec::new(), ..permitted.clone() };
        for (settings, copy, loss, is_fenced, now, expected) in [
            (automatic, 90, &permitted, true, 105, Ok(())),
            (automatic, 90, &permitted, true, 900, Ok(())),
            (manual, 99, &permitted, true, 105, Err(PromotionObstacle::Manual)),
            (automatic, 99, &unpermitted, true, 105, Err(PromotionObstacle::NoPermit)),
            (automatic, 500, &permitted, true, 900, Err(PromotionObstacle::UnknownAge)),
            (automatic, 89, &permitted, true, 105, Err(PromotionObstacle::TooOld)),
            (automatic, 99, &permitted, true, 104, Err(PromotionObstacle::Delay(Duration::from_secs(60)))),
            (automatic, 99, &permitted, false, 105, Err(PromotionObstacle::Running)),
        ] {
            assert_eq!(settings.may_promote(at(copy), loss, is_fenced, at(now)), expected);
        }
    }
}
