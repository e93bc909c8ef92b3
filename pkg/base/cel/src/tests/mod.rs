mod agreement;
mod costs;
mod evaluation;
mod hostile;
mod spending;
mod syntax;
mod types;

use crate::Environment;

/// Line, column and text of each error in an expression.
fn errors(environment: &Environment, text: &str) -> Vec<String> {
    let Err(issues) = environment.compile(text) else { return Vec::new() };
    let text = issues.to_string();
    text.lines().filter_map(|line| line.strip_prefix("ERROR: <input>:")).map(str::to_owned).collect()
}
