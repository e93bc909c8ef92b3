//! The tests by topic.

pub mod aggregation;
pub mod api_operations;
pub mod chunking;
pub mod cli;
pub mod cli_guestbook;
pub mod cli_proxy;
pub mod configuration;
pub mod containers;
pub mod controllers;
pub mod conversion;
pub mod cron;
pub mod custom_fields;
pub mod daemons;
pub mod definitions;
pub mod deployments;
pub mod discovery;
pub mod disruption;
pub mod downward_volumes;
pub mod endpoints;
pub mod environment;
pub mod events;
pub mod field_validation;
pub mod garbage;
pub mod hooks;
pub mod identity;
pub mod init_containers;
pub mod jobs;
pub mod mounts;
pub mod names;
pub mod namespaces;
pub mod networking;
pub mod nodes;
pub mod object_volumes;
pub mod ordered_pods;
pub mod placement;
pub mod pod_certificates;
pub mod pod_identity;
pub mod pods;
pub mod policies;
pub mod probes;
pub mod proxying;
pub mod published_schemas;
pub mod quota;
pub mod quota_scopes;
pub mod replicas;
pub mod resizes;
pub mod revisions;
pub mod runtime_classes;
pub mod scale;
pub mod scratch_volumes;
pub mod service_types;
pub mod single_pods;
pub mod statuses;
pub mod storage;
pub mod storage_operations;
pub mod subpaths;
pub mod taints;
pub mod traffic;
pub mod trust_bundles;
pub mod watchers;
pub mod webhook_configurations;
pub mod webhooks;

use crate::Test;

/// All tests.
pub fn all() -> impl Iterator<Item = Test> {
    [
        aggregation::TESTS,
        api_operations::TESTS,
        chunking::TESTS,
        cli::TESTS,
        cli_guestbook::TESTS,
        cli_proxy::TESTS,
        configuration::TESTS,
        containers::TESTS,
        controllers::TESTS,
        conversion::TESTS,
        cron::TESTS,
        custom_fields::TESTS,
        daemons::TESTS,
        definitions::TESTS,
        deployments::TESTS,
        discovery::TESTS,
        disruption::TESTS,
        downward_volumes::TESTS,
        endpoints::TESTS,
        environment::TESTS,
        events::TESTS,
        field_validation::TESTS,
        garbage::TESTS,
        hooks::TESTS,
        identity::TESTS,
        init_containers::TESTS,
        jobs::TESTS,
        mounts::TESTS,
        names::TESTS,
        namespaces::TESTS,
        networking::TESTS,
        nodes::TESTS,
        object_volumes::TESTS,
        ordered_pods::TESTS,
        placement::TESTS,
        pod_certificates::TESTS,
        pod_identity::TESTS,
        pods::TESTS,
        policies::TESTS,
        probes::TESTS,
        proxying::TESTS,
        published_schemas::TESTS,
        quota::TESTS,
        quota_scopes::TESTS,
        replicas::TESTS,
        resizes::TESTS,
        revisions::TESTS,
        runtime_classes::TESTS,
        scale::TESTS,
        scratch_volumes::TESTS,
        service_types::TESTS,
        single_pods::TESTS,
        statuses::TESTS,
        storage::TESTS,
        storage_operations::TESTS,
        subpaths::TESTS,
        taints::TESTS,
        traffic::TESTS,
        trust_bundles::TESTS,
        watchers::TESTS,
        webhook_configurations::TESTS,
        webhooks::TESTS,
    ]
    .into_iter()
    .flatten()
    .copied()
}
