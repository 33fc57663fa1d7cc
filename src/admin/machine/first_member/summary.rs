//! What `etcd init` prints: the files, and what to do next.

use serde_json::{Value, json};

use super::FirstMember;
use crate::cert::context::{self, root_key_advice};
use crate::cert::{copied_ca, machine_set};
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::settings::initial_cluster;
use crate::report::Report;
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;
use etcd_config::{Config, awaited_recovery_file};
use etcd_installation::{Advice, CertTask, Installation};
use etcd_pki::certs::{Action, Layout, Purpose};

impl FirstMember<'_> {
    pub(crate) fn report(&self, report: &mut Report) -> Result<(), CommandError> {
        let layout = super::layout(self.request);
        report.files(&self.files, layout.dir());
        if self.files.iter().all(|file| file.action == Action::Kept) {
            report.say("All files already exist; nothing was changed.");
        }
        for (word, purpose) in [("server", Purpose::Server), ("peer", Purpose::Peer)] {
            let info = context::certificates(&layout.pair(purpose, "").certificate)?;
            let hosts = info.first().map(|info| info.real_hosts().join(", ")).unwrap_or_default();
            report.detail(format!("{word}.crt is valid for {hosts}"));
        }
        if self.replaces_copy {
            report.say(copied_ca::REPLACED);
        }
        self.lines.iter().for_each(|line| report.say(line));
        self.report_next(&layout, report);
        Ok(())
    }

    fn report_next(&self, layout: &Layout, report: &mut Report) {
        let config = &self.config;
        let machine = self.configured.as_ref().map(|configured| &configured.machine);
        let all: Vec<String> =
            machine_set::flags(layout).into_iter().chain(url_flags(config)).collect();
        let url = config.member.advertise_client_urls.first().map(|url| url.with_tls().to_string());
        let ctl = context::etcdctl(&url.unwrap_or_default(), &layout.root(), &layout.admin())
            + " put foo bar";
        let quote = |flag: &String| flag.split('=').map(shell_word).collect::<Vec<_>>().join("=");
        let words: Vec<String> = all.iter().map(quote).collect();
        let start = machine
            .map_or_else(|| format!("etcd {}", words.join(" \\\n  ")), Machine::how_to_start);
        let first = if awaited_recovery_file(&layout.member_file()).exists() {
            let recover = machine.and_then(|it| Advice::RecoverBackup.command(&it.as_written()));
            let recover = recover.unwrap_or_else(|| CertTask::RecoverBackup.command(layout.dir()));
            format!("restore the data:\n{recover}")
        } else {
            format!("start the server:\n{start}")
        };
        let mut next = Vec::from_iter((!self.request.now).then_some(first));
        if machine.is_some_and(|machine| machine.is_service) {
            next.push(format!("add a member:\n{}", CertTask::ADD_ISSUER.command(layout.dir())));
        } else {
            next.push(format!("try the connection:\n{ctl}"));
        }
        next.extend(renewal_advice(&crate::machine::installation(layout, self.context)));
        next.extend(root_key_advice(layout));
        if self.is_owned_by_root {
            next.push(
            "the private keys belong to root, so a server that runs as another user cannot read \
             them: pass --owner USER, or make that user the owner of the directory"
                .to_owned(),
        );
        }
        report.next(&next);
        report.set("flags", all.clone().into());
        report.set("environment", environment(&all));
        report.set("etcdctl", ctl.into());
    }
}

/// `None` for the package, whose units renew the certificates.
fn renewal_advice(installation: &Installation) -> Option<String> {
    let renew = Advice::RenewCertificates.command(installation)?;
    let text = format!(
        "the running server renews its own certificates; renew those of clients by running this \
         daily:\n{renew}"
    );
    (!installation.is_packaged()).then_some(text)
}

/// The server's URL flags, with every scheme changed to TLS.
fn url_flags(config: &Config) -> Vec<String> {
    let member = &config.member;
    let lists = [
        ("listen-client-urls", &member.listen_client_urls),
        ("advertise-client-urls", &member.advertise_client_urls),
        ("listen-peer-urls", &member.listen_peer_urls),
        ("initial-advertise-peer-urls", &member.initial_advertise_peer_urls),
    ];
    let text = |urls: &[Url]| {
        let urls: Vec<String> = urls.iter().map(|url| url.with_tls().to_string()).collect();
        urls.join(",")
    };
    let mut flags: Vec<String> =
        lists.iter().map(|(name, urls)| format!("--{name}={}", text(urls))).collect();
    flags.push(format!("--initial-cluster={}", initial_cluster(config)));
    if member.name != "default" {
        flags.insert(0, format!("--name={}", member.name));
    }
    flags
}

fn environment(flags: &[String]) -> Value {
    let mut lines = serde_json::Map::new();
    for flag in flags {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let name = name.trim_start_matches('-').replace('-', "_").to_uppercase();
        lines.insert(format!("ETCD_{name}"), json!(value));
    }
    Value::Object(lines)
}
