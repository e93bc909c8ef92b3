//! Assigns names. Within a group, plural, singular and short names share one namespace, and kinds and list kinds
//! another. A name belongs to the definition whose status lists it until that definition is gone.

use std::collections::HashSet;

use apimachinery::meta::ObjectExt;
use serde_json::{Map, Value};

/// The names in `spec.names` or `status.acceptedNames`. Absent and empty are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CrdNames<'a> {
    plural: &'a str,
    singular: &'a str,
    short: Vec<&'a str>,
    kind: &'a str,
    list_kind: &'a str,
    categories: Vec<&'a str>,
}

/// A name that belongs to another definition, with the reason for the condition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NameConflict {
    pub reason: &'static str,
    pub message: String,
}

impl<'a> CrdNames<'a> {
    pub(crate) fn of(names: Option<&'a Value>) -> Self {
        let Some(names) = names else { return Self::default() };
        let texts = |field: &str| names.array_at(field).iter().filter_map(Value::as_str).collect();
        Self {
            plural: names.str_at("plural"),
            singular: names.str_at("singular"),
            short: texts("shortNames"),
            kind: names.str_at("kind"),
            list_kind: names.str_at("listKind"),
            categories: texts("categories"),
        }
    }

    /// The form in a status: plural name and kind are always present.
    pub(crate) fn to_value(&self) -> Value {
        let mut map = Map::new();
        map.insert("plural".to_owned(), self.plural.into());
        map.insert("kind".to_owned(), self.kind.into());
        for (field, name) in [("singular", self.singular), ("listKind", self.list_kind)] {
            if !name.is_empty() {
                map.insert(field.to_owned(), name.into());
            }
        }
        for (field, names) in [("shortNames", &self.short), ("categories", &self.categories)] {
            if !names.is_empty() {
                map.insert(field.to_owned(), names.clone().into());
            }
        }
        map.into()
    }
}

/// The names that other definitions of the group own.
#[derive(Default)]
pub(crate) struct TakenNames<'a> {
    resources: HashSet<&'a str>,
    kinds: HashSet<&'a str>,
}

impl<'a> TakenNames<'a> {
    pub(crate) fn add(&mut self, names: CrdNames<'a>) {
        self.resources.extend([names.plural, names.singular].into_iter().chain(names.short).filter(|n| !n.is_empty()));
        self.kinds.extend([names.kind, names.list_kind].into_iter().filter(|name| !name.is_empty()));
    }
}

fn in_use(name: &str) -> String {
    format!("{name:?} is already in use")
}

/// Accepts each wanted name that is free or already owned by this definition, and keeps the previous one otherwise. If
/// there are several conflicts, returns the last one.
pub(crate) fn accept<'a>(
    wanted: &CrdNames<'a>,
    had: &CrdNames<'a>,
    taken: &TakenNames<'_>,
) -> (CrdNames<'a>, Option<NameConflict>) {
    let mut accepted = CrdNames { categories: wanted.categories.clone(), ..had.clone() };
    let mut conflict = None;
    for (wanted, slot, taken, reason) in [
        (wanted.plural, &mut accepted.plural, &taken.resources, "PluralConflict"),
        (wanted.singular, &mut accepted.singular, &taken.resources, "SingularConflict"),
    ] {
        conflict = take(wanted, slot, taken, reason).or(conflict);
    }
    match short_names(wanted, had, taken) {
        None => accepted.short.clone_from(&wanted.short),
        short => conflict = short,
    }
    for (wanted, slot, taken, reason) in [
        (wanted.kind, &mut accepted.kind, &taken.kinds, "KindConflict"),
        (wanted.list_kind, &mut accepted.list_kind, &taken.kinds, "ListKindConflict"),
    ] {
        conflict = take(wanted, slot, taken, reason).or(conflict);
    }
    (accepted, conflict)
}

fn take<'a>(wanted: &'a str, slot: &mut &'a str, taken: &HashSet<&str>, reason: &'static str) -> Option<NameConflict> {
    if wanted != *slot && taken.contains(wanted) {
        return Some(NameConflict { reason, message: in_use(wanted) });
    }
    *slot = wanted;
    None
}

/// Short names are accepted all together or not at all.
fn short_names(wanted: &CrdNames<'_>, had: &CrdNames<'_>, taken: &TakenNames<'_>) -> Option<NameConflict> {
    let mut messages: Vec<String> = Vec::new();
    for name in wanted.short.iter().filter(|name| !had.short.contains(name) && taken.resources.contains(*name)) {
        let message = in_use(name);
        if !messages.contains(&message) {
            messages.push(message);
        }
    }
    (!messages.is_empty())
        .then(|| NameConflict { reason: "ShortNamesConflict", message: apimachinery::field::aggregate(&messages) })
}
