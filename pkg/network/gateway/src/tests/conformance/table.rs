//! No published behaviour is forgotten, and every name leads to a case.

use std::collections::BTreeSet;

use super::ALL;

const TABLE: &str = include_str!("table.tsv");
/// The tests of the core profiles GATEWAY-HTTP and GATEWAY-GRPC, and of Ingress.
const CORE: &str = include_str!("core.txt");

#[test]
fn every_core_behaviour_has_a_case() {
    let lines = || TABLE.lines().filter(|line| !line.starts_with("# "));
    let split = |line: &'static str| line.split_once('\t').unwrap_or_else(|| panic!("no tab in {line:?}"));
    let rows: Vec<_> = lines().filter(|line| !line.starts_with('#')).map(split).collect();
    let named: BTreeSet<_> = rows.iter().map(|row| row.0).collect();
    assert_eq!(named.len(), rows.len(), "a name comes twice");
    let missing: Vec<_> = CORE.lines().filter(|name| !named.contains(name)).collect();
    assert_eq!(missing, [""; 0], "core behaviours without a row");
    let cases: BTreeSet<_> = ALL.iter().copied().flatten().map(|case| case.name).collect();
    assert_eq!(cases.len(), ALL.iter().copied().flatten().count(), "a case comes twice");
    let own = lines().filter_map(|line| line.strip_prefix("#own\t"));
    let in_table: BTreeSet<_> = rows.iter().map(|row| row.1).chain(own).collect();
    assert_eq!(in_table, cases, "the table and the cases differ");
}
