//! The installation of 0.5.0 has put `CORACLE_DEFAULT_RUNTIME=crun` into the service's variables, where it still is. Since
//! then, crun may have left with another package, or the user may have named another containerd. Such a machine must start.
//!
//! This is no numbered step, because the installer checks the settings before any step has run.

/// Whether the default runtime counts only where it can be used. clap cannot tell the source of the value, because a
/// server parses its options again with all of them as flags.
pub fn is_only_preferred(default_runtime: Option<&str>) -> bool {
    is_from_installation(default_runtime, std::env::var("CORACLE_DEFAULT_RUNTIME").ok().as_deref())
}

fn is_from_installation(default_runtime: Option<&str>, variable: Option<&str>) -> bool {
    default_runtime == Some("crun") && variable == default_runtime
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_crun_from_the_variable_may_be_passed_over() {
        assert!(is_from_installation(Some("crun"), Some("crun")));
        for (runtime, variable) in [("crun", None), ("runsc", Some("runsc")), ("runsc", Some("crun"))] {
            assert!(!is_from_installation(Some(runtime), variable), "{runtime} with {variable:?}");
        }
    }
}
