//! What `auth apply` would change, and whose access that would cost.

use std::collections::BTreeSet;

use super::ROOT;
use super::accounts::{Accounts, permission_changes};
use super::needs::{self, Need};
use super::passwords::Passwords;
use crate::session::Session;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::guard::{Harm, Plan};
use etcd_config::auth_file::{APPLY_MARK, AuthFile, RoleChanges};

pub(super) struct Task {
    pub(super) before: Accounts,
    pub(super) wanted: AuthFile,
    pub(super) passwords: Passwords,
    pub(super) needs: Vec<Need>,
}

impl Task {
    /// The needs that are met now. While authentication is off, all are.
    fn working(&self) -> impl Iterator<Item = &Need> {
        let is_met = |need: &Need| need.is_met_by(self.before.roles_of(&need.user));
        self.needs.iter().filter(move |need| !self.before.is_enabled || is_met(need))
    }

    /// The needs that stay met although the file omits their users.
    pub(super) fn kept(&self) -> impl Iterator<Item = &Need> {
        self.working().filter(|it| it.user != ROOT && !self.wanted.users.contains_key(&it.user))
    }

    pub(super) fn deleted(&self) -> impl Iterator<Item = &str> {
        self.before.users.keys().map(String::as_str).filter(|user| {
            self.wanted.drops(user, self.before.roles_of(user), APPLY_MARK)
                && self.kept().all(|need| need.user != *user)
        })
    }

    /// The users that lose the role root, or are deleted with it.
    pub(super) fn demoted(&self) -> impl Iterator<Item = &str> {
        let named = self.wanted.users.iter().filter(|(_, roles)| !roles.contains(ROOT));
        let users = self.deleted().chain(named.map(|(user, _)| user.as_str()));
        users.filter(|user| self.before.holds(user, ROOT))
    }

    pub(super) async fn plan(&self, session: &Session) -> Result<Plan, Failure> {
        let caller = needs::of_caller(session);
        let is_taken = |need: &&Need| {
            self.wanted.users.get(&need.user).is_some_and(|roles| !need.is_met_by(roles))
        };
        let has_root = self.before.users.contains_key(ROOT) || self.passwords.contains_key(ROOT);
        let may_lose_access = caller.is_none()
            || self.needs.iter().any(|need| need.is_of_caller() && is_taken(&need))
            || needs::may_lose_certificate(session);
        if !has_root && may_lose_access {
            let text = "nothing was changed, because the user root does not exist, and you could \
                be left without administrator access. Add root with a password first: etcdctl \
                user add root";
            return Err(Failure::new(ExitKind::Error, text));
        }
        let mut plan = Plan::default();
        for (role, wanted) in &self.wanted.roles {
            if !self.before.roles.contains(role) {
                plan.change(format!("add the role {role}"));
            } else if !permission_changes(session, role, wanted).await?.is_empty() {
                plan.change(format!("change the permissions of the role {role}"));
            }
        }
        self.list_user_changes(&mut plan);
        let deleted = Vec::from_iter(self.deleted()).join(", ");
        if !deleted.is_empty() {
            let cause = format!(
                "this file leaves out users of an earlier file, so they would be deleted: \
                 {deleted}. To keep them, list all users in one file."
            );
            plan.harm(Harm::Access, Harm::Access.with_consent(&cause));
        }
        for Need { user, role, client, .. } in self.working().filter(is_taken) {
            let cause = format!(
                "{client} logs in as {user} and needs the role {role}, but the file does not \
                 grant that role. Give {user} that role in the file, or leave {user} out."
            );
            plan.harm(Harm::Access, cause);
        }
        let is_unknown = caller.is_none() && self.before.is_enabled;
        for user in self.demoted().filter(|_| is_unknown) {
            let cause = format!(
                "{user} would lose the role root, and may be the user that you are logged in as. \
                 Log in with --user or a certificate, so that etcdctl can tell which user \
                 you are."
            );
            plan.harm(Harm::Access, cause);
        }
        Ok(plan)
    }

    fn list_user_changes(&self, plan: &mut Plan) {
        for (user, wanted) in &self.wanted.users {
            let roles = Vec::from_iter(wanted.iter().map(String::as_str)).join(", ");
            let changes = RoleChanges::between(self.before.roles_of(user), wanted, APPLY_MARK);
            if !self.before.users.contains_key(user) {
                plan.change(format!("add the user {user} with the roles [{roles}]"));
            } else if changes.affect_access() {
                plan.change(format!("set the roles of the user {user} to [{roles}]"));
            }
        }
        for user in self.deleted() {
            plan.change(format!("delete the user {user}"));
        }
        for user in self.passwords.keys() {
            plan.change(format!("set the password of the user {user}, if it differs"));
        }
        let mut listed = BTreeSet::new();
        for need @ Need { user, role, client, .. } in self.kept() {
            if !need.is_met_by(self.before.roles_of(user)) && listed.insert(user) {
                plan.change(format!("give the user {user} the role {role}, for {client}"));
            }
        }
        if !self.before.is_enabled {
            plan.change("enable authentication");
        }
    }
}
