//! Questions at a terminal.

use std::io::IsTerminal as _;

/// Whether a person would see a question, and could answer it.
pub fn is_at_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Returns the word that the user has typed, in full or by its first letter. Any other answer cancels.
pub fn choose<'a>(question: &str, words: &[&'a str]) -> Option<&'a str> {
    let answer = answer_to(&format!("{question} [{}/Cancel]", words.join("/")))?;
    words.iter().copied().find(|word| answer == *word || answer == word[..1])
}

/// Without a terminal, the answer is no.
pub fn ask(question: &str) -> bool {
    answer_to(&format!("{question} [y/N]")).is_some_and(|answer| answer == "y" || answer == "yes")
}

/// Without a terminal, the answer is yes.
pub fn allows(question: &str) -> bool {
    !is_at_terminal() || ask(question)
}

fn answer_to(prompt: &str) -> Option<String> {
    ask_for_text(prompt).map(|answer| answer.to_lowercase())
}

/// The terminal does not show the answer.
pub fn ask_for_secret(prompt: &str) -> Option<String> {
    let answer = std::io::stdin().is_terminal().then(|| rpassword::prompt_password(format!("{prompt} ")))?;
    Some(answer.ok()?.trim().to_owned())
}

/// `None` without a terminal.
pub fn ask_for_text(prompt: &str) -> Option<String> {
    if !std::io::stdin().is_terminal() {
        return None;
    }
    eprint!("{prompt} ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).ok()?;
    Some(answer.trim().to_owned())
}
