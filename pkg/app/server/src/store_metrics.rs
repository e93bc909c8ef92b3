//! The store in the metrics. What etcd measures too has etcd's name. kube-prometheus drops most of those, so the
//! ones for alerts have a second name.

use std::fmt;

use component_base::metrics::register;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use storage::Storage;

/// A metric that is read from the store when it is collected.
#[derive(Clone)]
struct StoreMetric {
    storage: Storage,
    is_counter: bool,
    read: Read,
}

type Read = fn(&Storage) -> u64;
/// Name, help, and how it is read.
type Row = (&'static str, &'static str, Read);

const GAUGES: [Row; 17] = [
    ("coracle_store_has_leader", "Whether a leader is known.", |s| s.leader().is_some().into()),
    ("coracle_store_voters", "Servers with a vote.", |s| s.voter_ids().len() as u64),
    ("coracle_store_quota_bytes", "The quota; 0 for none.", |s| s.statistics().quota_bytes),
    ("etcd_server_is_leader", "Whether this server leads.", |s| (s.leader() == Some(s.node_id())).into()),
    ("coracle_store_unreachable_peers", "Servers that this one cannot reach.", |s| s.statistics().unreachable_peers),
    ("coracle_store_election_timeout_milliseconds", "The current election timeout.", |s| {
        s.statistics().election_timeout.as_millis() as u64
    }),
    ("etcd_mvcc_db_total_size_in_bytes", "Size of the checkpoint's file.", |s| s.statistics().checkpoint_size),
    ("apiserver_storage_size_bytes", "Size of the files of the checkpoint and the log.", |s| {
        let statistics = s.statistics();
        statistics.checkpoint_size + statistics.log_size
    }),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes that count against the quota.", |s| {
        let store = s.statistics().store;
        store.bytes + store.ring_bytes as u64
    }),
    ("etcd_server_quota_backend_bytes", "The quota; 0 for none.", |s| s.statistics().quota_bytes),
    ("etcd_debugging_mvcc_keys_total", "Keys.", |s| s.statistics().store.keys as u64),
    ("etcd_debugging_mvcc_current_revision", "The newest revision.", |s| s.revision().get()),
    ("etcd_debugging_mvcc_watcher_total", "Open watches.", |s| s.statistics().store.watchers as u64),
    ("etcd_server_has_leader", "Whether a leader is known.", |s| s.leader().is_some().into()),
    ("coracle_store_log_bytes", "Size of the log's files.", |s| s.statistics().log_size),
    ("coracle_store_full", "Whether the quota is exceeded.", |s| s.is_full().into()),
    ("coracle_store_differs", "Whether the state is damaged or differs from the other servers'.", |s| {
        (!s.integrity().is_trusted()).into()
    }),
];

const COUNTERS: [Row; 7] = [
    ("coracle_store_leader_changes", "Leaders that took office.", |s| s.statistics().leader_changes),
    ("coracle_store_log_failures", "Writes of the log that failed.", |s| s.statistics().log_failures),
    ("etcd_server_leader_changes_seen", "Leaders that took office.", |s| s.statistics().leader_changes),
    ("coracle_store_elections", "Elections that this server asked for.", |s| s.statistics().elections),
    ("coracle_store_log_syncs", "Syncs of the log.", |s| s.statistics().fsyncs),
    ("coracle_store_checkpoints", "Checkpoints written.", |s| s.statistics().checkpoints),
    ("coracle_store_checkpoint_failures", "Checkpoints that failed.", |s| s.statistics().checkpoint_failures),
];

pub fn register_all(storage: &Storage) {
    for name in ["etcd_disk_wal_fsync_duration_seconds", "coracle_store_sync_duration_seconds"] {
        register(name, "Duration of the log's syncs.", SyncTimes(storage.clone()));
    }
    for (rows, is_counter) in [(&GAUGES[..], false), (&COUNTERS[..], true)] {
        for &(name, help, read) in rows {
            register(name, help, StoreMetric { storage: storage.clone(), is_counter, read });
        }
    }
}

impl fmt::Debug for StoreMetric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreMetric").finish_non_exhaustive()
    }
}

impl EncodeMetric for StoreMetric {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let value = (self.read)(&self.storage);
        match self.is_counter {
            true => encoder.encode_counter::<NoLabelSet, u64, u64>(&value, None),
            false => encoder.encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX)),
        }
    }

    fn metric_type(&self) -> MetricType {
        if self.is_counter { MetricType::Counter } else { MetricType::Gauge }
    }
}

#[derive(Clone)]
struct SyncTimes(Storage);

impl fmt::Debug for SyncTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SyncTimes")
    }
}

impl EncodeMetric for SyncTimes {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let times = self.0.statistics().sync_times;
        let buckets: Vec<_> = times
            .buckets()
            .map(|(bound, count)| (bound.map_or(f64::INFINITY, |bound| bound.as_secs_f64()), count))
            .collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(times.sum.as_secs_f64(), count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
