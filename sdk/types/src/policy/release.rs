//! Completes the request for a rollout with the defaults of its namespaces.

use super::RolloutPolicy;
use crate::api::RolloutRequest;
use crate::{Invalid, NamespaceName};

impl RolloutRequest {
    /// Sets the absent fields from the policies of all namespaces of the release.
    ///
    /// # Errors
    /// The policies disagree about an absent field. The services of a release share one value of each.
    pub fn apply_defaults(
        &mut self,
        policy_of: impl Fn(&NamespaceName) -> RolloutPolicy,
    ) -> Result<(), Invalid> {
        let names = std::iter::once(&self.ns).chain(self.with.iter().map(|service| &service.ns));
        let mut release = Release { policies: names.map(policy_of).collect(), disputed: Vec::new() };

        // The pace: a namespace without a value follows the others.
        release.fill("--steps", &mut self.steps, |it| it.steps.clone());
        release.fill("--step-time", &mut self.step_seconds, |it| it.step_seconds);
        release.fill("--bake-time", &mut self.bake_seconds, |it| it.bake_seconds);
        release.fill("--warm-up", &mut self.warm_up_seconds, |it| it.warm_up_seconds);
        release.fill("--manual", &mut self.manual, |it| it.manual);

        // These describe one service or turn a safeguard off, so no namespace inherits them from another.
        release.fill("--check", &mut self.checks, |it| Some(sorted(it.checks.as_deref())));
        release.fill("--allow", &mut self.allow, |it| Some(it.allow.clone().unwrap_or_default()));
        release.fill("--quiet-ok", &mut self.quiet_ok, |it| it.quiet_ok.or(Some(false)));
        release.fill("--hold-new", &mut self.hold_new, |it| it.hold_new.or(Some(false)));
        release.fill("--no-retry", &mut self.no_retry, |it| it.no_retry.or(Some(false)));
        release.fill("--no-cookie", &mut self.no_cookie, |it| it.no_cookie.or(Some(false)));
        release.fill("--require-text", &mut self.require_text, |policy| {
            Some(sorted(policy.require_text.as_deref()))
        });
        release.fill("--forbid-text", &mut self.forbid_text, |policy| {
            Some(sorted(policy.forbid_text.as_deref()))
        });
        release.fill("--query", &mut self.queries, |policy| Some(sorted(policy.queries.as_deref())));

        if release.disputed.is_empty() {
            return Ok(());
        }
        Err(Invalid(format!(
            "the namespaces of this release have different defaults for {}; set each explicitly for the whole \
             release, see `kengerctl policy show`",
            release.disputed.join(", ")
        )))
    }
}

struct Release {
    policies: Vec<RolloutPolicy>,
    /// The flags about which the policies disagree.
    disputed: Vec<&'static str>,
}

impl Release {
    fn fill<T: PartialEq>(
        &mut self,
        flag: &'static str,
        field: &mut Option<T>,
        default: impl Fn(&RolloutPolicy) -> Option<T>,
    ) {
        if field.is_some() {
            return;
        }

        let mut defaults = self.policies.iter().filter_map(default);
        let first = defaults.next();
        if defaults.all(|other| Some(other) == first) {
            *field = first;
        } else {
            self.disputed.push(flag);
        }
    }
}

fn sorted<T: Ord + Clone>(items: Option<&[T]>) -> Vec<T> {
    let mut items = items.unwrap_or_default().to_vec();
    items.sort();
    items
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::rollout::{RolloutSettings, Steps};
    use crate::rollout_options::RolloutOptions;

    /// Completes a release of `web` and `orders`, which have these defaults.
    fn complete(mut body: Value, web: &Value, orders: &Value) -> Result<RolloutRequest, Invalid> {
        body["ns"] = json!("web");
        body["to"] = json!("v2");
        body["with"] = json!([{"ns": "orders", "to": "v7"}]);

        let mut request = RolloutRequest::deserialize(body).unwrap();
        request.apply_defaults(|ns| {
            RolloutPolicy::deserialize(if ns.as_str() == "web" { web } else { orders }).unwrap()
        })?;
        Ok(request)
    }

    fn all_fields() -> Value {
        json!({"steps": [50, 100], "step_seconds": 1, "bake_seconds": 2, "warm_up_seconds": 3, "manual": true,
            "quiet_ok": true, "hold_new": true, "checks": ["/"], "allow": ["4xx"], "no_retry": true, "no_cookie": true})
    }

    #[test]
    fn a_default_has_the_effect_of_its_field() {
        let explicit = complete(all_fields(), &json!({}), &json!({})).unwrap();
        assert_eq!(complete(json!({}), &all_fields(), &all_fields()), Ok(explicit));
    }

    #[test]
    fn an_explicit_field_wins_even_if_it_has_the_built_in_default() {
        let mut body = json!(RolloutSettings::default());
        body["steps"] = json!(Steps::default());
        body.as_object_mut().unwrap().append(json!(RolloutOptions::default()).as_object_mut().unwrap());

        let request = complete(body, &all_fields(), &json!({"step_seconds": 9})).unwrap();
        assert_eq!(request.settings(), RolloutSettings::default());
        assert_eq!(request.options(), RolloutOptions::default());
        assert_eq!(request.steps, Some(Steps::default()));
    }

    #[test]
    fn a_text_implies_a_check_and_each_kind_of_veto_has_a_separate_default() {
        let policy = json!({"require_text": ["/cart Total", "/cart Pay"], "forbid_text": ["Oops"], "queries": ["a < 1"]});
        let options = |body| complete(body, &policy, &policy).unwrap().options();

        assert_eq!(json!(options(json!({"checks": ["/a"]})).checks), json!(["/a", "/cart"]));
        let flags = options(json!({"require_text": []})).quoted_flags();
        assert_eq!(flags, "--check=/ '--forbid-text=* Oops' '--query=a < 1'");
        assert!(complete(json!({}), &policy, &json!({})).is_err());
    }

    #[test]
    fn a_namespace_inherits_only_the_pace_of_another() {
        let request = complete(json!({}), &json!({"step_seconds": 9}), &json!({"manual": true})).unwrap();
        assert_eq!((request.step_seconds, request.manual), (Some(9), Some(true)));

        let Invalid(error) = complete(json!({}), &json!({"step_seconds": 9}), &all_fields()).unwrap_err();
        let disputed = "for --step-time, --check, --allow, --quiet-ok, --hold-new, --no-retry, --no-cookie;";
        assert!(error.contains(disputed), "{error}");
    }
}
