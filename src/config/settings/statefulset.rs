//! Settings of a member that is a pod of a Kubernetes StatefulSet.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::settings;
use crate::value::{List, Text};
use etcd_base::types::duration;

settings! {
    /// How a pod of a StatefulSet finds its cluster and gets its certificates.
    pub struct StatefulSet in Clustering {
        /// Name of the Kubernetes StatefulSet that runs this member; --name must be the pod's name.
        /// The member then bootstraps, joins, rejoins and leaves the cluster automatically, without
        /// --initial-cluster.
        pub name: String = Text("statefulset", "");
        /// Directory with the token, the CA certificate and the namespace for the Kubernetes API.
        pub service_account_dir: PathBuf = Text(
            "statefulset-service-account-dir",
            "/var/run/secrets/kubernetes.io/serviceaccount"
        );
        /// Secret with the CAs that sign the pod's certificates. The pod writes and renews the
        /// certificates at the paths in the TLS settings. If the Secret is empty, the first pod of
        /// a new cluster creates the CAs.
        pub ca_secret: String = Text("statefulset-ca-secret", "");
        /// Secrets in which the pods store and renew client certificates, as
        /// user=secret,user=secret.
        pub client_secrets: Vec<(String, String)> = List("statefulset-client-secrets", "")
            => |pairs| pairs.iter().map(|pair| client_secret(pair)).collect();
        /// ConfigMap that declares users and roles. The pod applies the ConfigMap and enables
        /// authentication before serving clients, and also applies later changes.
        pub auth_config_map: String = Text("statefulset-auth-config-map", "");
        /// Names of the Kubernetes Secrets that the pods must mount to start. `etcdctl doctor`
        /// reports any of these Secrets that is missing.
        pub mounted_secrets: Vec<String> = List("statefulset-mounted-secrets", "");
        /// Host names and addresses for the server certificate, besides those of
        /// --advertise-client-urls and localhost.
        pub server_names: Vec<String> = List("statefulset-server-names", "");
        /// Validity period of the certificates that the pod issues, such as 12h or 30d.
        pub cert_ttl: Duration = Text("statefulset-cert-ttl", "90d")
            => |text| duration::parse_ttl(&text)
                .map_err(|error| format!("--statefulset-cert-ttl: {error}"));
    }
}

impl StatefulSet {
    /// Whether this member is a pod of a StatefulSet.
    pub fn is_on(&self) -> bool {
        !self.name.is_empty()
    }

    /// The ordinal in the name of one of its pods; `None` for any other name.
    #[doc(hidden)]
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        let ordinal = pod.rsplit_once('-')?.1.parse().ok()?;
        (self.pod(ordinal) == pod).then_some(ordinal)
    }

    #[doc(hidden)]
    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }
}

fn client_secret(pair: &str) -> Result<(String, String), String> {
    match pair.rsplit_once('=') {
        Some((user, secret)) if !user.is_empty() && !secret.is_empty() => {
            Ok((user.to_owned(), secret.to_owned()))
        }
        _ => Err(format!("--statefulset-client-secrets: {pair:?} is not of the form USER=SECRET")),
    }
}
