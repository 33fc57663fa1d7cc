//! The servers outside `etcd.service` that hold its data directory or its ports, such as one that an
//! old line in `rc.local` has started.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;

use tokio::time::Instant;

use super::blocking;
use super::installations::Processes;
use super::judgement::Facts;
use super::service::{LocalService, Unit};
use etcd_admin::Unfinished;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_config::{Config, MemberFile};
use etcd_installation::{Advice, Installation, sees_same_file};
use etcd_storage::datadir::is_same;

const MEMBER: &str = "etcd.service";

pub(super) struct Rival {
    process: u32,
    program: Option<PathBuf>,
    /// The unit in whose control group it runs.
    parent: Option<String>,
    /// The service's data directory, if it runs on that.
    data_dir: Option<PathBuf>,
    /// The service's addresses at which it listens.
    addresses: Vec<String>,
    /// Whether it runs the service's member without that member's built-in certificates.
    is_outdated: bool,
}

impl Rival {
    fn of(server: &Installation, unit: &Installation, own: &Config) -> Option<Self> {
        let process = server.process()?;
        let parent = parent_unit(&fs::read_to_string(format!("/proc/{process}/cgroup")).ok()?);
        if parent.as_deref() == Some(MEMBER) {
            return None;
        }
        let config = server.launch.load_unchecked();
        let data_dir = Some(unit.absolute(&own.member.data_dir)).filter(|dir| {
            is_same(dir, &server.absolute(&config.member.data_dir)) && sees_same_file(process, dir)
        });
        let taken = listeners(own).filter(|url| listeners(&config).any(|it| overlaps(url, it)));
        let mut addresses = Vec::from_iter(taken.map(|url| url.authority.clone()));
        addresses.sort_unstable();
        addresses.dedup();
        if data_dir.is_none() && addresses.is_empty() {
            return None;
        }
        // A package that was only installed has such settings too, but no member file.
        let recorded = own.member.member_file.as_ref().and_then(|it| MemberFile::read(it).ok()?);
        let has_run_it =
            recorded.zip(data_dir.as_ref()).is_some_and(|(it, dir)| is_same(&it.data_dir, dir));
        let is_outdated = has_run_it && unit.has_issuer() && !server.has_issuer();
        let program = fs::read_link(format!("/proc/{process}/exe")).ok();
        Some(Self { process, program, parent, data_dir, addresses, is_outdated })
    }

    pub(super) fn has_data_dir(&self) -> bool {
        self.data_dir.is_some()
    }

    pub(super) fn describe(&self) -> String {
        let program = self.program.as_ref().map(|it| format!(" runs {}, and", it.display()));
        let parent = self.parent.as_ref().map(|unit| format!("; it was started in {unit}"));
        let data_dir =
            self.data_dir.iter().map(|it| format!("the data directory {}", it.display()));
        format!(
            "process {}{} holds {}{}",
            self.process,
            program.unwrap_or_default(),
            Vec::from_iter(data_dir.chain(self.addresses.clone())).join(", "),
            parent.unwrap_or_default()
        )
    }
}

/// None while the service runs, or while a takeover has yet to stop the member's old process.
pub(super) async fn find(
    unit: Option<&LocalService>,
    processes: &Processes,
    deadline: Instant,
) -> Vec<Rival> {
    let unit = unit.filter(|unit| unit.installation.has_known_settings());
    let Some(LocalService { installation, config: Some(config), .. }) = unit else {
        return Vec::new();
    };
    if processes.all().is_empty() || Unfinished::find().is_some() {
        return Vec::new();
    }
    let shown =
        Unit::show_all([MEMBER].into_iter(), "ActiveState,SubState,MainPID", deadline).await;
    let shown = shown.into_iter().flatten().next();
    let Some(shown) = shown.filter(|it| it.state().is_some() && !it.is_active()) else {
        return Vec::new();
    };
    let (unit, config, servers) = (installation.clone(), config.clone(), processes.all().to_vec());
    let search = move || {
        let rivals = servers.iter().filter_map(|server| Rival::of(server, &unit, &config));
        Vec::from_iter(rivals.filter(|rival| keeps_from_starting(rival, &shown)))
    };
    blocking(deadline, search).await.unwrap_or_default()
}

fn keeps_from_starting(rival: &Rival, unit: &Unit) -> bool {
    match unit.state() {
        Some("failed") => true,
        Some("activating") if unit.is_starting() => {
            unit.property("MainPID").is_some_and(|main| main != rival.process.to_string())
        }
        Some("activating") => true,
        // An operator may run a member by hand in place of the service.
        Some("inactive") => rival.is_outdated,
        _ => false,
    }
}

/// The finding about the service, if the rivals explain why nothing serves here. What they present
/// at the member's ports then says nothing about the member's certificates.
pub(super) fn finding(Facts { service, rivals, .. }: &Facts) -> Option<Finding> {
    let (service, found) = service.as_ref().filter(|(service, _)| service.is_unit())?;
    let is_outdated = rivals.iter().any(|rival| rival.is_outdated);
    if rivals.is_empty() || (found.responder.is_some() && !is_outdated) {
        return None;
    }
    let on = &service.installation;
    let summary = "etcd.service cannot start, because another process holds its data or its ports.";
    let mut finding = Finding::new(Severity::Critical, "service", summary)
        .evidence(rivals.iter().map(Rival::describe));
    if is_outdated {
        let cause = "that process lacks the certificates that the member has under etcd.service";
        finding = finding.evidence([cause.to_owned()]);
    } else {
        let text = "If that process is to run this machine's member, keep the service off:";
        finding = finding.advise(text, &Advice::KeepOff, on);
    }
    // A service without data would bootstrap an empty cluster in the place of that member.
    if !is_outdated && !found.start.as_ref().is_some_and(|start| start.has_data) {
        return Some(finding);
    }
    let remove = if is_outdated { "Remove" } else { "Otherwise, remove" };
    let processes = Vec::from_iter(rivals.iter().map(|rival| rival.process.to_string()));
    let text = format!(
        "{remove} its command from whatever starts it, such as rc.local, a crontab or a unit, and \
         stop the process:"
    );
    let finding = finding.remedy(text, format!("kill {}", processes.join(" ")));
    Some(finding.advise("Once it has ended, start the service:", &Advice::Restart, on))
}

/// The innermost service or session in the text of `/proc/PID/cgroup`.
fn parent_unit(cgroups: &str) -> Option<String> {
    let is_unit = |name: &&str| name.ends_with(".service") || name.ends_with(".scope");
    cgroups.rsplit(['/', '\n']).find(is_unit).map(str::to_owned)
}

fn listeners(Config { member, .. }: &Config) -> impl Iterator<Item = &Url> {
    let lists = [
        &member.listen_client_urls,
        &member.listen_client_http_urls,
        &member.listen_metrics_urls,
        &member.listen_peer_urls,
    ];
    lists.into_iter().flatten()
}

/// Whether two servers cannot listen at these URLs at once.
fn overlaps(one: &Url, other: &Url) -> bool {
    let address = |url: &Url| url.host().replace("localhost", "127.0.0.1").parse::<IpAddr>().ok();
    let (Some(first), Some(second)) = (address(one), address(other)) else { return false };
    let has_same_port = one.port().is_some_and(|port| port != 0 && other.port() == Some(port));
    has_same_port && (first == second || first.is_unspecified() || second.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_is_the_innermost_service_or_session() {
        for (cgroups, expected) in [
            ("0::/system.slice/rc-local.service\n", Some("rc-local.service")),
            ("2:cpu:/\n1:name=systemd:/user.slice/session-4.scope\n", Some("session-4.scope")),
            ("0::/\n", None),
        ] {
            assert_eq!(parent_unit(cgroups).as_deref(), expected);
        }
    }

    #[test]
    fn listeners_overlap_whatever_their_schemes() {
        for (one, other, expected) in [
            ("https://localhost:2379", "http://127.0.0.1:2379", true),
            ("https://10.0.0.5:2379", "http://0.0.0.0:2379", true),
            ("https://10.0.0.5:2379", "http://127.0.0.1:2379", false),
            ("http://127.0.0.1:2379", "http://127.0.0.1:12379", false),
            ("http://127.0.0.1:0", "http://127.0.0.1:0", false),
        ] {
            let [one, other] = [one, other].map(|url| Url::parse(url).unwrap());
            assert_eq!(overlaps(&one, &other), expected, "{one} {other}");
        }
    }
}
