//! The passwords of `auth apply --password-dir`.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use super::accounts::{add_user, delete_user, report};
use super::apply::set_roles;
use super::{ROOT, needs};
use crate::session::Session;
use etcd_base::args::password::{stripped, warn_of_invisible};
use etcd_base::files::FileText;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::go_formats::io_error;
use etcd_command::failure::{ExitKind, Failure};
use etcd_config::auth_file::AuthFile;
use etcd_proto::etcdserverpb::{AuthUserChangePasswordRequest, AuthenticateRequest};

/// By user, as the files have them. A password is [`stripped`] when it is set.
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
            return Err(refused(
                &path,
                "there is no such user; a password file must be named after a user listed under \
                 `users` in the file that you apply",
            ));
        }
        let password = read_file(&path).map_err(|error| refused(&path, &io_error(&error)))?;
        if stripped(&password).is_empty() || stripped(&password).contains('\0') {
            return Err(refused(
                &path,
                "the password file is empty or contains a NUL byte; write a password into \
                 the file, in UTF-8",
            ));
        }
        if stripped(&password) != password {
            eprintln!(
                "warning: {} has a byte order mark or a line ending, which is stripped when a \
                 new password is set",
                path.display()
            );
        }
        warn_of_invisible(&user, stripped(&password));
        passwords.insert(user, password);
    }
    Ok(passwords)
}

/// A file in UTF-8 is taken whole: its byte order mark may be part of a password that clients use
/// already, which [`update`] must not change.
fn read_file(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    let decoded = FileText::decode(&bytes).strict()?;
    Ok(String::from_utf8(bytes).unwrap_or_else(|_| decoded.to_string()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Right,
    Wrong,
    /// The user was added without a password, and can never get one.
    HasNone,
}

/// Authentication must be enabled.
pub(super) async fn verify(
    session: &Session,
    user: &str,
    password: &str,
) -> Result<Verdict, Failure> {
    let login = AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
    let verifying = async {
        Ok(tonic::Response::new(match session.client.auth().authenticate(login).await {
            Ok(_) => Verdict::Right,
            Err(status) if EtcdError::WrongPassword.is_in(status.message()) => Verdict::Wrong,
            Err(status) if EtcdError::UserHasNoPassword.is_in(status.message()) => Verdict::HasNone,
            Err(status) => return Err(status),
        }))
    };
    session.request(verifying).await
}

/// Changes the passwords that do not log in. A change ends the user's sessions, so the caller comes
/// last.
pub(super) async fn update(
    session: &Session,
    passwords: &Passwords,
    wanted: &AuthFile,
) -> Result<(), Failure> {
    let caller = needs::of_caller(session).map(|caller| caller.user);
    let mut passwords = Vec::from_iter(passwords);
    passwords.sort_by_key(|(user, _)| (Some(*user) == caller.as_ref(), *user == ROOT));
    for (user, text) in passwords {
        let password = stripped(text);
        // The file has no roles for root, and the caller could not add itself again.
        let roles = wanted.users.get(user).filter(|_| caller.as_ref() != Some(user));
        match (verify(session, user, password).await?, roles) {
            (Verdict::Right, _) => {}
            (Verdict::Wrong, _) => {
                if password != text && verify(session, user, text).await? == Verdict::Right {
                    warn_of_invisible(user, text);
                } else {
                    change(session, user, password).await?;
                }
            }
            (Verdict::HasNone, Some(roles)) => {
                delete_user(session, user).await?;
                add_user(session, user, Some(password)).await?;
                set_roles(session, user, &[], roles).await?;
            }
            (Verdict::HasNone, None) => {
                let text = format!(
                    "the user {user} was added with --no-password, and cannot get a password. Leave \
                     its password out, and log in with a certificate or with --user as another administrator"
                );
                return Err(Failure::new(ExitKind::Error, text));
            }
        }
    }
    Ok(())
}

pub(super) async fn change(session: &Session, user: &str, password: &str) -> Result<(), Failure> {
    let request = AuthUserChangePasswordRequest {
        name: user.to_owned(),
        password: stripped(password).to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    session.request(session.client.auth().user_change_password(request)).await?;
    report(&format!("Password of user {user} updated"))
}
