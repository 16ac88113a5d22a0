//! Assigns the Rust tests to tiers. The unit tier has those that `cargo test --workspace` runs. The others are in that of
//! CI, unless the start of their id is listed here.

use std::collections::BTreeSet;

use super::Test;
use crate::suite::Tier;

/// Tests that need the container image.
pub(in crate::suite) const CONTAINERS: &str = "xtask::docker ";
/// Tests that need the latest release.
pub(in crate::suite) const MIXED_RELEASES: &str = "jepsen-tests::process mixed_releases::";
/// So does this one.
pub(in crate::suite) const ROLLING_UPGRADE: &str =
    "jepsen-tests::process upgrade::a_cluster_of_the_latest_release";
/// A test that needs a release whose members are refused.
pub(in crate::suite) const OLD_MEMBERS: &str = "jepsen-tests::process upgrade::members_of_release_0_12";
/// The first entry that matches names a step which runs the test.
const OWN_STEP: [(&str, &str); 4] = [
    (CONTAINERS, "containers"),
    (ROLLING_UPGRADE, "rolling upgrade"),
    (OLD_MEMBERS, "refusal of old members"),
    (MIXED_RELEASES, "rollouts with the latest release"),
];

/// No test, but a process that other tests start.
pub(super) const HELPER: &str = "kenger-cluster storage::tests::child::child";

/// Real clusters. These tests need no root, and no program that the README does not name.
const DEFAULT: &[&str] = &[
    // Failover.
    "kenger-api::api failover::",
    "kenger-cluster::cluster failover::",
    "kenger::program kengerctl::registry::clients_continue_",
    // Registrations, heartbeats and the feed.
    "kenger-api::api heartbeat::a_batch_",
    "kenger-api::api heartbeat::a_heartbeat_",
    "kenger-api::api registry::",
    "kenger-api::api watch::",
    "kenger-cluster::cluster leases::nodes_stay_online_when_the_leader_is_cut_off",
    // With a gateway.
    "kenger::program dev::a_killed_leader_",
    "kenger::program dev::a_system_",
    "kenger::program dev::readme::",
    "kenger::program gateway::a_gateway_follows_",
    "kenger::program gateway::sighup_applies_",
    // Stop signals.
    "kenger::program run::wrappers::",
    // `cluster status`.
    "kenger::program kengerctl::registry::the_status_",
];

const ALL: &[&str] = &[
    // Further real applications, foreign clients and tools. CI has Django, FastAPI and Node in `front_door`.
    "jepsen-tests::process deploys::",
    "jepsen-tests::process kengerkit::a_kengerkit_service_",
    "kenger-gateway::it https::programs::testssl_",
    "kenger-gateway::it varnish::",
    "kenger::program auto_rollout::queries::prometheus_",
    "kenger::program dev::lua::the_lua_module_of_the_original_system_",
    "kenger::program kengerctl::config_in_git::",
    "kenger::program monitoring::prometheus_has_data_",
    "kenger::program run::npm::pnpm_and_yarn_",
    // They compute for long, and mostly measure.
    "jepsen-tests::process read_storms::heartbeats_",
    "kenger-gateway::it check_load::the_stable_version_is_asked_once_",
    "kenger-judge::rollouts goals::a_good_version_",
    "kenger-judge::rollouts goals::users_with_",
    "kenger-sim cluster::tests::catch_up::a_snapshot_that_does_not_fit_",
    "kenger-sim cluster::tests::catch_up::a_snapshot_arrives_between_outages_that_",
    "kenger-sim cluster::tests::catch_up::a_transfer_begins_again_",
    "kenger-sim cluster::tests::catch_up::log_entries_",
    "kenger-sim cluster::tests::half_working::a_follower_",
    "kenger-sim cluster::tests::half_working::a_leader_behind_a_new_firewall_",
    "kenger-sim cluster::tests::half_working::a_leader_whose_disk_hangs_",
    "kenger-sim cluster::tests::half_working::a_leader_whose_links_",
    "kenger-sim cluster::tests::half_working::leadership_stays_",
    "kenger-sim cluster::tests::latency::",
    "kenger-state::memory ",
    "kenger-state::properties counts_indexes_",
    "kenger-state::properties each_registration_",
    "kenger-state::properties later_commands_",
    "kenger::program kengerctl::registry::the_route_benchmark_",
    "xtask dist::tarball::",
    // Disk faults with the optional engine. CI has them with sled.
    "kenger-cluster storage::tests::disk_full::redb_",
    "kenger-cluster storage::tests::flipped_bits::redb_",
    "kenger-cluster storage::tests::kill::redb_",
    "kenger-cluster storage::tests::power_cut::redb_",
    // CI has the same check as a step.
    "xtask tidy::tests::the_repository_is_tidy",
    // Each takes over 20 seconds on a slow machine, where CI would exceed its time.
    "kenger-api::api heartbeat::a_member_overloaded_with_writes_",
    "kenger-judge::rollouts corpus::one_seed_of_each_broken_",
    "kenger-sim cluster::tests::catch_up::the_status_names_",
    "kenger-sim cluster::tests::half_working::a_transfer_without_a_target_",
    "kenger::program auto_rollout::paths::during_a_hold_clients_",
    "kenger::program dev::page::an_api_error_",
    "kenger::program foreground::one_command_runs_a_machine_",
    "kenger::program gateway::grpc::a_canary_that_returns_internal_",
    "kenger::program gateway::health::a_policy_makes_the_django_check_",
    "kenger::program gateway::health::waits_fail_with_the_remedy_",
    "kenger::program reused_addresses::churn::",
    // Each starts a browser. CI has those of the dashboard's actions, drafts and editors.
    "kenger::program certificates::dashboard::",
    "kenger::program dashboard::accounts::",
    "kenger::program dashboard::finding::",
    "kenger::program dashboard::history::",
    "kenger::program dashboard::layout::",
    "kenger::program dashboard::rollouts::",
    "kenger::program dashboard::sessions::",
    // Long scenarios whose parts have shorter tests.
    "jepsen-tests::process encryption::founding_",
    "jepsen-tests::process releases::a_good_version_",
    "kenger-cluster::cluster restart::the_log_is_bounded_",
    "kenger-cluster::cluster leases::nodes_stay_online_when_leadership_is_transferred",
    "kenger-judge::rollouts goals::a_version_that_fails_ten_",
    "kenger-judge::rollouts corpus::good_releases_",
    "kenger-judge::rollouts corpus::no_broken_",
    "kenger-judge::rollouts corpus::one_seed_of_each_good_",
    "kenger-judge::rollouts scenarios::an_outage_of_both_versions_",
    "kenger-sim cluster::tests::a_power_cut_at_any_moment_",
    "kenger::program lost_directory::a_founder_is_readmitted_only_",
    "kenger::program auto_rollout::a_good_version_of_a_slow_quiet_site_",
    "kenger::program auto_rollout::a_new_version_takes_the_place_",
    "kenger::program auto_rollout::named_paths::a_default_release_",
    "kenger::program auto_rollout::paths::an_untested_write_",
    "kenger::program certificates::acme::an_unreachable_host_",
    "kenger::program certificates::acme::ari_causes_",
    "kenger::program certificates::acme::three_gateways_",
    "kenger::program certificates::recovery::an_unfinished_",
    "kenger::program certificates::recovery::cert_renew_abandons_an_order_",
    "kenger::program certificates::sharing::",
    "kenger::program dev::page::an_editor_asks_",
    "kenger::program dev::page::demo_traffic_",
    "kenger::program dev::page::each_action_",
    "kenger::program dev::page::every_section_",
    "kenger::program dev::page::the_page_shows_",
    "kenger::program hostile_clients::unfinished_heartbeats_",
    "kenger::program kengerctl::resources::changes_that_exceed_",
    "kenger::program kengerctl::rollout::services_are_released_",
    "kenger::program kengerctl::skew::a_site_with_hashed_assets_",
    "kenger::program run::readiness::after_a_minute_",
    "kenger::program run::sidecar::a_server_",
    "kenger::program scenarios::",
    "kenger::program webhook::problems::a_gateway_reports_",
    "kenger::program webhook::problems::a_gateway_with_a_revoked_",
    "kenger::program webhook::problems::routes_are_reported_",
    "kenger::program webhook::problems::the_webhook_of_the_settings_",
];

pub(in crate::suite) fn tier(test: &Test) -> Tier {
    // Only `--all` builds the benchmark.
    if test.id.starts_with("kenger-bench ") {
        Tier::All
    } else if test.is_quick {
        Tier::Unit
    } else if is_listed(DEFAULT, &test.id) {
        Tier::Default
    } else if own_step(&test.id).is_some() || is_listed(ALL, &test.id) {
        Tier::All
    } else {
        Tier::Ci
    }
}

/// Returns the names of the slow test programs that have tests of the default tier.
pub(super) fn default_programs() -> BTreeSet<&'static str> {
    DEFAULT.iter().filter_map(|prefix| Some(prefix.split_once(' ')?.0.split_once("::")?.1)).collect()
}

pub(in crate::suite) fn own_step(id: &str) -> Option<&'static str> {
    OWN_STEP.iter().find(|(prefix, _)| id.starts_with(prefix)).map(|(_, step)| *step)
}

fn all_prefixes() -> Vec<&'static str> {
    [&OWN_STEP.map(|(prefix, _)| prefix), DEFAULT, ALL].concat()
}

fn is_listed(prefixes: &[&str], id: &str) -> bool {
    prefixes.iter().any(|prefix| id.starts_with(prefix))
}

/// Fails if an entry matches none of the slow tests `ids`, so that a renamed test does not change its tier unnoticed.
pub(super) fn check_prefixes(ids: &[&str]) -> Result<(), String> {
    match all_prefixes().iter().find(|prefix| !ids.iter().any(|id| id.starts_with(**prefix))) {
        Some(prefix) => Err(format!("no slow test starts with {prefix:?}; correct the entry in {}", file!())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_test_is_in_the_tier_of_ci_unless_it_is_listed() {
        let tier_of = |id, is_quick| tier(&Test::fake(id, is_quick));
        assert_eq!(tier_of("kenger settings::any", true), Tier::Unit);
        assert_eq!(tier_of("kenger::program dev::readme::any", false), Tier::Default);
        assert_eq!(tier_of("jepsen-tests::process encryption::any", false), Tier::Ci);
        assert_eq!(tier_of("jepsen-tests::process mixed_releases::any", false), Tier::All);
    }

    #[test]
    fn an_entry_without_a_test_is_an_error() {
        let ids = all_prefixes();
        assert_eq!(check_prefixes(&ids), Ok(()));
        assert!(check_prefixes(&ids[1..]).unwrap_err().contains(CONTAINERS));
    }
}
