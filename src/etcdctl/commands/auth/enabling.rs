//! Enables authentication without locking everybody out. A server checks logins only while
//! authentication is on, so a temporary administrator checks them, and can turn it off again.

use tonic::{Code, Response};

use super::ROOT;
use super::accounts::{Accounts, add_role, add_user};
use super::passwords::{self, Passwords, Verdict};
use crate::session::Session;
use etcd_base::args::password::stripped;
use etcd_base::types::hex::hex;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_config::auth_file::AuthFile;
use etcd_net::transport::random;
use etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleListRequest, AuthUserAddRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, AuthUserListRequest,
};

const TEMPORARY: &str = "etcd:enabling";

/// What shows that an administrator can log in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// The caller, or root with a password that this run has set, logs in.
    Login,
    /// It is enough that root has a password: scripts add root, and then apply a file without a login.
    RootHasPassword,
}

/// Nobody knows the password of the temporary user that an interrupted run has left.
pub(super) async fn remove_leftover(session: &Session, accounts: &Accounts) -> Result<(), Failure> {
    if accounts.users.contains_key(TEMPORARY) {
        remove(session, TEMPORARY).await?;
    }
    Ok(())
}

pub(super) async fn enable(
    session: &Session,
    before: &Accounts,
    passwords: &Passwords,
    wanted: &AuthFile,
    proof: Proof,
) -> Result<(), Failure> {
    let secret =
        random::<24>().map_err(|error| Failure::new(ExitKind::Error, error.to_string()))?;
    let secret = hex(&secret);
    let has_root = before.users.contains_key(ROOT);
    let login = session.options().user.as_ref().filter(|(user, _)| user == ROOT);
    let known = passwords.get(ROOT).or(login.map(|(_, password)| password));
    if !has_root {
        // A user that is added without a password can never get one.
        add_user(session, ROOT, Some(known.unwrap_or(&secret))).await?;
    } else if let Some(password) = passwords.get(ROOT).filter(|it| stripped(it) == it.as_str()) {
        // After an interruption, the next run logs in with this password.
        passwords::change(session, ROOT, password).await?;
    }
    let mut auth = session.client.auth();
    let name = TEMPORARY.to_owned();
    let add = AuthUserAddRequest { name, password: secret.clone(), ..Default::default() };
    session.request(auth.user_add(add)).await?;
    let roles = session.request(auth.role_list(AuthRoleListRequest {})).await?.roles;
    if !roles.iter().any(|role| role == ROOT) {
        add_role(session, ROOT).await?;
    }
    for user in [ROOT, TEMPORARY] {
        let grant = AuthUserGrantRoleRequest { user: user.to_owned(), role: ROOT.to_owned() };
        session.request(auth.user_grant_role(grant)).await?;
    }
    session.request(auth.auth_enable(AuthEnableRequest {})).await?;

    let temporary = session.as_user(TEMPORARY, &secret).await?;
    let is_root_random = !has_root && known.is_none();
    let checked = async {
        passwords::update(&temporary, passwords, wanted).await?;
        if passwords.contains_key(ROOT) {
            return Ok(());
        }
        check_access(session, &temporary, proof, is_root_random).await
    };
    let Err(failure) = checked.await else { return remove(&temporary, TEMPORARY).await };
    temporary.request(temporary.client.auth().auth_disable(AuthDisableRequest {})).await?;
    remove(session, TEMPORARY).await?;
    if is_root_random {
        remove(session, ROOT).await?;
    }
    let text = format!("authentication stays disabled: {}", failure.message.unwrap_or_default());
    Err(Failure::new(ExitKind::Error, text))
}

async fn check_access(
    caller: &Session,
    temporary: &Session,
    proof: Proof,
    is_root_random: bool,
) -> Result<(), Failure> {
    let listing = async {
        caller.client.log_in().await?;
        caller.client.auth().user_list(AuthUserListRequest {}).await.map(Response::into_inner)
    };
    let Err(refusal) = caller.within(listing).await? else { return Ok(()) };
    // A caller that lacks the role root has accepted that loss.
    if !is_root_random
        && (refusal.code() == Code::PermissionDenied
            || proof == Proof::RootHasPassword
                && passwords::verify(temporary, ROOT, "").await? != Verdict::HasNone)
    {
        return Ok(());
    }
    let text = format!(
        "this command could not log in ({}), and has no password for root. A \
         certificate authenticates a user only if the members run with \
         --client-cert-auth. If they do not, pass --user NEW:PASSWORD to create an \
         administrator with that name and password",
        describe(&refusal)
    );
    Err(Failure::new(ExitKind::Error, text))
}

async fn remove(session: &Session, user: &str) -> Result<(), Failure> {
    let request = AuthUserDeleteRequest { name: user.to_owned() };
    session.request(session.client.auth().user_delete(request)).await.map(drop)
}
