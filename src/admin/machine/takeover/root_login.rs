//! Calls the cluster as its user `root`, by a certificate from this machine's CA keys, so that a
//! transition needs no password.

use std::time::Duration;

use tonic::{Response, Status};

use crate::cert::context;
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::clock::unix_time;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::roles::JOIN;
use etcd_config::{Config, Tls};
use etcd_net::client::{Client, Options};
use etcd_pki::certs::{ADMIN, Files, ISSUER_USER, Layout, Pki, remove_file};
use etcd_proto::authpb::UserAddOptions;
use etcd_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthStatusRequest, AuthUserAddRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, MemberUpdateRequest,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ROOT: &str = "root";

/// Its files are deleted when it is dropped.
pub(crate) struct RootLogin {
    options: Options,
    files: Files,
}

impl RootLogin {
    pub(crate) fn new(config: &Config, layout: &Layout) -> Result<Self, CommandError> {
        let files = Pki::open(layout.clone(), unix_time())?.root_login()?;
        let tls = Tls {
            trusted_ca_file: Some(layout.original_root()),
            cert_file: Some(files.certificate.clone()),
            key_file: Some(files.key.clone()),
            ..Tls::default()
        };
        let urls = config.member.advertise_client_urls.iter();
        let endpoints = urls.map(|url| url.with_tls().to_string()).collect();
        Ok(Self { options: Options { endpoints, tls: Some(tls), ..Options::default() }, files })
    }

    fn call<T>(
        &self,
        what: &str,
        calls: impl AsyncFnOnce(Client) -> Result<T, Status>,
    ) -> Result<T, CommandError> {
        let calls = async {
            let client = Client::connect(&self.options).await.map_err(|error| error.to_string())?;
            calls(client).await.map_err(|status| status.message().to_owned())
        };
        let result =
            context::block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, calls).await })?;
        result.unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}"))).map_err(
            |why| {
                CommandError::Failed(format!(
                    "cannot {what}: {why}; see `etcdctl doctor`, and repeat the command"
                ))
            },
        )
    }

    pub(crate) fn set_peer_urls(
        &self,
        id: u64,
        peer_ur_ls: Vec<String>,
    ) -> Result<(), CommandError> {
        self.call("change the member list", async |client| {
            client.cluster().member_update(MemberUpdateRequest { id, peer_ur_ls }).await.map(drop)
        })
    }

    /// With authentication, adds the users of root's etcdctl, of the backups and of the issuers. Somebody
    /// else may know the password of an existing user, who therefore gets no role.
    pub(crate) fn add_service_users(&self, report: &mut Report) -> Result<(), CommandError> {
        self.call("add the users that backups and issuers log in as", async |client| {
            if !client.auth().auth_status(AuthStatusRequest {}).await?.into_inner().enabled {
                return Ok(());
            }
            for (name, role) in [(ADMIN, ROOT), (ISSUER_USER, JOIN)] {
                add_user(&client, name, role, report).await?;
            }
            Ok(())
        })
    }
}

async fn add_user(
    client: &Client,
    name: &str,
    role: &str,
    report: &mut Report,
) -> Result<(), Status> {
    let mut auth = client.auth();
    let options = Some(UserAddOptions { no_password: true });
    let added = auth
        .user_add(AuthUserAddRequest { name: name.to_owned(), options, ..Default::default() })
        .await;
    let is_new = is_new(added, EtcdError::UserExists)?;
    let roles =
        auth.user_get(AuthUserGetRequest { name: name.to_owned() }).await?.into_inner().roles;
    if roles.iter().any(|it| it == role || it == ROOT) {
        return Ok(());
    }
    if !is_new {
        report.warn(format!(
            "backups, issuers or root's etcdctl log in as the user {name}, which exists and lacks the \
             role {role}. If all who can log in as {name} may have that role, run: \
             etcdctl --user root user grant-role {name} {role}"
        ));
        return Ok(());
    }
    self::is_new(
        auth.role_add(AuthRoleAddRequest { name: role.to_owned() }).await,
        EtcdError::RoleExists,
    )?;
    auth.user_grant_role(AuthUserGrantRoleRequest { user: name.to_owned(), role: role.to_owned() })
        .await?;
    report.say(format!("The user {name} was added, with the role {role} and without a password."));
    Ok(())
}

fn is_new<T>(added: Result<Response<T>, Status>, exists: EtcdError) -> Result<bool, Status> {
    match added {
        Err(status) if exists.is_in(status.message()) => Ok(false),
        added => added.map(|_| true),
    }
}

impl Drop for RootLogin {
    fn drop(&mut self) {
        // What is left lies beside the CA keys, and expires within an hour.
        let _ = [&self.files.key, &self.files.certificate].map(|file| remove_file(file));
    }
}
