//! The name `coracle` in `--log-level`, which stands for the crates in `pkg/app`.

/// The targets that filters may name, with those of the log. Targets are prefixes, so `cli` alone would match `client`.
const ALIASES: [(&str, &str); 4] = [
    ("coracle::agent", "agent"),
    ("coracle::commands::", "cli::"),
    ("coracle::server", "server"),
    ("coracle::system::", "host::"),
];

/// Adds a directive for each crate that a directive for `coracle` or one of its modules means.
pub fn expand(filter: &str) -> String {
    let mut directives: Vec<&str> = filter.split(',').filter(|directive| directive.starts_with("coracle")).collect();
    // The most specific one comes last, and wins.
    directives.sort_by_key(|directive| target_of(directive).len());
    let mut expanded = filter.to_owned();
    for directive in directives {
        let named = target_of(directive);
        for (alias, target) in ALIASES {
            if alias.starts_with(named) || named.starts_with(alias) {
                expanded += &format!(",{target}{}", &directive[named.len().min(alias.len())..]);
            }
        }
    }
    expanded
}

fn target_of(directive: &str) -> &str {
    directive.split(['=', '[']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_filter_for_coracle_reaches_its_crates() {
        for (filter, added) in [
            ("info,kubelet=debug", ""),
            ("warn,coracle=info", ",agent=info,cli::=info,server=info,host::=info"),
            ("coracle::server::keys=debug,coracle::system=off", ",host::=off,server::keys=debug"),
        ] {
            assert_eq!(super::expand(filter), format!("{filter}{added}"));
        }
    }
}
