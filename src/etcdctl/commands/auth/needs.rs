//! The users that must keep working: the caller, and those of the package's own services.

use std::path::Path;

use super::ROOT;
use super::accounts::{Accounts, add_role, add_user, grant_role};
use crate::global_flags::{CERT, GLOBAL, PASSWORD, USER};
use crate::session::settings::{SERVICE, Settings, local_member};
use crate::session::{Environment, Session};
use etcd_base::args::Values;
use etcd_base::types::roles::{JOIN, SNAPSHOT};
use etcd_command::failure::Failure;
use etcd_config::Service;
use etcd_pki::certs::{ADMIN, ISSUER_USER, Layout, certificates_in};
use etcd_proto::etcdserverpb::MemberListRequest;

/// A user, and the role without which something stops working.
#[derive(Clone)]
pub(super) struct Need {
    pub(super) user: String,
    /// `None` for a login by certificate.
    pub(super) password: Option<String>,
    pub(super) role: &'static str,
    /// What logs in as this user.
    pub(super) client: &'static str,
}

impl Need {
    pub(super) fn is_met_by<'a>(&self, roles: impl IntoIterator<Item = &'a String>) -> bool {
        roles.into_iter().any(|role| role == self.role || role == ROOT)
    }
}

fn certificate(session: &Session) -> Option<&Path> {
    session.options().tls.as_ref()?.cert_file.as_deref()
}

fn user_of(certificate: &Path) -> Option<String> {
    let user = certificates_in(certificate).first()?.user().to_owned();
    (!user.is_empty()).then_some(user)
}

/// `None` for a caller without a login, and for one whose token hides its name.
pub(super) fn of_caller(session: &Session) -> Option<Need> {
    let (user, password) = match session.options().user.clone() {
        Some((user, password)) => (user, Some(password)),
        None if session.options().token.is_some() => return None,
        None => (user_of(certificate(session)?)?, None),
    };
    Some(Need { user, password, role: ROOT, client: "this command" })
}

pub(super) async fn find(
    session: &Session,
    accounts: &Accounts,
    environment: &Environment,
) -> Result<Vec<Need>, Failure> {
    let mut needs = Vec::from_iter(of_caller(session));
    // Under another CA, anybody may have a certificate with one of these names.
    let layout = certificate(session).and_then(|path| path.ancestors().nth(2)).map(Layout::of);
    if layout.is_some_and(|it| it.issuer().exists()) || accounts.holds(ISSUER_USER, JOIN) {
        for (user, role, client) in
            [(ADMIN, ROOT, "root's etcdctl on each member"), (ISSUER_USER, JOIN, "each issuer")]
        {
            needs.push(Need { user: user.to_owned(), password: None, role, client });
        }
    }
    if !has_local_member(session, environment).await? {
        return Ok(needs);
    }
    for (unit, role) in [("etcd-archive.service", ROOT), ("etcd-backup.service", SNAPSHOT)] {
        let service = Service::find_unit(unit, local_member::unit_path(environment));
        // An archive that is not in use is no reason to grant the role root.
        let Some(service) = service.filter(|it| role != ROOT || it.is_enabled(unit)) else {
            continue;
        };
        match login_of(&service, environment) {
            Some((user, password)) => needs.push(Need { user, password, role, client: unit }),
            None => eprintln!(
                "warning: found no login for {unit}, which needs a user with the role {role}: \
                 set ETCDCTL_USER=NAME:PASSWORD in its EnvironmentFile, and run `etcdctl auth \
                 init` as root on this machine"
            ),
        }
    }
    Ok(needs)
}

async fn has_local_member(session: &Session, environment: &Environment) -> Result<bool, Failure> {
    let Ok(Some(config)) = local_member::config(environment) else { return Ok(false) };
    let urls = Vec::from_iter(config.member.advertise_client_urls.iter().map(ToString::to_string));
    let request = MemberListRequest::default();
    let members = session.request(session.client.cluster().member_list(request)).await?.members;
    let mut namesakes = members.iter().filter(|member| member.name == config.member.name);
    Ok(namesakes.any(|member| member.client_ur_ls.iter().any(|url| urls.contains(url))))
}

/// Resolves the settings as the unit's own command does.
fn login_of(service: &Service, environment: &Environment) -> Option<(String, Option<String>)> {
    let mut variables = Environment::from_iter(service.read().ok()?.0.variables);
    variables.extend(environment.clone().remove_entry("SYSTEMD_UNIT_PATH"));
    let mut values = Values::new(&[GLOBAL, &[SERVICE.default("true").spec]].concat());
    Settings::resolve(&mut values, &variables, Path::new("/")).ok()?;
    let (user, password) = match (values.non_empty(&USER), values.non_empty(&PASSWORD)) {
        (None, _) => return Some((user_of(Path::new(values.non_empty(&CERT)?))?, None)),
        (Some(user), None) => user.split_once(':')?,
        (Some(user), Some(password)) => (user, password),
    };
    Some((user.to_owned(), Some(password.to_owned())))
}

/// Adds the users and roles that are missing. Root is left to [`super::enabling`].
pub(super) async fn meet(session: &Session, needs: &[Need]) -> Result<(), Failure> {
    let mut accounts = Accounts::read(session).await?;
    for need in needs {
        if need.user == ROOT || need.is_met_by(accounts.roles_of(&need.user)) {
            continue;
        }
        if !accounts.users.contains_key(&need.user) {
            add_user(session, &need.user, need.password.as_deref()).await?;
        }
        if accounts.roles.insert(need.role.to_owned()) {
            add_role(session, need.role).await?;
        }
        grant_role(session, &need.user, need.role).await?;
        accounts.users.entry(need.user.clone()).or_default().push(need.role.to_owned());
    }
    Ok(())
}
