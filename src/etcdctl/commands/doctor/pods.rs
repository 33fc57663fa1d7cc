//! The members as pods of a StatefulSet, which are repaired with `kubectl` and the chart's values.

use std::collections::BTreeMap;

use super::judgement::checked_on;
use super::report::Report;
use super::survey::{Probe, Seen, Survey};
use crate::session::Environment;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;
use etcd_proto::etcdserverpb::Member;

/// How many pods are tried before any has listed the members.
const GUESSED_PODS: u32 = 5;
const FAILURES: &str = "etcd_rs_kubernetes_object_failures";

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let Some(pods) = &survey.pods else { return };
    let subject = "the Kubernetes objects that a new pod needs";
    checked_on(survey, subject, |probe| probe.metrics.value(FAILURES).is_some(), report);
    let seen = survey.seen();
    let mut unusable = BTreeMap::<_, Vec<_>>::new();
    for Seen { name, probe, .. } in &seen {
        // One failure may be a busy API server.
        for sample in probe.metrics.all(FAILURES).filter(|sample| sample.value > 1.0) {
            let evidence = format!(
                "{name} has failed to use this Kubernetes object {} times in a row",
                sample.value
            );
            unusable.entry(sample.label("object")).or_default().push(evidence);
        }
    }
    for (object, evidence) in unusable {
        let summary = format!(
            "A new or restarted pod may fail to start: {object} is missing, incomplete or \
             cannot be read."
        );
        let finding = Finding::new(Severity::Warning, "next-pod", summary).evidence(evidence);
        let finding = finding
            .remedy("Do not restart any pod. The pods' logs show the error:", pods.log("POD"));
        report.add(pods.put_back(finding, object));
    }
    let is_open = |probe: &Probe| {
        probe.setting("client-cert-auth") == Some("false")
            && probe.url().is_some_and(|url| url.scheme.is_tls())
    };
    if seen.iter().any(|it| is_open(it.probe)) {
        let summary = "Clients can connect without a certificate; by default, the Helm chart \
            requires client certificates.";
        let finding = Finding::new(Severity::Note, "clients-unverified", summary);
        report.add(
            finding
                .advice("Give each client its certificate, and then set tls.clientAuth to true."),
        );
    }
}

pub(super) struct Pods {
    statefulset: String,
    /// Known only inside a pod.
    namespace: Option<String>,
    /// The pod in which the command runs, and its client URL.
    own: Option<(String, Url)>,
}

impl Pods {
    pub(super) fn named(statefulset: &str) -> Self {
        Self { statefulset: statefulset.to_owned(), namespace: None, own: None }
    }

    /// From the variables of a member's container, if one of the endpoints is that member.
    pub(super) fn of_container(environment: &Environment, endpoints: &[String]) -> Option<Self> {
        let variable = |name: &str| environment.get(name).filter(|value| !value.is_empty());
        let statefulset = variable("ETCD_STATEFULSET")?;
        let name = variable("ETCD_NAME")?;
        let url = Url::parse(variable("ETCD_ADVERTISE_CLIENT_URLS")?.split(',').next()?).ok()?;
        let is_own = |endpoint: &String| {
            let parsed =
                Url::parse(endpoint).or_else(|_| Url::parse(&format!("http://{endpoint}")));
            parsed.is_ok_and(|it| it.is_local() || it.authority == url.authority)
        };
        endpoints.iter().any(is_own).then(|| Self {
            namespace: variable("POD_NAMESPACE").cloned(),
            own: Some((name.clone(), url)),
            ..Self::named(statefulset)
        })
    }

    /// The client URLs that the other pods have, if they exist.
    pub(super) fn other_client_urls(&self) -> Vec<String> {
        let Some((own, url)) = &self.own else { return Vec::new() };
        let pods = (0..GUESSED_PODS).map(|ordinal| format!("{}-{ordinal}", self.statefulset));
        let url = url.to_string();
        pods.map(|pod| url.replacen(own, &pod, 1)).filter(|other| *other != url).collect()
    }

    /// The pod in which the command runs, or a placeholder.
    pub(super) fn own(&self) -> &str {
        self.own.as_ref().map_or("POD", |(name, _)| name)
    }

    /// A member that has never started has no name, but its peer URL begins with its pod's.
    pub(super) fn of_member(member: &Member) -> String {
        let url = member.peer_ur_ls.first().and_then(|url| Url::parse(url).ok());
        let pod = url.as_ref().and_then(|url| url.host().split('.').next());
        pod.filter(|_| member.name.is_empty()).unwrap_or(&member.name).to_owned()
    }

    fn command(&self, program: &str, words: &str) -> String {
        // The current namespace may have another cluster with the same names.
        let namespace = self.namespace.as_deref().unwrap_or("NAMESPACE");
        format!("{program} -n {} {words}", shell_word(namespace))
    }

    /// `kubectl WORDS`, followed by the name of the StatefulSet with a suffix.
    fn kubectl(&self, words: &str, suffix: &str) -> String {
        let name = shell_word(&format!("{}{suffix}", self.statefulset));
        self.command("kubectl", &format!("{words} {name}"))
    }

    pub(super) fn list(&self) -> String {
        let selector = shell_word(&format!("app.kubernetes.io/name={}", self.statefulset));
        self.command("kubectl", &format!("get pods -o wide -l {selector}"))
    }

    pub(super) fn log(&self, pod: &str) -> String {
        self.command("kubectl", &format!("logs {}", shell_word(pod)))
    }

    /// Changes a variable of all members, which restart in turn.
    pub(super) fn set(&self, setting: &str) -> String {
        let words = format!("upgrade RELEASE CHART --reuse-values --set-string settings.{setting}");
        self.command("helm", &words)
    }

    pub(super) fn enlarge(&self, pod: &str) -> String {
        let claim = shell_word(&format!("data-{pod}"));
        let patch = "spec: {resources: {requests: {storage: SIZE}}}";
        self.command("kubectl", &format!("patch pvc {claim} -p '{patch}'"))
    }

    pub(super) fn restart_archive(&self) -> String {
        self.kubectl("rollout restart deployment", "-archive")
    }

    /// Adds how to get an object back. Of the Secrets that a pod needs, the chart makes only one.
    fn put_back(&self, finding: Finding, object: &str) -> Finding {
        let upgrade = self.command("helm", "upgrade RELEASE CHART --reuse-values");
        match object.strip_prefix("secret/") {
            Some(name) if name != format!("{}-pki", self.statefulset) => finding.remedy(
                format!(
                    "Put the Secret {name} back, or have cert-manager issue it. If the Secret is \
    complete, restore the pods' permission to read it:"
                ),
                upgrade,
            ),
            _ => finding.remedy("Restore the chart's objects and permissions:", upgrade),
        }
    }

    /// Adds how to learn why a pod does not serve.
    pub(super) fn explain(&self, finding: Finding, pod: &str) -> Finding {
        let describe = self.command("kubectl", &format!("describe pod {}", shell_word(pod)));
        finding
            .remedy("If a pod is waiting or has exited, its log shows the reason:", self.log(pod))
            .remedy("If the pod has not started, its events say why:", describe)
    }

    /// The command that gives a pod an empty volume, on which it replaces its old member.
    pub(super) fn replace(&self, pod: &str) -> String {
        let claim = format!("delete pvc {} --wait=false", shell_word(&format!("data-{pod}")));
        let pod = format!("delete pod {}", shell_word(pod));
        [claim, pod].map(|words| self.command("kubectl", &words)).join(" && ")
    }

    /// Adds what to do without a quorum.
    pub(super) fn recover(&self, finding: Finding) -> Finding {
        let patch = self.kubectl("patch configmap", "-cluster");
        finding
            .remedy(
                "Start the pods that are down. If there are fewer replicas than \
            members, raise replicas again. To list the pods:",
                self.list(),
            )
            .remedy(
                "If a majority of the volumes is lost, restore the backup archive, or \
                 recover the cluster from one pod. Replace POD with the pod that has the newest \
                 data. To find that pod, compare the values in the pods' logs: the highest \
                 log-term wins, and log-index breaks a tie. Writes that \
                 had not reached that pod are lost:",
                format!("{patch} -p 'data: {{recover-from: POD}}'"),
            )
    }

    /// Adds what to do about pods that differ, although they have one template.
    pub(super) fn finish_rollout(&self, finding: Finding) -> Finding {
        let status = self.kubectl("rollout status statefulset", "");
        finding.remedy("A rollout is not complete. To see what the rollout is waiting for:", status)
    }
}
