//! Facts that the typed kinds lack: merge rules and the fields of upstream's Go types, from `api/schema/*.tsv`.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::{Context, Result};

/// A row of `merge-rules.tsv`; a column with `-` is empty.
#[derive(Clone, Debug, Default)]
pub struct MergeRule {
    pub list_type: String,
    pub list_map_keys: String,
    pub map_type: String,
    pub struct_type: String,
    pub patch_strategy: String,
    pub patch_merge_key: String,
    pub default: String,
}

/// A field of an upstream Go type.
#[derive(Clone, Debug)]
pub struct GoField {
    /// The JSON name. It is empty if JSON inlines the fields of this one.
    pub name: String,
    /// The field number in protobuf, if any.
    pub number: Option<u32>,
    /// The type in the notation of `go-types.tsv`, with full names.
    pub type_: String,
    pub omitted: Omitted,
}

/// When JSON omits a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omitted {
    Never,
    /// Go's `omitempty`: empty strings, lists and maps, 0, false and nil pointers.
    Empty,
    /// Go's `omitzero`: also structs.
    Zero,
}

/// A JSON field with its path in protobuf, from the outermost message, and the type that declares it.
#[derive(Clone, Debug)]
pub struct ProtobufField {
    pub numbers: Vec<u32>,
    pub owner: String,
    pub field: GoField,
}

#[derive(Default)]
pub struct Facts {
    rules: HashMap<(String, String), MergeRule>,
    types: HashMap<String, Vec<GoField>>,
    /// Types that server-side apply treats as atomic.
    pub atomic_types: Vec<String>,
}

fn rows(path: &Path) -> Result<Vec<Vec<String>>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    let lines = text.lines().filter(|l| !l.starts_with('#') && !l.is_empty());
    Ok(lines.map(|l| l.split('\t').map(|c| if c == "-" { String::new() } else { c.to_owned() }).collect()).collect())
}

/// Returns the prefix of definition names: `core/v1` becomes `io.k8s.api.core.v1`.
fn classic_package(package: &str) -> String {
    match package.split_once('/') {
        Some(("meta", version)) => format!("io.k8s.apimachinery.pkg.apis.meta.{version}"),
        Some(("apiextensions", v)) => format!("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.{v}"),
        Some(("apiregistration", v)) => format!("io.k8s.kube-aggregator.pkg.apis.apiregistration.{v}"),
        Some((group, version)) => format!("io.k8s.api.{group}.{version}"),
        None => package.to_owned(),
    }
}

impl Facts {
    /// Reads the tables below `api/schema`.
    pub fn read(directory: &Path) -> Result<Self> {
        let mut facts = Self::default();
        for row in rows(&directory.join("merge-rules.tsv"))?.into_iter().skip(1) {
            let cell = |i: usize| row.get(i).cloned().unwrap_or_default();
            let definition = format!("{}.{}", classic_package(&row[0]), row[1]);
            facts.rules.insert(
                (definition, cell(2)),
                MergeRule {
                    list_type: cell(3),
                    list_map_keys: cell(4),
                    map_type: cell(5),
                    struct_type: cell(6),
                    patch_strategy: cell(7),
                    patch_merge_key: cell(8),
                    default: cell(9),
                },
            );
        }
        let mut current = String::new();
        for row in rows(&directory.join("go-types.tsv"))? {
            match &*row {
                [t, name] if t == "T" => {
                    current.clone_from(name);
                    facts.types.insert(name.clone(), Vec::new());
                }
                [f, name, number, type_, omitted] if f == "F" => {
                    let field = GoField {
                        name: name.clone(),
                        number: number.parse().ok(),
                        type_: full_type(&current, type_),
                        omitted: match &**omitted {
                            "empty" => Omitted::Empty,
                            "zero" => Omitted::Zero,
                            _ => Omitted::Never,
                        },
                    };
                    facts.types.entry(current.clone()).or_default().push(field);
                }
                _ => anyhow::bail!("go-types.tsv: {row:?}"),
            }
        }
        facts.atomic_types = rows(&directory.join("atomic-types.tsv"))?.into_iter().map(|r| r[0].clone()).collect();
        Ok(facts)
    }

    pub fn rule(&self, definition: &str, field: &str) -> Option<&MergeRule> {
        self.rules.get(&(definition.to_owned(), field.to_owned()))
    }

    /// Returns the JSON fields of a type.
    pub fn places(&self, definition: &str) -> BTreeMap<String, ProtobufField> {
        let mut places = BTreeMap::new();
        self.collect(definition, &[], &mut places);
        places
    }

    fn collect(&self, definition: &str, outer: &[u32], places: &mut BTreeMap<String, ProtobufField>) {
        for field in self.types.get(definition).into_iter().flatten() {
            let mut numbers: Vec<u32> = outer.iter().copied().chain(field.number).collect();
            if field.name.is_empty() {
                self.collect(field.type_.trim_start_matches(['*', '@']), &numbers, places);
                continue;
            }
            // The message around such a list has no other field.
            numbers.extend(field.type_.starts_with("()").then_some(1));
            let place = ProtobufField { numbers, owner: definition.to_owned(), field: field.clone() };
            places.insert(field.name.clone(), place);
        }
    }
}

/// Returns a field's type with the full name of a struct. `owner` is the type that has the field.
fn full_type(owner: &str, type_: &str) -> String {
    match type_.split_once('@') {
        Some((around, name)) if !name.contains('.') => {
            let package = owner.rsplit_once('.').map_or("", |(package, _)| package);
            format!("{around}@{package}.{name}")
        }
        _ => type_.to_owned(),
    }
}
