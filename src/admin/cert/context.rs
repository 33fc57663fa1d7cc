//! Helpers that several `etcd cert` commands share: directories, owners and formatting.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cert::gitignore;
use crate::error::CommandError;
use etcd_base::types::hash::sha256;
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_base::types::url::Url;
use etcd_command::runtime;
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::{
    CertError, CertificateInfo, Files, Layout, Owner, Pki, Purpose, make_dir as make_cert_dir,
    read_pem,
};
use etcd_pki::issuer::{AllIssuers, Removed, current_removal};

/// The time for one exchange with another issuer, which may bring many batches of records.
pub(crate) const SYNC_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Context {
    /// The time at which the command started, since the Unix epoch.
    pub(crate) now: Duration,
    pub(crate) env: Vec<(String, String)>,
}

impl Context {
    pub(crate) fn seconds(&self) -> i64 {
        self.now.as_secs().cast_signed()
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// Creates a certificate directory if it is missing, and returns the owner for files in it. The top
/// directory is world-readable; subdirectories and directories elsewhere are private.
pub(crate) fn make_dir(layout: &Layout, dir: &Path) -> Result<Option<Owner>, CommandError> {
    let top = layout.dir();
    if !dir.starts_with(top) {
        if !dir.is_dir() {
            make_cert_dir(dir, 0o700, None)?;
            gitignore::cover(dir);
        }
        return Ok(Owner::of(dir)?);
    }
    make_cert_dir(top, 0o755, None)?;
    gitignore::cover_pki(layout);
    let owner = Owner::of(top)?;
    make_cert_dir(dir, 0o700, owner)?;
    Ok(owner)
}

/// Makes a path absolute, because it is printed in commands that may be run elsewhere.
pub(crate) fn absolute(path: &str) -> Result<PathBuf, CommandError> {
    std::path::absolute(path).map_err(|error| CommandError::Failed(format!("{path}: {error}")))
}

pub(crate) fn is_default_dir(layout: &Layout) -> bool {
    layout.dir() == Path::new(DEFAULT_DIR)
}

/// The beginning of an `etcdctl` command that connects with these files.
pub(crate) fn etcdctl(endpoints: &str, root: &Path, files: &Files) -> String {
    let endpoints: Vec<String> = endpoints.split(',').map(shell_word).collect();
    format!(
        "etcdctl --endpoints {} --cacert {} --cert {} --key {}",
        endpoints.join(","),
        shell_path(root),
        shell_path(&files.certificate),
        shell_path(&files.key)
    )
}

/// The advice to move the root's private key off this machine, if it is here.
pub(crate) fn root_key_advice(layout: &Layout) -> Option<String> {
    let key = layout.root_key();
    let text = format!(
        "move {} to a safe location off this machine; this root key is needed only for a \
         recovery or a CA rotation. Put the key back before you start a rotation with: {}",
        key.display(),
        CertTask::RotateCas(RotationStep::Start).command(layout.dir())
    );
    key.exists().then_some(text)
}

pub(crate) fn purpose(word: &str) -> Result<Purpose, CommandError> {
    match word {
        "server" => Ok(Purpose::Server),
        "peer" => Ok(Purpose::Peer),
        "client" => Ok(Purpose::Client),
        other => Err(CommandError::Usage(format!(
            "{other:?} is not a kind of certificate; expected server, peer or client"
        ))),
    }
}

/// Resolves `--owner` to a user and group ID.
pub(crate) fn owner(name: Option<&str>) -> Result<Option<Owner>, CommandError> {
    let Some(name) = name else { return Ok(None) };
    let known = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    find_owner(name, &known).map(Some).ok_or_else(|| {
        let hint = "specify a user from /etc/passwd, or UID:GID";
        CommandError::Usage(format!("--owner: there is no user {name:?}; {hint}"))
    })
}

fn find_owner(name: &str, known: &str) -> Option<Owner> {
    if let Some((uid, gid)) = name.split_once(':') {
        return Some(Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? });
    }
    known.lines().find_map(|line| match line.split(':').collect::<Vec<_>>().as_slice() {
        [user, _, uid, gid, ..] if *user == name || *uid == name => {
            Some(Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
        }
        _ => None,
    })
}

/// Parses the URLs of `--issuer`, or `default` if there are none. All must be TLS URLs.
pub(crate) fn issuers(given: Vec<String>, default: String) -> Result<Vec<Url>, CommandError> {
    let invalid = |text: String| CommandError::Usage(format!("--issuer: {text}"));
    let given = if given.is_empty() { vec![default] } else { given };
    let mut urls = Vec::new();
    for text in given {
        let url = Url::parse(&text).map_err(|error| invalid(error.to_string()))?;
        if !url.scheme.is_tls() {
            return Err(invalid(format!("{text} is not encrypted; write https://")));
        }
        urls.push(url);
    }
    Ok(urls)
}

/// The pin that identifies the root: the SHA-256 of its SubjectPublicKeyInfo.
pub(crate) fn pin(layout: &Layout) -> Result<Vec<u8>, CommandError> {
    let path = layout.original_root();
    let roots = certificates(&path)?;
    let root = roots
        .first()
        .ok_or_else(|| CommandError::Failed(format!("{} is empty", path.display())))?;
    Ok(sha256(&root.spki))
}

pub(crate) fn block_on<T>(job: impl Future<Output = T>) -> Result<T, CommandError> {
    runtime::block_on(job).map_err(CommandError::Failed)
}

/// Why this machine's CA keys sign nothing, if its member was removed. It takes the lock of the CA
/// directory, so call it before opening that.
pub(crate) fn removal(layout: &Layout) -> Result<Option<Removed>, CommandError> {
    Ok(block_on(current_removal(layout))??)
}

/// Like [`Pki::open`], for a command that signs or revokes, which only a member's machine does.
pub(crate) fn open_to_sign(layout: Layout, context: &Context) -> Result<Pki, CommandError> {
    refuse_removed(&layout)?;
    Ok(Pki::open(layout, context.now)?)
}

pub(crate) fn refuse_removed(layout: &Layout) -> Result<(), CommandError> {
    removal(layout)?.map_or(Ok(()), |removed| Err(CommandError::Failed(removed.to_string())))
}

/// Exchanges records and revocations with the other issuers.
pub(crate) fn sync_issuers(layout: &Layout) -> Result<AllIssuers, CommandError> {
    Ok(block_on(AllIssuers::sync(layout, SYNC_TIMEOUT))??)
}

/// Reads the certificates of a PEM file; a missing file is an error.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateInfo>, CertError> {
    let what = path.display().to_string();
    match read_pem(path)? {
        Some(text) => Ok(CertificateInfo::from_pem(&what, &text)?),
        None => Err(CertError::Content { what, detail: "there is no such file".to_owned() }),
    }
}

/// The SHA-256 of a certificate or a key as browsers and `openssl` show it.
pub(crate) fn fingerprint(bytes: &[u8]) -> String {
    let pairs: Vec<String> = sha256(bytes).iter().map(|byte| format!("{byte:02X}")).collect();
    pairs.join(":")
}

/// Formats Unix seconds as `2026-11-26 13:00:00Z`.
pub(crate) fn timestamp(seconds: i64) -> String {
    let layout =
        time::macros::format_description!("[year]-[month]-[day] [hour]:[minute]:[second]Z");
    let time = time::OffsetDateTime::from_unix_timestamp(seconds).ok();
    time.and_then(|time| time.format(layout).ok()).unwrap_or_else(|| "?".to_owned())
}

/// Formats seconds as whole minutes, hours or days; negative means in the past.
pub(crate) fn short_duration(seconds: i64) -> String {
    let (sign, length) = if seconds < 0 { ("-", seconds.saturating_neg()) } else { ("", seconds) };
    match length {
        0..7200 => format!("{sign}{}m", length / 60),
        7200..172_800 => format!("{sign}{}h", length / 3600),
        _ => format!("{sign}{}d", length / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_is_a_known_user_or_two_numbers() {
        let known = "root:x:0:0:root:/root:/bin/sh\netcd:x:977:976::/:/sbin/nologin\n";
        assert_eq!(find_owner("etcd", known), Some(Owner { uid: 977, gid: 976 }));
        assert_eq!(find_owner("977", known), Some(Owner { uid: 977, gid: 976 }));
        assert_eq!(find_owner("5:6", known), Some(Owner { uid: 5, gid: 6 }));
        assert_eq!(find_owner("nobody", known), None);
    }

    #[test]
    fn fingerprints_and_timestamps_have_the_usual_formats() {
        assert!(fingerprint(b"abc").starts_with("BA:78:16:BF:8F:01"));
        assert_eq!(timestamp(1_800_000_000), "2027-01-15 08:00:00Z");
        assert_eq!(
            (short_duration(-90_000), short_duration(172_800), short_duration(60)),
            ("-25h".into(), "2d".into(), "1m".into())
        );
    }
}
