//! A permission that was revoked since a backup must not return as a side effect of recovering something else.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::application::anchor;
use super::goal::UndoGoal;
use super::helm;
use super::objects::{NAMESPACE, ObjectName, ObjectSet};

const BINDINGS: [&str; 2] = ["rolebinding", "clusterrolebinding"];

/// Whether a missing or changed object of the goal stays as it is until the user names it.
pub fn returns_only_by_name(goal: &UndoGoal, live: &ObjectSet, name: &ObjectName, saved: &Value) -> bool {
    let grants = match name.kind.as_str() {
        kind if BINDINGS.contains(&kind) => !saved.array_at("subjects").iter().all(|it| returns_too(live, name, it)),
        "role" | "clusterrole" => is_bound(live, name),
        _ => false,
    };
    // A release is the owner of its permissions, and has them in each of its revisions.
    let is_part_of_release = helm::release_of(saved).is_some_and(|release| {
        let is_named = goal.application.has_name(&release) || goal.application.name.kind == NAMESPACE;
        let goes_back = is_named && goal.takes_back(&release);
        goes_back || anchor(live, &release).is_none()
    });
    grants && !is_part_of_release && !goal.application.has_name(name) && has_gone_on(goal, live)
}

/// Whether the user has kept what the goal names. If that was deleted, its permissions went with it.
fn has_gone_on(goal: &UndoGoal, live: &ObjectSet) -> bool {
    let name = &goal.application.name;
    if name.kind == NAMESPACE {
        return live.get(name).map(Value::uid) == goal.application.objects.get(name).map(Value::uid);
    }
    goal.rewinds() && goal.copied_from.is_none() && anchor(live, name).is_some()
}

/// Whether the subject is a ServiceAccount that this recovery creates. Nobody has a token for that.
fn returns_too(live: &ObjectSet, binding: &ObjectName, subject: &Value) -> bool {
    let namespace = subject["namespace"].as_str().unwrap_or(&binding.namespace);
    let account = live.get(&ObjectName::new(namespace, "serviceaccount", subject.str_at("name")));
    subject.kind() == "ServiceAccount" && account.is_none_or(import::managers::is_unfinished)
}

/// Whether a binding that exists would grant this role at once.
fn is_bound(live: &ObjectSet, role: &ObjectName) -> bool {
    live.all().any(|(name, saved)| {
        let reference = &saved.object["roleRef"];
        BINDINGS.contains(&name.kind.as_str())
            && ["", name.namespace.as_str()].contains(&role.namespace.as_str())
            && reference.kind().eq_ignore_ascii_case(&role.kind)
            && reference["name"] == role.name.as_str()
    })
}
