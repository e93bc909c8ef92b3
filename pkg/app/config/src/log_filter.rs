//! The values of `--log-level`: their check, and the name `coracle`, which stands for the crates in `pkg/app`.

use anyhow::{anyhow, ensure};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The targets that filters may name, with those of the log. Targets are prefixes, so `cli` alone would match `client`.
const ALIASES: [(&str, &str); 4] = [
    ("coracle::agent", "agent"),
    ("coracle::commands::", "cli::"),
    ("coracle::server", "server"),
    ("coracle::system::", "host::"),
];

/// A word that is no level names a module. Without a level beside it, that would turn the rest of the log off.
pub fn check(filter: &str) -> anyhow::Result<()> {
    let mut words = filter.split(',').map(str::trim).filter(|directive| !directive.contains('='));
    let is_level = |word: &str| !word.is_empty() && word.parse::<LevelFilter>().is_ok();
    ensure!(
        filter.contains('=') && words.clone().all(str::is_empty) || words.any(is_level),
        "--log-level {filter:?} has no level; give error, warn, info or debug, or a filter such as info,kubelet=debug"
    );
    EnvFilter::try_new(expand(filter)).map(drop).map_err(|why| anyhow!("--log-level {filter:?}: {why}"))
}

/// The filter for a server or an agent. They need a log to report that theirs is wrong.
pub fn or_default(filter: &str) -> String {
    check(filter).map_or("info", |()| filter).to_owned()
}

/// Adds a directive for each crate that a directive for `coracle` or one of its modules means.
pub fn expand(filter: &str) -> String {
    let filter = crate::parsers::trim_items(filter);
    let mut directives: Vec<&str> = filter.split(',').filter(|directive| directive.starts_with("coracle")).collect();
    // The most specific one comes last, and wins.
    directives.sort_by_key(|directive| target_of(directive).len());
    let mut expanded = filter.clone();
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
    fn a_filter_that_would_turn_the_log_off_is_refused() {
        for good in ["info", "WARN", "off", "kubelet=debug", "info, kubelet=debug", "info,kubelet", "info,"] {
            assert!(super::check(good).is_ok(), "{good}");
        }
        for wrong in ["warning", "debg", "", "warning,kubelet=debug", "kubelet=debg"] {
            assert!(super::check(wrong).is_err() && super::or_default(wrong) == "info", "{wrong}");
        }
    }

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
