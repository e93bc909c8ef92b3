//! The scenarios with several hosts, by the command that runs them.

use super::scenarios::{Scenario, apart};
use super::{
    addresses, backup, balancers, healing, installing, joining, life, losses, manual, policies, store, together, work,
};

/// `e2e suite`, and so CI, runs these: the main paths of a cluster, and all scenarios that guard data or permissions.
///
/// In each list the longest scenarios come first, so that all lanes finish at about the same time.
pub const CORE: &[(&str, Scenario)] = &[
    ("network_policies_are_enforced", policies::enforced),
    ("dev_clusters_run_in_namespaces", super::dev::scenario::in_namespaces),
    ("volumes_return_from_the_bucket", super::volumes::backups::restored),
    ("the_manual_is_followed", manual::followed),
    ("three_servers_and_two_agents", together::three_servers_two_agents),
    ("replacing_keys_loses_nothing", super::keys::replaced),
    ("a_damaged_store_heals", super::store_faults::heal),
    ("an_agent_that_was_away_heals", healing::an_agent_returns),
    ("a_server_loses_its_power", losses::a_server),
    ("bad_joins_are_refused_and_tokens_live_and_end", joining::refusals_and_tokens),
    ("both_address_families_reach_everything", together::dual_stack),
    ("secrets_are_erased_on_every_server", super::secrets::erased),
    ("a_single_server_follows_its_machine", super::moving::followed),
    ("a_cluster_is_reset", backup::reset),
    ("a_snapshot_is_restored_anywhere", backup::restored),
    ("pods_outlive_restarts", life::restarts),
    ("images_stay_available_and_private", super::images::stay_available),
    ("a_server_that_is_cut_off_is_reset", backup::reset_apart),
    ("servers_leave_and_come_back", joining::servers_leave_and_come_back),
    ("spares_follow_an_agent", super::spares::follow_an_agent),
    ("three_servers_compare_their_stores", store::compared),
];

/// `hack/test --long` runs these: huge requests, installation, other networks and topologies, and more outages.
pub const LONG: &[(&str, Scenario)] = &[
    ("an_administrators_year", super::year::played),
    ("volume_operations_choose_the_right_data", super::volumes::operations::chosen_right),
    ("backups_follow_their_schedule", super::volumes::upkeep::follow_the_schedule),
    ("backups_stay_restorable", super::volumes::upkeep::stay_restorable),
    ("one_command_recovers", super::volumes::recovery::recovered),
    ("volume_commands_work_during_an_upgrade", super::volumes::upgrade::commands_work),
    ("a_recovery_keeps_a_survivor", super::volumes::recovery::with_a_survivor),
    ("volumes_survive_kills", super::volumes::kills::survived),
    ("databases_survive_their_backups", super::volumes::databases::backed_up),
    ("dev_clusters_run_in_podman", super::dev::scenario::in_podman),
    ("volumes_follow_the_disks", super::volumes::disks::followed),
    ("a_drain_loses_no_commit", super::volumes::drains::lose_nothing),
    ("a_standby_copy_takes_over", super::volumes::standby::takes_over),
    ("machines_leave_with_their_data_safe", super::machines::leave),
    ("machines_join_again", super::machines::join_again),
    ("the_tutorial_is_followed", super::tutorial::followed),
    ("roles_stay_when_every_link_is_lossy", super::lossy::roles_stay),
    ("a_lossy_server_gives_way", super::lossy::a_server_gives_way),
    ("pulls_work_with_each_snapshotter", super::pulls::work_everywhere),
    ("no_request_stops_a_server", super::growth::is_contained),
    ("installed_killed_and_uninstalled", installing::installed_and_removed),
    ("machines_that_miss_a_rotation_return", super::lockouts::end_with_a_token),
    ("add_ons_need_no_hand_work", super::add_ons::need_no_hand_work),
    ("certificates_follow_a_leaping_clock", super::clocks::leap),
    ("short_outages_make_no_spares", super::spares::none_from_short_outages),
    ("spares_follow_a_leader", super::spares::follow_a_leader),
    ("a_power_cut_is_predicted", super::availability::predicted),
    ("a_stateful_pod_runs_once", super::stateful::runs_once),
    ("permits_follow_the_administrator", super::permits::follow_the_administrator),
    ("permits_outlast_a_restore", super::permits::outlast_a_restore),
    ("machines_meet_behind_a_new_router", super::renumbering::behind_a_new_router),
    ("machines_follow_a_new_ipv6_prefix", super::renumbering::with_a_new_prefix),
    ("address_flags_have_the_effects_of_k3s", super::address_flags::take_effect),
    ("an_upgrade_changes_no_address", super::address_flags::stay_in_an_upgrade),
    ("a_guard_without_coracle_unmounts", super::lone_guard::unmounts),
    ("work_moves_off_nodes", work::moves),
    ("every_cluster_wide_flag_holds", super::cluster_settings::walk::with_authentication_file),
    ("every_cluster_wide_flag_of_oidc_holds", super::cluster_settings::walk::with_oidc_flags),
    ("settings_change_on_all_servers", super::cluster_settings::change_everywhere),
    ("differing_settings_survive_an_upgrade", super::cluster_settings::survive_an_upgrade),
    ("virtual_addresses_stay_on_a_live_server", addresses::stay_on_a_live_server),
    ("virtual_ipv6_addresses_stay_on_a_live_server", addresses::stay_on_a_live_server_ipv6),
    ("a_node_takes_the_settings_of_k3s", super::settings::take_effect),
    ("changes_of_a_machine_need_no_restart", super::machine_changes::need_no_restart),
    ("a_thawed_server_blames_nobody", healing::a_server_thaws),
    ("hosts_do_not_disturb_each_other", apart),
    ("nodes_keep_serving", super::serving::goes_on),
    ("nodes_are_load_balancers", balancers::serve),
    ("a_chosen_address_follows_its_pod", balancers::follow_a_pod),
    ("servers_without_nodes_reach_pods", joining::servers_without_nodes),
    ("one_server_and_two_agents", together::one_server_two_agents),
    ("host_gateway_routes_between_nodes", together::one_server_two_agents_by_host_gateway),
    ("ipv6_reaches_everything", together::ipv6_only),
    ("ipv6_is_routed_by_hosts", together::ipv6_only_by_host_gateway),
    ("an_agent_goes_on_without_servers", losses::every_server),
    ("a_store_is_shown_limited_and_read", store::shown_limited_and_read),
    ("an_agent_starts_without_servers", life::an_agent_starts_alone),
    ("pods_end_in_order_with_the_machine", life::the_machine_goes_down),
    ("five_servers_lose_two", super::topologies::five),
    ("a_small_server_gives_a_majority", super::topologies::store_only),
    ("an_agent_adopts_the_network_of_its_servers", joining::network_is_adopted),
    (BUSY, super::spares::none_on_a_busy_machine),
];

/// This one would starve the others, so it runs after them.
pub const BUSY: &str = "a_busy_machine_makes_no_spares";

/// These need the preloaded library, for wrong clocks.
pub const PRELOADED: [&str; 2] =
    ["bad_joins_are_refused_and_tokens_live_and_end", "certificates_follow_a_leaping_clock"];

/// These need other servers, and run only if they are named: see `test/cluster/fleet`.
pub const FLEET: &[(&str, Scenario)] = &[
    ("fleet_comes_from_one_file", super::fleet::applied),
    ("fleet_overcomes_obstacles", super::fleet::obstacles::overcome),
    ("fleet_replaces_machines", super::fleet::replacements::keep_data),
    ("fleet_rejoins_after_restores", super::fleet::restores::rejoined),
    ("fleet_returns_from_a_bucket", super::offsite::restored),
    ("fleet_is_monitored", super::monitoring::alerts),
    ("fleet_is_behind_a_balancer", super::topologies::balancers),
];
