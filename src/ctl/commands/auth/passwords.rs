//! The passwords of `auth apply --password-dir`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::ROOT;
use super::apply::{add_user, delete_user, report, set_roles};
use super::file::AuthFile;
use super::first_root::common_name;
use crate::session::Session;
use etcd_base::types::go_formats::io_error;
use etcd_cli::command::failure::Failure;
use etcd_proto::etcdserverpb::{AuthUserChangePasswordRequest, AuthenticateRequest};

const WRONG: &str = "invalid user ID or password";
const HAS_NONE: &str = "password was given for no password user";

/// By user.
pub(super) type Passwords = BTreeMap<String, String>;

pub(super) fn read(dir: &Path, wanted: &AuthFile) -> Result<Passwords, Failure> {
    let refused = |path: &Path, why: &str| Failure::bad_args(format!("{}: {why}", path.display()));
    let mut passwords = Passwords::new();
    for entry in fs::read_dir(dir).map_err(|error| refused(dir, &io_error(&error)))? {
        let entry = entry.map_err(|error| refused(dir, &io_error(&error)))?;
        let path = entry.path();
        let user = entry.file_name().to_string_lossy().into_owned();
        // Kubernetes keeps the versions of a mounted Secret in hidden directories.
        if user.starts_with('.') {
            continue;
        }
        if user != ROOT && !wanted.users.contains_key(&user) {
            return Err(refused(&path, "there is no such user; add it to `users`"));
        }
        let password =
            fs::read_to_string(&path).map_err(|error| refused(&path, &io_error(&error)))?;
        // Some clients would send the line break, and others would not.
        if password.is_empty() || password.ends_with('\n') {
            return Err(refused(&path, "write a password, without a line break at its end"));
        }
        passwords.insert(user, password);
    }
    Ok(passwords)
}

/// Changes the passwords that do not log in; a change ends the user's sessions. Root comes last,
/// because the caller may use its old one. Authentication must be enabled.
pub(super) async fn update(
    session: &Session,
    passwords: &Passwords,
    wanted: &AuthFile,
) -> Result<(), Failure> {
    let others = passwords.iter().filter(|(user, _)| *user != ROOT);
    for (user, password) in others.chain(passwords.get_key_value(ROOT)) {
        let login = AuthenticateRequest { name: user.clone(), password: password.clone() };
        // The caller could not add itself again.
        let roles = wanted.users.get(user).filter(|_| common_name(session).as_ref() != Some(user));
        let lacks_password = session.request(async {
            let lacks = match session.client.auth().authenticate(login).await {
                Ok(_) => None,
                Err(status) if status.message().ends_with(WRONG) => Some(false),
                Err(status) if status.message().ends_with(HAS_NONE) && roles.is_some() => {
                    Some(true)
                }
                Err(status) => return Err(status),
            };
            Ok(tonic::Response::new(lacks))
        });
        match (lacks_password.await?, roles) {
            (None, _) => {}
            // A user that was added without a password can never get one.
            (Some(true), Some(roles)) => {
                delete_user(session, user).await?;
                add_user(session, user, Some(password)).await?;
                set_roles(session, user, &[], roles).await?;
            }
            _ => change(session, user, password).await?,
        }
    }
    Ok(())
}

async fn change(session: &Session, user: &str, password: &str) -> Result<(), Failure> {
    let request = AuthUserChangePasswordRequest {
        name: user.to_owned(),
        password: password.to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    session.request(session.client.auth().user_change_password(request)).await?;
    report(&format!("Password of user {user} updated"))
}
