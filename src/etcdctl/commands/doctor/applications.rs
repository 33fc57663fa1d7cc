//! A machine with the certificates of clients: how doctor connects from there, and whether those
//! of its applications are being renewed.

use std::path::Path;

use super::report::Report;
use crate::global_flags::{CACERT, CERT, DISCOVERY_SRV, ENDPOINTS, KEY};
use etcd_admin::application::{self, Application};
use etcd_admin::checklist::{Finding, Severity};
use etcd_admin::user_certificate::Login;
use etcd_base::args::Values;
use etcd_base::types::pki_files;
use etcd_installation::{Advice, Installation};
use etcd_pki::certs::{Layout, Present, Reason, TrustState, Verdict, Wanted, verdict};

fn registered(dir: &Path) -> Vec<Result<Application, String>> {
    let paths = match application::files_in(dir) {
        Ok(paths) => paths,
        Err(error) => return vec![Err(error.to_string())],
    };
    paths.iter().map(|path| Application::read(path).map_err(|error| error.to_string())).collect()
}

/// Connects with the certificate of a client that has joined here, unless this machine has a member
/// or `values` say how to connect. Returns whether it does.
pub(super) fn connect_as_client(values: &mut Values) -> bool {
    let own = Layout::of(Path::new(pki_files::DEFAULT_DIR));
    let is_set = [CACERT.spec, CERT.spec, DISCOVERY_SRV.spec, ENDPOINTS.spec]
        .iter()
        .any(|flag| values.is_given(flag) || values.text(flag) != flag.default);
    if is_set || own.member_file().exists() {
        return false;
    }
    let applications = registered(Path::new(application::DEFAULT_DIR));
    for layout in std::iter::once(own).chain(applications.iter().flatten().map(Application::layout))
    {
        let Some(login) = Login::read(&layout) else { continue };
        let files = login.files(&layout);
        if etcd_base::files::open(&files.key).is_ok()
            && values.set(&ENDPOINTS, &login.endpoints.join(",")).is_ok()
        {
            for (flag, path) in
                [(CACERT, layout.root()), (CERT, files.certificate), (KEY, files.key)]
            {
                values.put(&flag, path.display().to_string());
            }
            return true;
        }
    }
    false
}

/// The certificate of each application by its path, or why it cannot be read.
pub(super) type Certificates = Vec<Result<(String, Present), String>>;

pub(super) fn read() -> Certificates {
    let read = |application: Result<Application, String>| {
        let files = application?.files();
        etcd_pki::certs::read(&files.certificate).map_err(|error| error.to_string())?;
        Ok((files.certificate.display().to_string(), Present::read(&files)))
    };
    registered(Path::new(application::DEFAULT_DIR)).into_iter().map(read).collect()
}

/// `now` is in Unix seconds.
pub(super) fn check(certificates: &Certificates, now: i64, on: &Installation, report: &mut Report) {
    for certificate in certificates {
        let (path, present) = match certificate {
            Ok(found) => found,
            Err(why) => {
                report.unchecked(format!("an application's certificate: {why}"));
                continue;
            }
        };
        report.checked(format!("the validity dates and the private key of {path}"));
        let is_on_time =
            present.certificate.as_ref().is_some_and(|info| now < info.schedule().overdue_at());
        let reason = match verdict(present, &Wanted::default(), &TrustState::default(), now) {
            Verdict::Replace(reason) if reason != Reason::Due || !is_on_time => reason,
            _ => continue,
        };
        let summary = "An application's certificate is not being renewed.";
        let finding = Finding::new(
            Severity::critical_if(reason != Reason::Due),
            "application-certificate",
            summary,
        );
        report.add(finding.evidence([format!("{path} {reason}")]).advise(
            "Renew the certificate; if the renewal fails, the command says why:",
            &Advice::RenewApplications,
            on,
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_pki::certs::CertificateInfo;

    #[test]
    fn a_directory_that_cannot_be_listed_is_not_taken_for_an_empty_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(registered(file.path())[..], [Err(_)]));
        assert!(registered(&file.path().with_extension("missing")).is_empty());
    }

    #[test]
    fn a_certificate_is_reported_once_its_renewal_is_overdue() {
        const DAY: i64 = 86_400;
        let info = CertificateInfo { not_after: 90 * DAY, ..CertificateInfo::default() };
        let present = Present { certificate: Some(info), ..Present::default() }.or_key_elsewhere();
        let certificates = vec![Ok(("app.crt".to_owned(), present))];
        let codes = [1, 62, 64, 91].map(|day| {
            let mut report = Report::default();
            check(&certificates, day * DAY, &Installation::unknown(), &mut report);
            report.findings().next().map(|finding| finding.severity == Severity::Critical)
        });
        assert_eq!(codes, [None, None, Some(false), Some(true)]);
    }
}
