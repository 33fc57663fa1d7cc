//! The guard of the commands that can cost a quorum, data or the caller's access.

use std::collections::BTreeSet;
use std::io::{IsTerminal, stdin};

use serde_json::{Value, json};

use etcd_base::args::{Flag, Values};

pub const DRY_RUN: Flag<bool> = Flag::new("dry-run", "Only show what would happen.");
pub const YES: Flag<bool> = Flag::new(
    "yes",
    "Never prompt. Fail if the command risks a loss that --accept-loss does not list.",
);
pub const ACCEPT_LOSS: Flag<Vec<String>> = Flag::new(
    "accept-loss",
    "Continue despite these kinds of loss: quorum, data, access, encryption.",
)
.placeholder("KIND,…");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    Quorum,
    Data,
    Access,
    Encryption,
}

impl Harm {
    pub const ALL: [Self; 4] = [Self::Quorum, Self::Data, Self::Access, Self::Encryption];

    /// The cause, for an operator who has passed --force and lacks only the consent. Any other
    /// refusal names the safe step alone.
    pub fn with_consent(self, cause: &str) -> String {
        format!("{}.{}", cause.trim_end_matches('.'), self.consent_hint())
    }

    fn consent_hint(self) -> String {
        format!(" You can accept this loss with --{}={}.", ACCEPT_LOSS.name, self.name())
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Data => "data",
            Self::Access => "access",
            Self::Encryption => "encryption",
        }
    }
}

/// What a command is about to do.
#[derive(Debug, Default)]
pub struct Plan {
    /// Each change is a clause in the imperative, such as "remove the member db2".
    pub changes: Vec<String>,
    /// Each harm has its cause and the safe next step. A harm that cannot be ruled out counts.
    pub harms: Vec<(Harm, String)>,
}

/// What the operator has agreed to on the command line.
#[derive(Clone, Debug, Default)]
pub struct Consent {
    pub dry_run: bool,
    pub yes: bool,
    pub accepted: Vec<Harm>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    Proceed,
    /// The caller prints the plan, and changes nothing.
    DryRun,
}

#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    #[error("--accept-loss takes quorum, data, access and encryption, not {0:?}")]
    UnknownHarm(String),
    /// The text of a harmful plan that has no consent.
    #[error("nothing was changed, because a loss was not accepted.\n{0}")]
    Refused(String),
    #[error("nothing was changed")]
    Declined,
}

impl Consent {
    pub fn of(values: &Values) -> Result<Self, GuardError> {
        let harm = |name: String| {
            let known = Harm::ALL.into_iter().find(|harm| harm.name() == name);
            known.ok_or(GuardError::UnknownHarm(name))
        };
        let accepted = values.get(&ACCEPT_LOSS).into_iter().map(harm).collect::<Result<_, _>>()?;
        let dry_run = values.get(&DRY_RUN);
        let yes = values.get(&YES);
        Ok(Self { dry_run, yes, accepted })
    }
}

impl Plan {
    pub fn change(&mut self, text: impl Into<String>) {
        self.changes.push(text.into());
    }

    pub fn harm(&mut self, harm: Harm, cause: impl Into<String>) {
        self.harms.push((harm, cause.into()));
    }

    pub fn text(&self) -> String {
        self.describe("The command would:", |_, cause| cause)
    }

    /// The text of a plan that needs no further consent, and is about to run.
    pub fn announcement(&self) -> String {
        self.describe("The command will:", |harm, cause| {
            cause.strip_suffix(&harm.consent_hint()).unwrap_or(cause)
        })
    }

    fn describe(&self, heading: &str, shown: fn(Harm, &str) -> &str) -> String {
        let heading = (!self.changes.is_empty()).then(|| heading.to_owned());
        let changes = self.changes.iter().map(|change| format!("  - {change}"));
        let loss = |(harm, cause): &(Harm, String)| {
            format!("Loss of {}: {}", harm.name(), shown(*harm, cause))
        };
        let harms = self.harms.iter().map(loss);
        heading.into_iter().chain(changes).chain(harms).collect::<Vec<_>>().join("\n")
    }

    pub fn json(&self) -> Value {
        let losses = self.harms.iter().map(|(harm, why)| json!({"of": harm.name(), "cause": why}));
        json!({"changes": self.changes, "losses": losses.collect::<Vec<_>>()})
    }

    /// A harmless plan needs no consent. A dry run fails where the same call in a script would.
    pub fn decide(&self, consent: &Consent) -> Result<Decision, GuardError> {
        let harms = self.harms.iter().map(|(harm, _)| *harm);
        let open: BTreeSet<Harm> = harms.filter(|harm| !consent.accepted.contains(harm)).collect();
        let may_prompt = !consent.dry_run && !consent.yes && stdin().is_terminal();
        if !open.is_empty() && !may_prompt {
            return Err(GuardError::Refused(self.text()));
        }
        if consent.dry_run {
            return Ok(Decision::DryRun);
        }
        if !self.harms.is_empty() {
            eprintln!("{}", if open.is_empty() { self.announcement() } else { self.text() });
        }
        for name in open.into_iter().map(Harm::name) {
            if prompt(&format!("Type \"{name}\" to accept that loss, or press Enter to stop:"))
                != name
            {
                return Err(GuardError::Declined);
            }
        }
        Ok(Decision::Proceed)
    }
}

/// The operator's response in lower case, which is empty if it cannot be read.
pub fn prompt(question: &str) -> String {
    eprint!("{question} ");
    stdin().lines().next().and_then(Result::ok).unwrap_or_default().trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_needs_its_own_consent() {
        let consent = |dry_run, accepted: &[Harm]| Consent {
            dry_run,
            yes: true,
            accepted: accepted.to_vec(),
        };
        let mut plan = Plan::default();
        plan.change("remove db2");
        assert_eq!(plan.decide(&Consent::default()).unwrap(), Decision::Proceed);
        plan.harm(Harm::Quorum, "db3 is down");
        for (dry_run, decision) in [(false, Decision::Proceed), (true, Decision::DryRun)] {
            let refusal = plan.decide(&consent(dry_run, &[Harm::Data])).unwrap_err().to_string();
            assert!(refusal.contains("db3 is down") && !refusal.contains("--"), "{refusal}");
            assert_eq!(plan.decide(&consent(dry_run, &[Harm::Quorum])).unwrap(), decision);
        }
    }

    #[test]
    fn an_announcement_names_no_flag_for_consent() {
        let mut plan = Plan::default();
        plan.change("replace the certificates");
        plan.harm(Harm::Access, Harm::Access.with_consent("app uses them"));
        assert!(plan.text().ends_with("--accept-loss=access."), "{}", plan.text());
        assert_eq!(
            plan.announcement(),
            "The command will:\n  - replace the certificates\nLoss of access: app uses them."
        );
    }
}
