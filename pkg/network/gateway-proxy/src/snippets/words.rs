//! Splits the text of a snippet into statements, with the quotes, escapes and comments of nginx.

use std::iter::Peekable;
use std::str::Chars;

use crate::variables::TemplateError;

#[derive(Debug, thiserror::Error)]
pub enum SnippetError {
    #[error("a semicolon, a quote or a brace is missing")]
    Syntax,
    #[error("it has more than {0} {1}")]
    TooLarge(usize, &'static str),
    #[error("the Ingress controller does not support the directive {0:?} with these arguments or at this place")]
    Unsupported(String),
    #[error("{0:?} is too large, or no regular expression in RE2's syntax")]
    Pattern(String),
    #[error(transparent)]
    Template(#[from] TemplateError),
}

pub struct Statement {
    pub words: Vec<String>,
    /// A semicolon or a brace.
    pub end: char,
}

pub fn statements(text: &str) -> Result<Vec<Statement>, SnippetError> {
    let mut found = Vec::new();
    let mut words = Vec::new();
    let mut rest = text.chars().peekable();
    while let Some(&next) = rest.peek() {
        match next {
            '#' => _ = rest.find(|c| *c == '\n'),
            ';' | '{' | '}' => {
                found.extend(rest.next().map(|end| Statement { words: std::mem::take(&mut words), end }))
            }
            _ if next.is_ascii_whitespace() => _ = rest.next(),
            _ => words.push(word(&mut rest).ok_or(SnippetError::Syntax)?),
        }
    }
    if words.is_empty() { Ok(found) } else { Err(SnippetError::Syntax) }
}

/// `None` if the text ends within the word.
fn word(rest: &mut Peekable<Chars<'_>>) -> Option<String> {
    let quote = rest.next_if(|c| matches!(c, '"' | '\''));
    let mut word = String::new();
    loop {
        let next = *rest.peek()?;
        if quote.is_none() && (next.is_ascii_whitespace() || next == ';' || (next == '{' && !word.ends_with('$'))) {
            return Some(word);
        }

        match rest.next()? {
            '\\' => match rest.next()? {
                escaped @ ('"' | '\'' | '\\') => word.push(escaped),
                'n' => word.push('\n'),
                'r' => word.push('\r'),
                't' => word.push('\t'),
                other => word.extend(['\\', other]),
            },
            end if Some(end) == quote => return Some(word),
            other => word.push(other),
        }
    }
}
