//! Events for pods about their volumes, in upstream's words.

use volume_binding::CsiSource;

use super::attachment::Attachment;
use crate::volume::EventNote;

/// The Event for a change of an attachment.
pub fn news(old: Option<&Attachment>, new: Option<&Attachment>) -> Option<EventNote> {
    // An earlier process has reported what was already so when this one started.
    let (old, new) = old.zip(new)?;
    if new.is_attached() && !old.is_attached() {
        let text = format!("AttachVolume.Attach succeeded for volume \"{}\" ", new.volume());
        return Some(EventNote::normal("SuccessfulAttachVolume", text));
    }
    let fault = new.fault().filter(|fault| old.fault() != Some(fault))?;
    Some(failed(new.volume(), &fault.message))
}

pub fn failed(volume: &str, why: &str) -> EventNote {
    EventNote::warning("FailedAttachVolume", format!("AttachVolume.Attach failed for volume \"{volume}\" : {why}"))
}

/// The driver's attacher does not answer.
pub fn missed(volume: &str, CsiSource { driver, volume_handle }: &CsiSource) -> EventNote {
    let why =
        format!("timed out waiting for external-attacher of {driver} CSI driver to attach volume {volume_handle}");
    failed(volume, &why)
}

/// Another node has the volume, for these pods or for some that are gone.
pub fn refused(volume: &str, users: &[compact_str::CompactString]) -> EventNote {
    let why = match users {
        [] => "Volume is already exclusively attached to one node and can't be attached to another".to_owned(),
        users => format!("Volume is already used by pod(s) {}", users.join(", ")),
    };
    EventNote::warning("FailedAttachVolume", format!("Multi-Attach error for volume \"{volume}\" {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn attachment(status: Value) -> Attachment {
        let spec = json!({ "attacher": "d", "nodeName": "n", "source": { "persistentVolumeName": "pv" } });
        serde_json::from_value(json!({ "metadata": { "name": "x" }, "spec": spec, "status": status })).unwrap()
    }

    #[test]
    fn pods_hear_of_success_and_of_each_failed_try() {
        let failed = |time: &str| {
            attachment(json!({ "attached": false, "attachError": { "time": time, "message": "no disk" } }))
        };
        let waiting = attachment(json!({ "attached": false }));
        let done = attachment(json!({ "attached": true }));
        let text = "AttachVolume.Attach failed for volume \"pv\" : no disk";
        let success = "AttachVolume.Attach succeeded for volume \"pv\" ";
        for (old, new, expected) in [
            (&waiting, &done, Some(success)),
            (&failed("1"), &done, Some(success)),
            (&done, &done, None),
            (&waiting, &failed("1"), Some(text)),
            (&failed("1"), &failed("1"), None),
            (&failed("1"), &failed("2"), Some(text)),
            (&failed("1"), &waiting, None),
        ] {
            assert_eq!(news(Some(old), Some(new)).map(|note| note.text).as_deref(), expected, "{old:?} {new:?}");
        }
        assert!(news(None, Some(&done)).is_none() && news(Some(&done), None).is_none());
    }

    #[test]
    fn people_learn_what_a_volume_waits_for() {
        let text = "Multi-Attach error for volume \"pv\" Volume is already exclusively attached to one node and can't be attached to another";
        assert_eq!(refused("pv", &[]).text, text);
        let text = "Multi-Attach error for volume \"pv\" Volume is already used by pod(s) a, b";
        assert_eq!(refused("pv", &["a".into(), "b".into()]).text, text);
        let csi = CsiSource { driver: "d.example".into(), volume_handle: "h".into() };
        let text = "AttachVolume.Attach failed for volume \"pv\" : timed out waiting for external-attacher of d.example CSI driver to attach volume h";
        assert_eq!(missed("pv", &csi).text, text);
    }
}
