//! Finds what was given to the proxy and has no effect. etcd's proxy starts with all of it, so these
//! are warnings.

use super::flags;
use crate::Settings;
use etcd_base::args::{Parsed, Spec, Values};
use etcd_net::client::parse_endpoints;

/// `is_set` says whether an environment variable has a value.
pub(super) fn warnings(
    parsed: &Parsed,
    settings: &Settings,
    is_set: impl Fn(&str) -> bool,
) -> Vec<String> {
    let values = &parsed.values;
    let conditions = [towards_clients(values, settings), towards_members(values, settings)];
    let mut warnings = Vec::new();
    for (_, reason, unused) in conditions.into_iter().flatten().filter(|(holds, ..)| *holds) {
        let given = unused.iter().filter(|flag| values.text(flag) != flag.default);
        warnings.extend(given.map(|flag| format!("--{} changes nothing: {reason}", flag.name)));
    }
    for flag in flags::FLAGS.iter().filter(|flag| !values.is_given(flag)) {
        let name = flag.name.to_uppercase().replace('-', "_");
        let variables = [format!("ETCD_{name}"), format!("ETCD_GRPC_PROXY_{name}")];
        warnings.extend(variables.iter().filter(|variable| is_set(variable)).map(|variable| {
            format!(
                "{variable} changes nothing: the proxy reads no environment variables; use --{}",
                flag.name
            )
        }));
    }
    if !parsed.arguments.is_empty() {
        warnings.push(
            "arguments that are not flags change nothing: write --FLAG=false to turn off a \
             boolean flag, and separate the values of a list with commas"
                .to_owned(),
        );
    }
    warnings
}

/// Whether a condition holds, its description, and the flags that have no effect then.
type Condition = (bool, &'static str, Vec<Spec>);

fn towards_clients(values: &Values, settings: &Settings) -> Vec<Condition> {
    let has_certificate = values.non_empty(&flags::CERT_FILE).is_some();
    let verifies_clients = settings.tls.as_ref().is_some_and(|tls| tls.verifies_callers());
    let suites = flags::LISTEN_CIPHER_SUITES.spec;
    let pings = [flags::GRPC_KEEPALIVE_INTERVAL, flags::GRPC_KEEPALIVE_TIMEOUT];
    vec![
        (
            settings.tls.is_none(),
            "clients are served in plaintext without --cert-file or --auto-tls",
            vec![flags::TLS_MIN_VERSION.spec, flags::TLS_MAX_VERSION.spec, suites],
        ),
        (
            settings.tls.is_some() && values.text(&flags::TLS_MIN_VERSION) == "TLS1.3",
            "only TLS 1.3 is allowed, and its cipher suites are not configurable",
            vec![suites],
        ),
        (
            !verifies_clients,
            "clients present no certificates without --trusted-ca-file",
            vec![flags::CLIENT_CRL_FILE.spec],
        ),
        (
            verifies_clients,
            "--trusted-ca-file requires client certificates",
            vec![flags::INSECURE_ALLOW_ANY_CLIENT.spec],
        ),
        (has_certificate, "--cert-file names the certificate", vec![flags::AUTO_TLS.spec]),
        (
            has_certificate || !values.get(&flags::AUTO_TLS),
            "the flag applies only to the certificate of --auto-tls",
            vec![flags::DATA_DIR.spec, flags::SELF_SIGNED_CERT_VALIDITY.spec],
        ),
        (
            pings.iter().any(|flag| values.get(flag).is_zero()),
            "the keepalive interval or the keepalive timeout is zero, so the proxy uses the \
             defaults for both",
            pings.iter().map(|flag| flag.spec).collect(),
        ),
    ]
}

fn towards_members(values: &Values, settings: &Settings) -> Vec<Condition> {
    let cluster = &settings.cluster;
    let endpoints = parse_endpoints(&cluster.endpoints, cluster.tls.is_some()).unwrap_or_default();
    let is_discovered = values.non_empty(&flags::DISCOVERY_SRV).is_some();
    let skip = flags::INSECURE_SKIP_TLS_VERIFY.spec;
    vec![
        (
            !endpoints.iter().any(|endpoint| endpoint.url.scheme.is_tls()),
            "the endpoints are http:// URLs, which are reached in plaintext",
            vec![flags::CACERT.spec, flags::CERT.spec, flags::KEY.spec, skip],
        ),
        (
            cluster.insecure_skip_verify,
            "--insecure-skip-tls-verify accepts any member",
            vec![flags::CACERT.spec],
        ),
        (is_discovered, "--discovery-srv names the endpoints", vec![flags::ENDPOINTS.spec]),
        (
            !is_discovered,
            "it needs --discovery-srv",
            vec![flags::DISCOVERY_SRV_NAME.spec, flags::INSECURE_DISCOVERY.spec],
        ),
        (
            !cluster.keepalive_idle,
            "it needs --dial-keepalive-time",
            vec![flags::PERMIT_WITHOUT_STREAM.spec],
        ),
    ]
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use etcd_base::args::parse;

    #[tokio::test]
    async fn each_flag_without_effect_is_named() {
        for (line, unused) in [
            ("--auto-tls --data-dir=d --cacert=ca --tls-min-version=TLS1.3", ""),
            ("--permit-without-stream --dial-keepalive-time=10s", ""),
            (
                "--tls-min-version=TLS1.3 --tls-max-version=TLS1.3",
                "tls-min-version tls-max-version",
            ),
            ("--auto-tls --client-crl-file=crl", "client-crl-file"),
            (
                "--auto-tls --trusted-ca-file=ca --insecure-allow-any-client",
                "insecure-allow-any-client",
            ),
            ("--auto-tls --cert-file=c --data-dir=d", "auto-tls data-dir"),
            ("--self-signed-cert-validity=2", "self-signed-cert-validity"),
            ("--grpc-keepalive-interval=0", "grpc-keepalive-interval"),
            ("--endpoints=http://a:1 --cacert=ca --key=k", "cacert key"),
            ("--cacert=ca --insecure-skip-tls-verify", "cacert"),
            (
                "--discovery-srv-name=n --insecure-discovery",
                "discovery-srv-name insecure-discovery",
            ),
            ("--permit-without-stream", "permit-without-stream"),
        ] {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            let parsed = parse(&words, flags::FLAGS).unwrap();
            let settings = super::super::settings(&parsed.values).await.unwrap();
            let warnings = warnings(&parsed, &settings, |_| false);
            let named = warnings.iter().map(|warning| &warning.split(' ').next().unwrap()[2..]);
            assert_eq!(named.collect::<Vec<_>>().join(" "), unused, "{line}");
        }
    }
}
