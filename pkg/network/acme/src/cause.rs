//! Why an order has failed, and what mends it. No I/O.

use instant_acme::Problem;
use serde::{Deserialize, Serialize};

/// The start of the text if the CA did not get the answer to its challenge.
pub const NOT_VALIDATED: &str = "the CA cannot validate it";
const GAP: &str = "…";

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum CauseKind {
    /// The CA does not get the answer to its challenge.
    Validation,
    Caa,
    RefusedName,
    RateLimit,
    PausedAccount,
    RefusedAccount,
    BusyCa,
    UnreachableCa,
    /// Something answers at the directory's URL, but it does not speak ACME with HTTP-01.
    UnfitCa,
    /// The cluster does not store a challenge or a record.
    Store,
    /// The Ingress has changed during the order.
    Outdated,
    #[default]
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cause {
    pub kind: CauseKind,
    pub text: String,
}

impl Cause {
    /// From a problem document of the CA (RFC 8555, section 6.7).
    pub fn of_problem(problem: &Problem) -> Self {
        let detail = problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or("an error without a text");
        let name = problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or_default();
        let kind = match name {
            "connection" | "dns" | "incorrectResponse" | "tls" => CauseKind::Validation,
            "caa" => CauseKind::Caa,
            "rejectedIdentifier" | "unsupportedIdentifier" => CauseKind::RefusedName,
            // Let's Encrypt has no type for a pause.
            "rateLimited" if detail.contains("unpause") => CauseKind::PausedAccount,
            "rateLimited" => CauseKind::RateLimit,
            "accountDoesNotExist"
            | "externalAccountRequired"
            | "invalidContact"
            | "unsupportedContact"
            | "userActionRequired" => CauseKind::RefusedAccount,
            "serverInternal" | "badNonce" => CauseKind::BusyCa,
            _ => problem.status.and_then(CauseKind::of_status).unwrap_or_default(),
        };
        Self { kind, text: format!("the CA says: {detail}") }
    }

    /// From the problem of a challenge. `unauthorized` means a wrong answer there.
    pub fn of_challenge(problem: &Problem) -> Self {
        let cause = Self::of_problem(problem);
        match cause.kind {
            CauseKind::Validation | CauseKind::Other => {
                Self::not_validated(problem.detail.as_ref().unwrap_or(&cause.text))
            }
            _ => cause,
        }
    }

    pub fn not_validated(why: &str) -> Self {
        Self { kind: CauseKind::Validation, text: format!("{NOT_VALIDATED}: {why}") }
    }
}

impl CauseKind {
    /// What an HTTP status says by itself.
    pub fn of_status(status: u16) -> Option<Self> {
        match status {
            429 => Some(Self::RateLimit),
            500.. => Some(Self::BusyCa),
            _ => None,
        }
    }

    /// Whether the CA has not looked at the request, so that the same one may work later.
    pub fn may_pass(self) -> bool {
        matches!(self, Self::RateLimit | Self::PausedAccount | Self::BusyCa | Self::UnreachableCa | Self::UnfitCa)
    }

    /// Whether a probe can see that the cause is gone.
    pub fn has_probe(self) -> bool {
        matches!(self, Self::Validation | Self::UnreachableCa)
    }

    pub fn remedy(self, host: &str) -> String {
        let text = match self {
            Self::Validation => return format!("The CA must reach a server at http://{host}/ on port 80."),
            Self::Caa => {
                "Allow this CA in the CAA records of the domain, and check that its DNS servers answer for them."
            }
            Self::RefusedName => "The CA does not sign this name. Correct it, or use your own certificate for it.",
            Self::RateLimit => "A limit of the CA is reached, and it ends by itself.",
            Self::PausedAccount => "Make sure that the host leads to the servers, and then open the CA's link.",
            Self::RefusedAccount => "The CA refuses the account. Do what it says, and check the setting acme-email.",
            Self::BusyCa => "The fault is the CA's, so nothing in the cluster needs a change.",
            Self::UnreachableCa => {
                "The servers must reach the CA, and trust it through their machine's CAs or SSL_CERT_FILE. Check \
                 their DNS, firewall and proxy."
            }
            Self::UnfitCa => "The setting acme-directory must be the directory of an ACME CA that offers HTTP-01.",
            Self::Store => "Let the user system:coracle:acme write Secrets and ConfigMaps in kube-system.",
            Self::Outdated => "The next order has the present hosts.",
            Self::Other => "If this lasts, ask the CA's operator about it.",
        };
        text.to_owned()
    }
}

fn is_link(word: &str) -> bool {
    word.contains("https://") || word.contains("http://")
}

/// Returns the text on one line of at most `bytes_max`. Other words give way to links, and no word is cut.
pub fn shorten(text: &str, bytes_max: usize) -> String {
    let line = text.replace(char::is_control, " ");
    if line.len() <= bytes_max {
        return line;
    }

    let words: Vec<_> = line.split_whitespace().collect();
    let mut is_kept = vec![false; words.len()];
    let mut room = bytes_max.saturating_sub(GAP.len());
    // The last link is the one to follow. Each may need a gap before it.
    for (index, link) in words.iter().enumerate().rev().filter(|(_, word)| is_link(word)) {
        if let Some(left) = room.checked_sub(link.len() + GAP.len() + 2) {
            (room, is_kept[index]) = (left, true);
        }
    }
    for (index, word) in words.iter().enumerate().filter(|(_, word)| !is_link(word)) {
        let Some(left) = room.checked_sub(word.len() + 1) else { break };
        (room, is_kept[index]) = (left, true);
    }

    let mut shown: Vec<_> = words.iter().zip(is_kept).map(|(word, is_kept)| if is_kept { word } else { GAP }).collect();
    shown.dedup_by(|next, last| *next == GAP && *last == GAP);
    // Each dropped link may have left a gap that had no room.
    while shown.iter().map(|word| word.len() + 1).sum::<usize>() > bytes_max + 1 {
        let last_word = shown.iter().rposition(|word| !is_link(word)).unwrap_or_default();
        shown.remove(last_word);
    }
    shown.join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn problem(name: &str, status: u16, detail: &str) -> Problem {
        from_value(json!({"type": format!("urn:ietf:params:acme:error:{name}"), "status": status, "detail": detail}))
            .unwrap()
    }

    #[test]
    fn the_type_of_a_problem_chooses_the_remedy() {
        for (problem, remedy) in [
            (problem("connection", 400, "The server could not connect to validation target"), "on port 80"),
            (problem("caa", 403, "CAA record prevents issuance"), "CAA records"),
            (problem("rejectedIdentifier", 400, "forbidden by policy"), "does not sign this name"),
            (problem("rateLimited", 429, "too many certificates"), "ends by itself"),
            (problem("rateLimited", 429, "Please visit: https://ca.example/unpause?jwt=a"), "the CA's link"),
            (problem("invalidContact", 400, "forbidden domain"), "acme-email"),
            (problem("unheardOf", 503, "maintenance"), "the CA's, so nothing"),
            (problem("badCSR", 400, "bad key"), "the CA's operator"),
        ] {
            let found = Cause::of_problem(&problem).kind.remedy("a.example");
            assert!(found.contains(remedy) && !found.contains("acme-directory"), "{problem}: {found}");
        }
        assert_eq!(Cause::of_challenge(&problem("unauthorized", 403, "404")), Cause::not_validated("404"));
    }

    #[test]
    fn a_link_is_whole_or_absent() {
        let link = format!("https://ca.example/unpause?jwt={}", "x".repeat(300));
        let text = format!("{} See http://a.example/ or\nvisit: {link}", "Your äccount is paused. ".repeat(20));
        for bytes_max in 0..900 {
            let short = shorten(&text, bytes_max);
            assert!(short.len() <= bytes_max && !short.contains('\n'), "{short}");
            assert_eq!(short.contains("unpause"), short.contains(&link));
            assert!(bytes_max < 400 || (short.starts_with("Your") && short.ends_with(&link)), "{short}");
        }
    }
}
