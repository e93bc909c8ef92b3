//! Tables of cases for server-side apply: the cases are in `*.yaml`, and `table` describes their format.

mod overlay;
mod properties;
mod schema;
mod sets;
mod table;

/// Tables of cases.
const TABLES: [(&str, &str); 6] = [
    ("ownership", include_str!("ownership.yaml")),
    ("conflicts", include_str!("conflicts.yaml")),
    ("removal", include_str!("removal.yaml")),
    ("lists", include_str!("lists.yaml")),
    ("updates", include_str!("updates.yaml")),
    ("migration", include_str!("migration.yaml")),
];
