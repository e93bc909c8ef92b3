//! What this server reports about the store: to `coracle store status`, `coracle status` and `/readyz`.

use admin_api::problem::{Problem, area};
use admin_api::remedies;
use admin_api::store::{StoreMember, StoreReport, StoreStatistics};
use bytesize::ByteSize;
use storage::{StateReport, Storage};

/// The version that this server reports to the others, with the commit if the build knows it.
pub fn version() -> String {
    let info = component_base::version::info();
    match info.git_commit {
        "unknown" => info.git_version,
        commit => format!("{}.{commit:.7}", info.git_version),
    }
}

/// The response of `GET /v1-coracle/store`.
pub async fn all_members(storage: &Storage) -> StoreReport {
    let mut states = storage.states().await;
    states.sort_by(|a, b| a.0.name.cmp(&b.0.name));
    let known = storage.integrity();
    let members = states
        .into_iter()
        .map(|(member, report)| StoreMember::new(member.name, member.leader, report.map(statistics)))
        .collect();
    StoreReport { revision: known.revision, differing: known.differing, unclear: known.unclear, members }
}

fn statistics(report: StateReport) -> StoreStatistics {
    StoreStatistics {
        applied: report.applied,
        revision: report.revision,
        keys: report.keys,
        bytes: report.bytes,
        history_bytes: report.history_bytes,
        log_bytes: report.log_bytes,
        checkpoint_bytes: report.checkpoint_bytes,
        fsyncs: report.fsyncs,
        checkpoints: report.checkpoints,
        checkpoint_failures: report.checkpoint_failures,
        quota_bytes: report.quota_bytes,
        full: report.quota_alarm,
        limited_by_memory: report.is_limited_by_memory,
        digest: report.digest.map(|digest| digest.to_string()),
        problem: report.problem,
        disk_problem: report.disk_problem,
        unready: report.unready,
        version: report.version,
        warnings: report.warnings,
    }
}

/// Why this server must not serve requests: its state is wrong.
pub fn unready_reason(storage: &Storage) -> Option<String> {
    let known = storage.integrity();
    // If only two servers differ, nobody knows which one is wrong, and one of them must serve.
    let wrong = known.damaged.is_some() || (known.own && !known.unclear);
    wrong.then(|| format!("the state of this server differs from that of the others at revision {}", known.revision))
}

/// Problems that do not stop this server from serving requests. Anybody may read them, so they name no namespace.
pub fn warnings(storage: &Storage) -> Vec<String> {
    fullness(storage).into_iter().chain(differences(storage)).collect()
}

fn fullness(storage: &Storage) -> Option<String> {
    storage.is_full().then(|| match storage.statistics().is_limited_by_memory {
        true => "the store is full for the smallest server's memory".to_owned(),
        false => "the store is full (--store-quota)".to_owned(),
    })
}

fn differences(storage: &Storage) -> Vec<String> {
    let known = storage.integrity();
    let mut warnings = Vec::new();
    if known.unclear {
        warnings.extend(known.problem());
    } else if !known.own && !known.differing.is_empty() {
        let names = known.differing.join(", ");
        warnings.push(format!("the state of {names} differs from that of the majority at revision {}", known.revision));
    }
    warnings
}

/// The warning before the store is full.
pub fn almost_full(storage: &Storage) -> Option<Problem> {
    let own = Some(storage.statistics()).filter(|own| own.is_almost_full)?;
    let [used, most] = [own.store.bytes + own.store.ring_bytes as u64, own.quota_bytes].map(ByteSize);
    let message = format!("the store has {used} of at most {most}; {}", largest_parts(storage));
    let remedy = remedies::of_full_store(own.quota_bytes, own.is_limited_by_memory);
    Some(Problem::new(area::SERVERS, "StoreAlmostFull", "", message, &remedy))
}

/// Names the three kinds and namespaces that take the most bytes.
fn largest_parts(storage: &Storage) -> String {
    let mut sizes = Vec::from_iter(storage.sizes());
    sizes.sort_by_key(|(_, (_, bytes))| std::cmp::Reverse(*bytes));
    let describe = |(directory, (count, bytes)): &(String, (u64, u64))| {
        Some(format!("{count} {} ({})", registry::describe_directory(directory)?, ByteSize(*bytes)))
    };
    format!("its largest parts are {}", Vec::from_iter(sizes.iter().filter_map(describe).take(3)).join(", "))
}

/// All problems, including those of this server's own store.
pub fn problems(storage: &Storage) -> Vec<String> {
    let known = storage.integrity();
    let full = fullness(storage).map(|finding| format!("{finding}; {}", largest_parts(storage)));
    known.problem().filter(|_| !known.unclear).into_iter().chain(full).chain(differences(storage)).collect()
}
