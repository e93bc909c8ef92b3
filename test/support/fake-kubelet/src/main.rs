//! The fake kubelet for scripts. It answers each line `[POD, REPORT]` with a line that has the patch of the status.

use fake_kubelet::Report;
use serde_json::Value;

fn main() -> std::io::Result<()> {
    for line in std::io::stdin().lines() {
        let (pod, report): (Value, Report) = serde_json::from_str(&line?)?;
        println!("{}", report.patch(&pod));
    }
    Ok(())
}
