//! Temporary AWS credentials. object_store requests and renews them, but panics on a token, key or
//! URL that is invalid in a request, so each passes through here first.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use http::header::AUTHORIZATION;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::signer::Url;
use object_store::{ClientOptions, CredentialProvider};
use tokio::task::spawn_blocking;

use super::Cause;
use super::s3::Variables;
use etcd_base::files::FileText;

const WEB_IDENTITY_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const CONTAINER_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
/// object_store reads this in place of a token's file, and [`SourceClient`] adds the token.
const NO_TOKEN: &str = "/dev/null";
const MAX_TOKEN_BYTES: u64 = 64 << 10;
/// The limit of STS for the ARN of a role, which also covers the name of a session.
const MAX_ROLE_BYTES: usize = 2048;

/// The service that issues the credentials.
#[derive(Clone, Debug)]
pub(super) enum Source {
    WebIdentity { token_file: String },
    Task,
    Container { token_file: String },
    Machine,
}

impl Source {
    /// The source that object_store will choose; `None` if the variables hold the keys.
    pub(super) fn of(variables: &Variables<'_>) -> Result<Option<Self>, String> {
        let check = |name: &str, is_valid: fn(&str) -> bool, expected: &str| {
            if variables.get(name).is_none_or(|value| is_valid(value)) {
                Ok(())
            } else {
                Err(format!("{name} must be {expected}"))
            }
        };
        let check_url = |name: &str| check(name, is_url, "a URL with http:// or https://");
        if variables.contains_key("AWS_ACCESS_KEY_ID") {
            Ok(None)
        } else if let Some(file) = variables.get(WEB_IDENTITY_FILE) {
            check_url("AWS_ENDPOINT_URL_STS")?;
            let expected = format!("at most {MAX_ROLE_BYTES} bytes long");
            for name in ["AWS_ROLE_ARN", "AWS_ROLE_SESSION_NAME"] {
                check(name, |text| text.len() <= MAX_ROLE_BYTES, &expected)?;
            }
            Ok(Some(Self::WebIdentity { token_file: (*file).to_owned() }))
        } else if variables.contains_key(RELATIVE_URI) {
            check(RELATIVE_URI, is_url_path, "the path of a URL, such as /v2/credentials/ID")?;
            Ok(Some(Self::Task))
        } else if let Some(file) = variables.get(CONTAINER_FILE) {
            check_url("AWS_CONTAINER_CREDENTIALS_FULL_URI")?;
            Ok(Some(Self::Container { token_file: (*file).to_owned() }))
        } else {
            check_url("AWS_METADATA_ENDPOINT")?;
            Ok(Some(Self::Machine))
        }
    }

    /// Gives `builder` the credentials of this source. They come from a client of their own, so
    /// that no token is added to a request for the bucket.
    pub(super) fn supply(self, builder: AmazonS3Builder) -> object_store::Result<AmazonS3Builder> {
        let own = builder.clone();
        let own = match self {
            Self::WebIdentity { .. } => {
                own.with_config(AmazonS3ConfigKey::WebIdentityTokenFile, NO_TOKEN)
            }
            Self::Container { .. } => {
                own.with_config(AmazonS3ConfigKey::ContainerAuthorizationTokenFile, NO_TOKEN)
            }
            Self::Task | Self::Machine => own,
        };
        let provider = Arc::clone(own.with_http_connector(self).build()?.credentials());
        Ok(builder.with_credentials(Arc::new(Checked(provider))))
    }

    /// Reads the file for each request, since tokens rotate.
    async fn add_token(&self, request: &mut HttpRequest) -> Result<(), Cause> {
        match self {
            Self::WebIdentity { token_file } => {
                const PARAMETER: &str = "WebIdentityToken";
                let token = read_token(WEB_IDENTITY_FILE, token_file).await?;
                let without = Url::parse(&request.uri().to_string())?;
                let others = without.query_pairs().filter(|(name, _)| name != PARAMETER);
                let mut url = without.clone();
                url.query_pairs_mut().clear().extend_pairs(others).append_pair(PARAMETER, &token);
                *request.uri_mut() = url.as_str().parse()?;
            }
            Self::Container { token_file } => {
                let token = read_token(CONTAINER_FILE, token_file).await?;
                request.headers_mut().insert(AUTHORIZATION, token.parse()?);
            }
            Self::Task | Self::Machine => {}
        }
        Ok(())
    }
}

impl HttpConnector for Source {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(SourceClient { source: self.clone(), client }))
    }
}

#[derive(Debug)]
struct SourceClient {
    source: Source,
    client: HttpClient,
}

#[tonic::async_trait]
impl HttpService for SourceClient {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let invalid = |cause: Cause| HttpError::new_boxed(HttpErrorKind::Unknown, cause);
        self.source.add_token(&mut request).await.map_err(invalid)?;
        // The metadata service's token and the role's name become parts of the next request.
        let path = request.uri().path();
        let is_reused = matches!(self.source, Source::Machine)
            && (path.ends_with("/api/token") || path.ends_with("/security-credentials/"));
        let response = self.client.execute(request).await?;
        if !is_reused || !response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        let word = one_line(&body).filter(|word| is_url_path(&format!("/{word}")));
        let word = word.ok_or_else(|| {
            invalid(
                "the response of the AWS credentials service is not a valid token or role name"
                    .into(),
            )
        })?;
        Ok(HttpResponse::from_parts(head, word.into()))
    }
}

/// Refuses credentials that cannot be sent in a header.
#[derive(Debug)]
struct Checked(AwsCredentialProvider);

#[tonic::async_trait]
impl CredentialProvider for Checked {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let issued = self.0.get_credential().await?;
        let checked = |text: &str| {
            one_line(text.as_bytes()).ok_or_else(|| object_store::Error::Generic {
                store: "S3",
                source:
                    "the credentials have a control character: check the service that issues them"
                        .into(),
            })
        };
        Ok(Arc::new(AwsCredential {
            key_id: checked(&issued.key_id)?,
            secret_key: checked(&issued.secret_key)?,
            token: issued.token.as_deref().map(checked).transpose()?,
        }))
    }
}

/// No error repeats what the file holds.
async fn read_token(variable: &str, path: &str) -> Result<String, Cause> {
    let path = path.to_owned();
    let read = spawn_blocking(move || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if File::open(path)?.take(MAX_TOKEN_BYTES + 1).read_to_end(&mut bytes)? as u64
            > MAX_TOKEN_BYTES
        {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(bytes)
    });
    let bytes =
        read.await?.map_err(|error| format!("cannot read the file of {variable}: {error}"))?;
    one_line(&bytes).ok_or_else(|| {
        format!(
            "the file that {variable} points to holds no token: write the token on one line, \
             in UTF-8"
        )
        .into()
    })
}

fn one_line(bytes: &[u8]) -> Option<String> {
    let text = FileText::decode(bytes).strict().ok()?;
    let text = text.trim();
    (!text.contains(char::is_control)).then(|| text.to_owned())
}

/// Whether both of object_store's parsers accept `text`, with room for what it appends.
pub(super) fn is_url(text: &str) -> bool {
    const MAX_BYTES: usize = 16 << 10;
    let is_http = |uri: http::Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    text.len() <= MAX_BYTES && text.parse().is_ok_and(is_http) && Url::parse(text).is_ok()
}

fn is_url_path(text: &str) -> bool {
    text.starts_with('/') && is_url(&format!("http://localhost{text}"))
}
