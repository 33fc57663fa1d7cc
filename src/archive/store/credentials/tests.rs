use std::fs;

use object_store::client::HttpRequestBody;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::store::Store;

/// Every service is at `url`, unless `more` says otherwise.
fn open(url: &str, more: &[(&str, &str)]) -> Result<Store, String> {
    let usual = [
        ("AWS_ENDPOINT_URL", url),
        ("AWS_ENDPOINT_URL_STS", url),
        ("AWS_METADATA_ENDPOINT", url),
        ("AWS_PROXY_URL", url),
        ("AWS_PROXY_EXCLUDES", "127.0.0.1"),
        ("AWS_DISABLE_SYSTEM_CERTIFICATES", "true"),
    ];
    let variables = usual.iter().chain(more).map(|&(name, value)| (name.into(), value.into()));
    Store::open_with("s3://bucket", &variables.collect()).map_err(|error| error.to_string())
}

/// Responds to every request with credentials that have expired, so that none are cached.
async fn serve(listener: &TcpListener, heads: &Mutex<Vec<String>>) {
    let body = r#"{"AccessKeyId":"id\n","SecretAccessKey":"key","Token":"session\r\n",
        "Expiration":"2020-01-01T00:00:00Z"}"#;
    let length = body.len();
    let response =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    loop {
        let mut socket = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while socket.read_line(&mut head).await.unwrap() > 2 {}
        heads.lock().push(head);
        let _ = socket.write_all(response.as_bytes()).await;
    }
}

#[tokio::test]
async fn a_containers_token_rotates_and_may_have_what_editors_add() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let source = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()), (CONTAINER_FILE, path)];
    let store = open(&url, &source).unwrap();
    let heads = Mutex::new(Vec::<String>::new());
    let requests = async {
        for bytes in [b"secret\nsecret".as_slice(), b"secret\xff", b"s\0e\0", &vec![b's'; 70_000]] {
            fs::write(path, bytes).unwrap();
            let error = store.get("object").await.unwrap_err().to_string();
            assert!(error.contains(CONTAINER_FILE) && !error.contains("secret"), "{error}");
        }
        for (text, token) in [("one\n", "one"), ("\u{feff}Basic two\r\n", "Basic two")] {
            fs::write(path, text).unwrap();
            store.get("object").await.unwrap();
            let seen = std::mem::take(&mut *heads.lock());
            let header = format!("authorization: {token}\r\n");
            assert!(seen.iter().any(|head| head.contains(&header)), "{seen:?}");
            let signed = seen.last().unwrap();
            assert!(signed.contains("x-amz-security-token: session\r\n"), "{signed}");
            assert!(signed.contains("Credential=id/"), "{signed}");
        }
    };
    tokio::select! {
        () = requests => {}
        () = serve(&listener, &heads) => panic!("the server ended"),
    }
}

/// Responds with its text, or without one with the request's query.
#[derive(Debug)]
struct Mock(Option<&'static str>);

#[tonic::async_trait]
impl HttpService for Mock {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let text = self.0.or(request.uri().query()).unwrap().to_owned();
        Ok(HttpResponse::new(text.into()))
    }
}

async fn call(source: Source, mock: Mock, target: &str) -> Result<bytes::Bytes, HttpError> {
    let request = http::Request::get(format!("https://127.0.0.1{target}"));
    let client = SourceClient { source, client: HttpClient::new(mock) };
    client.call(request.body(HttpRequestBody::empty()).unwrap()).await?.into_body().bytes().await
}

#[tokio::test]
async fn a_web_identity_is_sent_without_its_line_ending() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "\u{feff}a.b+c\r\n").unwrap();
    let source = Source::WebIdentity { token_file: file.path().display().to_string() };
    let query = call(source, Mock(None), "/?RoleArn=a%3Ab&WebIdentityToken=").await.unwrap();
    assert_eq!(query, "RoleArn=a%3Ab&WebIdentityToken=a.b%2Bc");
}

#[tokio::test]
async fn a_response_of_the_metadata_service_is_checked_before_it_is_sent_back() {
    for path in ["/latest/api/token", "/latest/meta-data/iam/security-credentials/"] {
        assert_eq!(call(Source::Machine, Mock(Some("a-b==\n")), path).await.unwrap(), "a-b==");
        assert!(call(Source::Machine, Mock(Some("<p>a page</p>")), path).await.is_err());
    }
}

/// Opening sends no request.
#[test]
fn a_variable_that_is_invalid_in_a_request_is_named() {
    let web = [(WEB_IDENTITY_FILE, NO_TOKEN), ("AWS_ROLE_ARN", "role")];
    let keys = [("AWS_ACCESS_KEY_ID", "\u{feff}a\r\n"), ("AWS_SECRET_ACCESS_KEY", "b\n")];
    let long = "r".repeat(70_000);
    for (others, name, value) in [
        (web.as_slice(), "AWS_ENDPOINT_URL_STS", "localhost"),
        (&web, "AWS_ROLE_ARN", long.as_str()),
        (&[(CONTAINER_FILE, NO_TOKEN)], "AWS_CONTAINER_CREDENTIALS_FULL_URI", "/credentials"),
        (&[], "AWS_METADATA_ENDPOINT", "http://127.0.0.1:99999"),
        (&keys, "AWS_ENDPOINT_URL", "http://127.0.0.256"),
        (&keys, "AWS_SESSION_TOKEN", "a\u{fffd}"),
    ] {
        let error = open("http://127.0.0.1:1", &[others, &[(name, value)]].concat()).err().unwrap();
        assert!(error.contains(name), "{name}: {error}");
    }
    for (path, is_valid) in [("/v2/credentials/a", true), ("/a b", false), ("a", false)] {
        assert_eq!(Source::of(&[(RELATIVE_URI, path)].into()).is_ok(), is_valid, "{path}");
    }
}
