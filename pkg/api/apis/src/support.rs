//! Warns about fields that the API stores but no loop acts on. `api/schema/support.tsv` names them.

use std::collections::HashMap;
use std::sync::LazyLock;

use apimachinery::patch::TypeId;
use schema::{Type, TypeContainer};
use serde_json::Value;

const TABLE: &str = include_str!("../../../../api/schema/support.tsv");

/// A row of the table.
#[derive(Clone, Copy, Debug)]
struct TableRow {
    of: Type,
    field: &'static str,
    /// Empty if the row is about the whole field.
    value: &'static str,
    state: &'static str,
    note: &'static str,
}

fn rows() -> impl Iterator<Item = TableRow> {
    TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let mut columns = line.split('\t');
        let of = Type::by_name(&format!("io.k8s.api.{}", columns.next()?))?;
        let name = columns.next()?;
        let (field, value) = name.split_once('=').unwrap_or((name, ""));
        Some(TableRow { of, field, value, state: columns.next()?, note: columns.next().unwrap_or_default() })
    })
}

/// For each type, its unsupported rows and the fields that lead to such rows. A write looks at nothing else.
static SUSPECT: LazyLock<HashMap<TypeId, Vec<TableRow>>> = LazyLock::new(|| {
    let (mut found, mut others): (Vec<TableRow>, Vec<TableRow>) = rows().partition(|row| row.state == "unsupported");
    let mut suspect: HashMap<TypeId, Vec<TableRow>> = HashMap::new();
    while !found.is_empty() {
        found.into_iter().for_each(|row| suspect.entry(row.of.id()).or_default().push(row));
        // The status is not the client's to change.
        let leads_there = |row: &TableRow| {
            row.field != "status" && target(row).is_some_and(|target| suspect.contains_key(&target.id()))
        };
        (found, others) = others.into_iter().partition(leads_there);
    }
    suspect
});

fn target(row: &TableRow) -> Option<Type> {
    row.of.field(row.field)?.target()
}

/// Adds a warning for each unsupported field of an object, unless there already is one about it.
pub fn warn(type_: Type, object: &Value, warnings: &mut Vec<String>) {
    visit(type_, object, &String::new, warnings);
}

/// `path` returns the object's path with a dot at the end.
fn visit(type_: Type, object: &Value, path: &dyn Fn() -> String, warnings: &mut Vec<String>) {
    for row in SUSPECT.get(&type_.id()).into_iter().flatten() {
        let Some(value) = object.get(row.field) else { continue };
        let at = || format!("{}{}", path(), row.field);
        match (target(row).filter(|_| row.state != "unsupported"), value) {
            (Some(inner), Value::Array(items))
                if row.of.field(row.field).is_some_and(|f| f.container() == TypeContainer::List) =>
            {
                for (i, item) in items.iter().enumerate() {
                    visit(inner, item, &|| format!("{}[{i}].", at()), warnings);
                }
            }
            (Some(inner), value) => visit(inner, value, &|| at() + ".", warnings),
            (None, value) if row.value.is_empty() || value == row.value => {
                let start = at() + ": ";
                if !warnings.iter().any(|known| known.to_lowercase().starts_with(&start.to_lowercase())) {
                    warnings.push(format!("{start}not supported by Coracle: {}", row.note));
                }
            }
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use serde_json::json;

    use super::*;

    #[test]
    fn every_field_has_a_row() {
        let all: Vec<TableRow> = rows().collect();
        assert_eq!(all.len(), TABLE.lines().filter(|line| !line.starts_with('#')).count(), "a row names no type");
        for row in &all {
            assert!(row.of.field(row.field).is_some(), "{row:?} names no field");
            assert!(
                ["implemented", "dropped"].contains(&row.state) || row.state == "unsupported" && !row.note.is_empty(),
                "{row:?}"
            );
        }
        let inner = all.iter().filter(|row| row.state == "implemented" && row.note.is_empty()).filter_map(target);
        let types = all.iter().map(|row| row.of).chain(inner).filter(|of| of.name().starts_with("io.k8s.api."));
        let named: BTreeSet<(&str, &str)> = all.iter().map(|row| (row.of.name(), row.field)).collect();
        let fields = types.flat_map(|of| of.fields().map(move |field| (of.name(), field.name())));
        let missing: BTreeSet<_> = fields
            .filter(|field| !named.contains(field) && !["apiVersion", "kind", "metadata"].contains(&field.1))
            .collect();
        assert!(missing.is_empty(), "api/schema/support.tsv lacks {missing:?}");
    }

    #[test]
    fn the_manual_lists_all_unsupported_fields() {
        let mut by_note: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for row in rows().filter(|row| row.state == "unsupported") {
            let value = if row.value.is_empty() { String::new() } else { format!(": {}", row.value) };
            by_note.entry(row.note).or_default().push(format!("`{}.{}{value}`", row.of.short_name(), row.field));
        }
        let table: String =
            by_note.iter().map(|(note, fields)| ["| ", &fields.join(", "), " | ", note, " |\n"].concat()).collect();
        let manual = include_str!("../../../../docs/reference/features.md");
        assert!(manual.ends_with(&format!("|---|---|\n{table}")), "docs/reference/features.md must end with:\n{table}");
    }

    #[test]
    fn an_unsupported_field_gets_a_warning_with_its_path() {
        let volumes = json!([{"name": "a", "emptyDir": {}}, {"name": "b", "flexVolume": {"driver": "d"}}]);
        let deployment = json!({"spec": {"template": {"spec": {"volumes": volumes}}}});
        let mut warnings = Vec::new();
        warn(Type::lookup("apps", "v1", "Deployment").expect("a type"), &deployment, &mut warnings);
        let expected = "spec.template.spec.volumes[1].flexVolume: not supported by Coracle: nodes do not run FlexVolume drivers; use a CSI driver";
        assert_eq!(warnings, [expected]);
    }
}
