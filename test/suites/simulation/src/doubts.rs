//! Writes of the loops whose outcome their loop did not learn in time.
//!
//! As in Kubernetes, such a write may take effect after the loop has made another one in its place. A Job may then run a
//! pod too many, and a node may get more pods than fit. So the checks for that hold only in runs without a doubt.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{Happening, Record};

/// A write that is answered within this time has not been overtaken.
pub const PROMPT: Duration = Duration::from_secs(1);

/// Whether a creation at a path with this part is in doubt. After a pause, all are, because a loop may act on what it
/// had read before.
pub fn exist(records: &[Record], part: &str) -> bool {
    let mut open = HashMap::new();
    for Record { at, what, .. } in records {
        match what {
            Happening::Paused => return true,
            Happening::Request(request) if request.verb == "create" && request.path.contains(part) => {
                let begun = *open.entry(&request.id).or_insert(*at);
                if request.code.is_some_and(|code| code < 500) && *at - begun <= PROMPT {
                    open.remove(&request.id);
                }
            }
            _ => {}
        }
    }
    !open.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{AuditedRequest, records};

    fn binding(code: Option<i64>) -> Happening {
        let [id, user, verb, path] = ["1", "scheduler", "create", "/pods/a/binding"].map(str::to_owned);
        Happening::Request(AuditedRequest { id, user, verb, path, code })
    }

    #[test]
    fn only_a_prompt_and_sure_answer_leaves_no_doubt() {
        for (at, then, part, is_in_doubt) in [
            (1, binding(Some(201)), "/binding", false),
            (1, binding(Some(409)), "/binding", false),
            (1, binding(Some(504)), "/binding", true),
            (2, binding(Some(201)), "/binding", true),
            (1, Happening::PowerCut, "/binding", true),
            (1, Happening::PowerCut, "/jobs", false),
            (1, Happening::Paused, "/jobs", true),
        ] {
            let records = records([(0, "a", binding(None)), (at, "a", then)]);
            assert_eq!(exist(&records, part), is_in_doubt, "{records:?}");
        }
    }
}
