//! Finds the rules of a policy that do not do what they say.

use std::slice::from_ref;

use super::{Rule, covers, error};
use crate::Kind;
use etcd_base::types::range::KeyRange;
use etcd_config::yaml::YamlError;

/// Fails if less is recorded than the policy asks for. Returns the other rules without effect.
pub(super) fn check(rules: &[Rule]) -> Result<Vec<YamlError>, YamlError> {
    let records = |rules: &[Rule]| rules.iter().any(|rule| rule.record);
    let mut warnings = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let is_general = rule.kinds.is_empty() && rule.users.is_empty() && rule.prefixes.is_empty();
        let hidden_by = rule.hidden_by(&rules[..index]);
        if !records(rules) && !is_general {
            let text = "no rule records anything; end the list with `- record: true`";
            return Err(error(rule.line, text));
        } else if let Some(earlier) = hidden_by.filter(|_| rule.record || !is_general) {
            let text = format!(
                "all or part of this audit rule is never reached, because the rule in line {} \
                 matches the same requests first; move this rule above that line",
                earlier.line
            );
            if rule.record && !earlier.record {
                return Err(error(rule.line, &text));
            }
            warnings.push(error(rule.line, &text));
        } else if !records(&rules[index..]) && !is_general {
            let text = "this `record: false` rule has no effect, because the first matching rule applies \
                 and no later rule records anything; move this rule above the rules with `record: \
                 true`";
            warnings.push(error(rule.line, text));
        }
    }
    Ok(warnings)
}

impl Rule {
    /// An earlier rule that decides in place of this one, for one of its kinds, users or prefixes.
    fn hidden_by<'a>(&self, earlier: &'a [Self]) -> Option<&'a Self> {
        let kinds = if self.kinds.is_empty() { &Kind::ALL[..] } else { &self.kinds };
        let users = &self.users[..];
        let prefixes = &self.prefixes[..];
        let parts = [(kinds, users, prefixes)]
            .into_iter()
            .chain(self.kinds.iter().map(|kind| (from_ref(kind), users, prefixes)))
            .chain(users.iter().map(|user| (kinds, from_ref(user), prefixes)))
            .chain(prefixes.iter().map(|prefix| (kinds, users, from_ref(prefix))));
        let found = parts.filter_map(|(kinds, users, keys)| decider(earlier, kinds, users, keys));
        found.min_by_key(|rule| rule.record)
    }
}

/// If `rules` decide all requests with these conditions, one that does; rather one that skips.
fn decider<'a>(
    rules: &'a [Rule],
    kinds: &[Kind],
    users: &[String],
    prefixes: &[KeyRange],
) -> Option<&'a Rule> {
    let mut found: Option<&Rule> = None;
    for kind in kinds {
        for (user, prefix) in each(users).flat_map(|user| each(prefixes).map(move |it| (user, it)))
        {
            let rule = rules.iter().find(|rule| {
                let has_prefix = |range| rule.prefixes.iter().any(|own| covers(own, range));
                rule.has_kind(*kind)
                    && (rule.users.is_empty() || user.is_some_and(|it| rule.users.contains(it)))
                    && (rule.prefixes.is_empty() || prefix.is_some_and(has_prefix))
            })?;
            found = found.filter(|found| !found.record).or(Some(rule));
        }
    }
    found
}

/// The items of a condition, or one `None` if there is no condition.
fn each<T>(items: &[T]) -> impl Iterator<Item = Option<&T>> {
    items.iter().map(Some).chain(items.is_empty().then_some(None))
}
