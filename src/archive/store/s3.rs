//! An archive in an S3 bucket, configured by the usual `AWS_*` variables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig};

use super::credentials::{Source, is_url};
use super::describe;
use etcd_base::args::password::trimmed_token;
use etcd_base::files::FileText;

/// The timeout for receiving data from the server. It also runs while a request's body is being
/// sent.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The variables that name the server, by precedence.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// The sources of credentials, each with the variables that it needs, in object_store's order. It
/// passes over an incomplete one, and in the end asks the machine's metadata service.
const CREDENTIALS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];
const CHECKSUMS: &str = "AWS_REQUEST_CHECKSUM_CALCULATION";
const NO_BUCKET: &str = "<Code>NoSuchBucket</Code>";
const SET_CREDENTIALS: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";

pub(super) type Variables<'a> = BTreeMap<&'a str, &'a str>;

#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) client: Arc<dyn ObjectStore>,
    name: String,
    credentials_hint: &'static str,
}

impl Bucket {
    /// `location` is `BUCKET` or `BUCKET/PREFIX`.
    pub(super) fn open(location: &str, all: &BTreeMap<String, String>) -> Result<Self, String> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if !is_name(bucket) {
            return Err("a bucket's name consists of letters, digits, `.`, `_` and `-`".to_owned());
        }
        let prefix = Path::parse(prefix).map_err(|error| describe(&error))?;
        let variables = all.iter().map(|(name, value)| (name.as_str(), trimmed_token(value)));
        let variables: Variables<'_> = variables
            .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
            .collect();
        let credentials_hint = check_credentials(&variables)?;
        let builder = configure(&variables)?.with_bucket_name(bucket);
        let builder = match Source::of(&variables)? {
            Some(source) => source.supply(builder),
            None => Ok(builder),
        };
        let client =
            builder.and_then(AmazonS3Builder::build).map_err(|error| match describe(&error) {
                why if why.contains("No CA certificates") => format!("{why}: set AWS_CA_BUNDLE"),
                why => why,
            })?;
        let client = Arc::new(PrefixStore::new(client, prefix));
        Ok(Self { client, name: bucket.to_owned(), credentials_hint })
    }

    /// The error of a request, with advice.
    pub(super) fn explain(&self, error: &str) -> String {
        let short = shorten(error);
        if error.contains(NO_BUCKET) {
            let name = &self.name;
            format!(
                "the bucket {name:?} does not exist: create it, or check its name and AWS_ENDPOINT_URL"
            )
        } else if error.contains("UnknownIssuer") {
            format!("{short}; set AWS_CA_BUNDLE to the path of the S3 server's CA certificate")
        } else if error.to_ascii_lowercase().contains("x-amz-checksum") {
            format!(
                "{short}; Object Lock needs checksums, and {CHECKSUMS}=when_required turns them off"
            )
        } else {
            format!("{short}{}", self.credentials_hint)
        }
    }
}

/// Leaves out what differs between attempts, such as durations and request IDs. The agent logs a
/// lasting failure once a minute only if its text stays the same.
pub(super) fn shorten(error: &str) -> String {
    let response = between(error, "<Code>", "</Code>").map(|code| {
        let status = between(error, "status code: ", ":");
        let parts = [status, Some(code), between(error, "<Message>", "</Message>")];
        parts.into_iter().flatten().collect::<Vec<&str>>().join(": ")
    });
    response.unwrap_or_else(|| {
        let request = between(error, "Error performing ", " - ").unwrap_or_default();
        error.replace(request, request.split(" in ").next().unwrap_or_default())
    })
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Whether an object is missing, and not its whole bucket, which has the same HTTP status.
pub(super) fn is_missing_object(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. }) && !describe(error).contains(NO_BUCKET)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn is_region(text: &str) -> bool {
    is_name(text) && is_url(&format!("https://s3.{text}.amazonaws.com"))
}

/// Returns the hint for failed requests.
fn check_credentials(variables: &Variables<'_>) -> Result<&'static str, String> {
    let has = |name: &&str| variables.contains_key(name);
    let is_true = |name| {
        let text = variables.get(name).map(|text| text.to_ascii_lowercase());
        matches!(text.as_deref(), Some("true" | "1" | "on" | "yes" | "y"))
    };
    let source =
        CREDENTIALS.iter().find_map(|names| Some((names, names.iter().copied().find(has)?)));
    if is_true("AWS_SKIP_SIGNATURE") {
        Ok("")
    } else if let Some((names, given)) = source {
        if let Some(name) = names.iter().find(|name| !has(name)) {
            return Err(format!("{given} is set without {name}: set both, or neither"));
        }
        // object_store's error would repeat the value, which may be the token itself.
        let is_no_file = |name: &&&str| {
            name.ends_with("_FILE")
                && variables.get(**name).is_some_and(|it| std::fs::metadata(it).is_err())
        };
        names.iter().find(is_no_file).map_or(Ok(""), |name| {
            Err(format!(
                "{name} does not point to a readable file: set the variable to the path of the \
                 token file"
            ))
        })
    } else if has(&"AWS_SESSION_TOKEN") {
        Err(format!("AWS_SESSION_TOKEN is set without its keys: {SET_CREDENTIALS}"))
    } else if variables.contains_key("AWS_PROFILE") {
        Err(format!("AWS_PROFILE and the files in ~/.aws are not read: {SET_CREDENTIALS}"))
    } else if is_true("AWS_EC2_METADATA_DISABLED") {
        Err(format!("there are no credentials: {SET_CREDENTIALS}"))
    } else {
        Ok("; unless this machine has an IAM role, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    }
}

fn configure(variables: &Variables<'_>) -> Result<AmazonS3Builder, String> {
    let endpoint = endpoint(variables)?;
    let is_plain = endpoint.is_some_and(|url| url.starts_with("http://"));
    let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
    let mut builder = AmazonS3Builder::new()
        .with_client_options(client_options(variables, is_plain)?)
        .with_retry(RetryConfig { backoff, max_retries: 6, retry_timeout: READ_TIMEOUT * 3 / 2 })
        // Not every compatible server has DeleteObjects.
        .with_disable_bulk_delete(endpoint.is_some());
    // A bucket with Object Lock refuses an object or a part without a checksum.
    match variables.get(CHECKSUMS).map(|text| text.to_ascii_lowercase()).as_deref() {
        None | Some("when_supported") => {
            builder = builder.with_checksum_algorithm(Checksum::SHA256)
        }
        Some("when_required") => {}
        Some(_) => return Err(format!("{CHECKSUMS} must be when_supported or when_required")),
    }
    for (name, value) in variables {
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
        if value.contains(char::REPLACEMENT_CHARACTER) {
            return Err(format!("{name} is not valid UTF-8"));
        }
        // object_store panics on values that are invalid in a header or a URL.
        if value.contains(char::is_control) || name.ends_with("_REGION") && !is_region(value) {
            return Err(format!("{name} contains a character that is not allowed"));
        }
        builder = builder.with_config(key, *value);
    }
    Ok(builder)
}

fn endpoint<'a>(variables: &Variables<'a>) -> Result<Option<&'a str>, String> {
    let named = ENDPOINTS.iter().find_map(|name| Some((name, *variables.get(name)?)));
    let Some((name, text)) = named else { return Ok(None) };
    let uri = text.parse::<http::Uri>().ok();
    let is_valid = uri.as_ref().and_then(http::Uri::authority).is_some_and(|authority| {
        let host = authority.host();
        let has_port = authority.as_str() != authority.host();
        !host.is_empty() && (!has_port || authority.port_u16().is_some())
    });
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    if !is_valid || !has_scheme || !is_url(text) || text.contains(['@', '?', '#']) {
        return Err(format!("{name} must be a URL such as https://s3.example.com:9000"));
    }
    Ok(Some(text))
}

fn client_options(variables: &Variables<'_>, is_plain: bool) -> Result<ClientOptions, String> {
    let mut options = ClientOptions::new()
        .with_timeout_disabled()
        .with_read_timeout(READ_TIMEOUT)
        .with_allow_http(is_plain)
        // object_store fails on a system without CA certificates, even if it will need none.
        .with_no_system_certificates(is_plain && variables.contains_key("AWS_ACCESS_KEY_ID"));
    if let Some(path) = variables.get("AWS_CA_BUNDLE") {
        let invalid = |why: String| format!("AWS_CA_BUNDLE {path:?}: {why}");
        let pem = std::fs::File::open(path).and_then(FileText::read);
        let pem = pem.map_err(|error| invalid(error.to_string()))?.lossy();
        let bundle = Certificate::from_pem_bundle(pem.as_bytes())
            .map_err(|error| invalid(describe(&error)))?;
        if bundle.is_empty() {
            return Err(invalid("the file holds no PEM certificate".to_owned()));
        }
        options = options.with_no_system_certificates(true);
        options = bundle.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    Ok(options)
}
