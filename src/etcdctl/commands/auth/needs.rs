//! The users that must keep working: those of the caller and of the package's own services, as far as
//! these are no administrators by their certificates.

use std::path::Path;

use super::accounts::{Accounts, add_role, add_user, grant_role};
use super::{ROOT, recognition};
use crate::global_flags::{CERT, GLOBAL, PASSWORD, USER};
use crate::session::settings::{SERVICE, Settings, local_member};
use crate::session::{Environment, Session};
use etcd_base::args::Values;
use etcd_base::types::roles::{JOIN, SNAPSHOT};
use etcd_base::types::transition::Transition;
use etcd_command::failure::Failure;
use etcd_command::format::Format;
use etcd_config::Service;
use etcd_pki::certs::{ADMIN, ISSUER_USER, Layout, certificates_in};
use etcd_proto::etcdserverpb::MemberListRequest;

const CALLER: &str = "this command";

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

    pub(super) fn is_of_caller(&self) -> bool {
        self.client == CALLER
    }
}

/// The directory of the built-in CAs' files that has the caller's certificate.
fn layout(session: &Session) -> Option<Layout> {
    let layout = Layout::of(session.certificate_file()?.ancestors().nth(2)?);
    layout.issuer().exists().then_some(layout)
}

/// Whether `etcd cert transition abort` could still delete the caller's certificate and its CA.
pub(super) fn may_lose_certificate(session: &Session) -> bool {
    let stage = layout(session).and_then(|layout| Transition::of(&layout.trust_state().revoked));
    stage == Some(Transition::Open) && session.options().user.is_none()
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
        None => (user_of(session.certificate_file()?)?, None),
    };
    Some(Need { user, password, role: ROOT, client: CALLER })
}

pub(super) async fn find(
    session: &Session,
    accounts: &Accounts,
    environment: &Environment,
) -> Result<Vec<Need>, Failure> {
    // Under another CA, anybody may have a certificate with the name of one of our services.
    let enables_with_own_cas = !accounts.is_enabled && layout(session).is_some();
    let has_service_users = accounts.holds(ISSUER_USER, JOIN) && accounts.holds(ADMIN, ROOT);
    let are_roles_ignored = enables_with_own_cas
        && !has_service_users
        && !recognition::all_members_know_roles(session).await?;
    let is_administrator = !are_roles_ignored && recognition::is_administrator(session).await?;
    let mut needs = Vec::from_iter(of_caller(session).filter(|_| !is_administrator));
    for (user, role) in [(ADMIN, ROOT), (ISSUER_USER, JOIN)] {
        let is_in_use = accounts.holds(ISSUER_USER, JOIN) && accounts.holds(user, role);
        if are_roles_ignored || is_in_use {
            let client = "a machine whose member is a Go etcd or older than 1.3.0";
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
        let settings = settings_of(&service, environment);
        if let Some(settings) = &settings
            && needs_no_user(settings).await
        {
            continue;
        }
        match settings.as_ref().and_then(login_of) {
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
    // During a transition, the list shows the plaintext URLs with TLS.
    let urls = config.member.advertise_client_urls.iter();
    let urls = Vec::from_iter(urls.flat_map(|url| [url.to_string(), url.with_tls().to_string()]));
    let request = MemberListRequest::default();
    let members = session.request(session.client.cluster().member_list(request)).await?.members;
    let mut namesakes = members.iter().filter(|member| member.name == config.member.name);
    Ok(namesakes.any(|member| member.client_ur_ls.iter().any(|url| urls.contains(url))))
}

/// Resolves the settings as the unit's own command does.
fn settings_of(service: &Service, environment: &Environment) -> Option<Values> {
    let mut variables = Environment::from_iter(service.read().ok()?.0.variables);
    variables.extend(environment.clone().remove_entry("SYSTEMD_UNIT_PATH"));
    let mut values = Values::new(&[GLOBAL, &[SERVICE.default("true").spec]].concat());
    Settings::resolve(&mut values, &variables, Path::new("/")).ok()?;
    Some(values)
}

/// A unit whose certificate claims to be an administrator's gets a user only if its member says
/// otherwise, since that user would also admit an old CA's certificate of the same name.
async fn needs_no_user(settings: &Values) -> bool {
    // A user without a password would be prompted for.
    if settings.non_empty(&USER).is_some() {
        return false;
    }
    let Ok(session) = Session::unconnected(settings, Format::Simple).await else { return false };
    recognition::is_administrator(&session).await.unwrap_or(true)
}

fn login_of(values: &Values) -> Option<(String, Option<String>)> {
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
