//! Draws the share of failed requests to the Service over time, as SVG.

use super::clients::{Client, LEAD, Request};

const LEFT: u64 = 60;
const SECOND_WIDTH: u64 = 9;
const SECONDS: u64 = 70;
const PANEL_HEIGHT: usize = 150;
/// The height of a bar for a second in which all requests failed.
const FULL_BAR: usize = 200;

/// Draws one panel for each run, under its title.
pub fn svg(runs: &[(&str, Vec<Request>)]) -> String {
    let width = LEFT + SECONDS * SECOND_WIDTH + 20;
    let bottom = runs.len() * PANEL_HEIGHT;
    let mut parts = vec![
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{}' font-family='sans-serif' font-size='13'>",
            bottom + 50
        ),
        "<rect width='100%' height='100%' fill='white'/>".to_owned(),
        format!("<text x='{}' y='{}' text-anchor='middle'>Seconds after the power cut</text>", width / 2, bottom + 40),
    ];
    for second in (0..SECONDS).step_by(10) {
        let x = LEFT + (second + LEAD.as_secs()) * SECOND_WIDTH;
        parts.push(format!("<text x='{x}' y='{}' text-anchor='middle'>{second}</text>", bottom + 18));
    }
    for ((title, requests), number) in runs.iter().zip(1..) {
        parts.extend(panel(title, requests, number * PANEL_HEIGHT));
    }
    parts.join("\n") + "\n</svg>\n"
}

fn panel(title: &str, requests: &[Request], bottom: usize) -> Vec<String> {
    let heading = format!("{title}: failed requests to the Service");
    let mut parts = vec![format!("<text x='{LEFT}' y='{}' font-weight='bold'>{heading}</text>", bottom - 115)];
    for percent in [0, 25, 50] {
        let y = bottom - FULL_BAR * percent / 100;
        parts.push(format!("<path d='M{LEFT} {y}h{}' stroke='#ccc'/>", SECONDS * SECOND_WIDTH));
        parts.push(format!("<text x='{}' y='{}' text-anchor='end'>{percent} %</text>", LEFT - 8, y + 4));
    }
    for second in 0..SECONDS {
        let sent = requests.iter().filter(|r| r.client == Client::Service && r.sent.as_secs() == second);
        let height = FULL_BAR * sent.clone().filter(|r| r.error.is_some()).count() / sent.count().max(1);
        if height > 0 {
            let x = LEFT + second * SECOND_WIDTH;
            let y = bottom.saturating_sub(height);
            parts
                .push(format!("<rect x='{x}' y='{y}' width='{}' height='{height}' fill='#c0392b'/>", SECOND_WIDTH - 1));
        }
    }
    parts
}
