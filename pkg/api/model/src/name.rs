//! Static names for kinds that are defined at run time.

use std::collections::HashSet;

use parking_lot::Mutex;

static NAMES: Mutex<Option<HashSet<&'static str>>> = Mutex::new(None);

/// Returns the name as a static string, so that names of custom kinds are compared and copied like constants. Each is
/// leaked once: they are few and short (Kubernetes allows 63 characters, 253 for a group).
pub fn name(text: &str) -> &'static str {
    let mut names = NAMES.lock();
    let names = names.get_or_insert_with(HashSet::new);
    if let Some(known) = names.get(text) {
        return known;
    }
    let kept: &'static str = Box::leak(text.into());
    names.insert(kept);
    kept
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_is_stored_once() {
        let text = String::from("widgets");
        assert_eq!(super::name(&text), "widgets");
        assert!(std::ptr::eq(super::name("widgets"), super::name(&text)));
    }
}
