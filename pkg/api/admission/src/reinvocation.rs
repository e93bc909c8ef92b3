//! The second pass. If a webhook or policy changed the object, the built-in plugins run again, and so do webhooks and
//! policies with `reinvocationPolicy: IfNeeded` that ran before the change.

use std::collections::BTreeSet;

use serde_json::Value;

/// The state of an extension between the two passes over an object.
#[derive(Debug, Default)]
pub struct ReinvocationState {
    second: bool,
    /// Called since the last change, and to be called again after the next one.
    asked: BTreeSet<String>,
    due: BTreeSet<String>,
    /// The object after the first pass, if anyone needs to detect changes.
    left: Option<Value>,
}

impl ReinvocationState {
    /// Records that `id` was called and must be called again if the object changes later.
    pub fn asked(&mut self, id: &str) {
        self.asked.insert(id.to_owned());
    }

    /// Records that the object was changed.
    pub fn changed(&mut self) {
        self.due.append(&mut self.asked);
    }

    /// Returns true if `id` runs in this pass. The second pass only repeats earlier calls.
    pub fn is_due(&self, id: &str) -> bool {
        !self.second || self.due.contains(id)
    }

    /// 0 in the first pass, 1 in the second.
    pub fn round(&self) -> usize {
        self.second.into()
    }

    /// Ends the first pass.
    pub(crate) fn end(&mut self, object: &Value) {
        self.left = (!self.asked.is_empty()).then(|| object.clone());
    }

    /// Begins the second pass, with the object as built-in plugins and other extensions have changed it.
    pub(crate) fn begin_again(&mut self, object: &Value) {
        if self.left.take().is_some_and(|left| left != *object) {
            self.changed();
        }
        self.second = true;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extensions_run_again_after_later_changes() {
        let due =
            |pass: &ReinvocationState| ["a", "b", "c"].into_iter().filter(|id| pass.is_due(id)).collect::<String>();
        for (after, want) in [(json!(1), "a"), (json!(2), "ab")] {
            let mut pass = ReinvocationState::default();
            assert_eq!(due(&pass), "abc");
            pass.asked("a");
            pass.changed();
            pass.asked("b");
            pass.end(&json!(1));
            pass.begin_again(&after);
            assert_eq!(due(&pass), want);
        }
    }
}
