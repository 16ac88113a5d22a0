//! How long a version of `kenger deploy` may take to register again, as after a reboot.
//!
//! Its units report each crash. So if it has no node and has reported none, it is probably starting.

use std::time::Duration;

use kenger_types::{ServiceVersion, Timestamp, parse};

use super::crashes::RecentCrashes;
use crate::trust::AppSettings;

/// The default and the maximum of `kenger deploy --start-timeout`. The settings omit a default.
const DEFAULT: Duration = Duration::from_secs(60);
const MAX: Duration = Duration::from_secs(3_600);

/// Returns zero for a version that something else has started, or that has crashed `since` the start of the rollout.
pub(super) fn seconds(
    settings: &AppSettings,
    crashes: &RecentCrashes,
    version: &ServiceVersion,
    since: Timestamp,
) -> u32 {
    let Some(flags) = settings.get(version).filter(|_| !crashes.has_server_crashed(version, since)) else {
        return 0;
    };
    let timeout = flags.get("--start-timeout").and_then(|text| parse::duration(text).ok());
    timeout.unwrap_or(DEFAULT).min(MAX).as_secs().try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::rollout::crashes::Crash;

    #[test]
    fn only_a_deployed_version_whose_server_has_not_crashed_gets_its_start_timeout() {
        let settings = json!({
            "plain": {}, "slow": {"--start-timeout": "300s"}, "endless": {"--start-timeout": "9h"},
            "crashed": {}, "recovered": {}, "worker": {},
        });
        let settings = from_value(settings).unwrap();
        let mut crashes = RecentCrashes::default();
        for (version, worker, at_ms) in
            [("recovered", None, 1), ("crashed", None, 3), ("worker", Some("jobs"), 3)]
        {
            let at = Timestamp::from_unix_ms(at_ms);
            crashes.add(Crash { version: version.parse().unwrap(), worker: worker.map(str::to_owned), at });
        }

        let since = Timestamp::from_unix_ms(2);
        for (version, expected) in [
            ("plain", 60),
            ("slow", 300),
            ("endless", 3_600),
            ("crashed", 0),
            ("recovered", 60),
            ("worker", 60),
            ("other", 0),
        ] {
            assert_eq!(seconds(&settings, &crashes, &version.parse().unwrap(), since), expected, "{version}");
        }
    }
}
