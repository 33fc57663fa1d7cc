//! Whom advice about the mode of a key is for: the user of the server that reads it.

use std::fs;
use std::path::Path;

use crate::cert::context::Context;
use etcd_base::files::Account;
use etcd_installation::Installation;
use etcd_storage::datadir::is_same;

fn account(server: &Installation) -> Option<Account> {
    Account::named(server.user.as_deref()?)
}

/// Makes the errors about this server's keys advise what works for its user.
pub fn advise_for(server: &Installation) {
    if let Some(account) = account(server) {
        account.set_as_server();
    }
}

/// The command that closes `key` to all but the local server that reads it, or else its owner.
pub(crate) fn chmod_command(key: &Path, context: &Context) -> String {
    let reads_key = |server: &Installation| {
        server.load().is_ok_and(|loaded| {
            let sides = [&loaded.config.client_tls, &loaded.config.peer_tls];
            sides.iter().flat_map(|tls| tls.files()).any(|file| is_same(file, key))
        })
    };
    let service = Installation::of_service(context.variable("SYSTEMD_UNIT_PATH"));
    let mut servers = service.ok().flatten().into_iter().chain(Installation::running());
    let reader = servers.find(reads_key).as_ref().and_then(account);
    let owner = || fs::metadata(key).map_or(Account::current(), |found| Account::owning(&found));
    let account = reader.unwrap_or_else(owner);
    account.chmod_command(key).unwrap_or_else(|| account.chmod_instruction(key))
}
