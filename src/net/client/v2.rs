//! The requests and response headers of API version 2. Discovery, `etcdctl` and live migration each
//! bring their own connections, timeouts and error texts.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Builder;
use http::{HeaderMap, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

pub use super::http_get::request_head;

/// The content type of a write to a key.
pub const FORM: &str = "application/x-www-form-urlencoded";
/// All but the unreserved characters of RFC 3986, section 2.3.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Completes a request. `user` is a name and a password; `body` is a content type and a text.
pub fn request(
    mut head: Builder,
    user: Option<&(String, String)>,
    body: Option<(&str, String)>,
) -> Result<Request<String>, String> {
    if let Some((name, password)) = user {
        let encoded = STANDARD.encode(format!("{name}:{password}"));
        head = head.header(AUTHORIZATION, format!("Basic {encoded}"));
    }
    let request = match body {
        Some((content_type, text)) => head.header(CONTENT_TYPE, content_type).body(text),
        None => head.body(String::new()),
    };
    request.map_err(|error| error.to_string())
}

/// The store's index at the time of a response.
pub fn index<T: FromStr>(headers: &HeaderMap) -> Option<T> {
    headers.get("x-etcd-index")?.to_str().ok()?.parse().ok()
}

/// Percent-encodes a value of a form or query, or one name of a path.
pub fn escape(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).to_string()
}

/// Path and query of a request about a key. The path is clean: the Go etcd redirects any other.
pub fn target(key: &[u8], query: &[String]) -> String {
    let mut names = Vec::new();
    for name in key.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => drop(names.pop()),
            name => names.push(escape(name)),
        }
    }
    let mark = if query.is_empty() { "" } else { "?" };
    format!("/v2/keys/{}{mark}{}", names.join("/"), query.join("&"))
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use etcd_base::types::url::Url;

    #[test]
    fn keys_and_values_are_escaped() {
        assert_eq!(escape(b"a=http://b:1"), "a%3Dhttp%3A%2F%2Fb%3A1");
        assert_eq!(escape(b"-._~ +%\xff"), "-._~%20%2B%25%FF");
        assert_eq!(target(b"/", &[]), "/v2/keys/");
        let query = ["x=1".to_owned(), "y=2".to_owned()];
        assert_eq!(target(b"/../a//./b/../c?", &query), "/v2/keys/a/c%3F?x=1&y=2");
    }

    #[test]
    fn a_request_has_the_headers_for_its_user_and_body() {
        let head = || request_head(Method::PUT, &Url::parse("http://h:1").unwrap(), "/v2/keys/a");
        let user = ("a".to_owned(), "b".to_owned());
        let full = request(head(), Some(&user), Some((FORM, "value=1".to_owned()))).unwrap();
        assert_eq!(full.headers()["host"], "h:1");
        assert_eq!(full.headers()[AUTHORIZATION], "Basic YTpi");
        assert_eq!(full.headers()[CONTENT_TYPE], FORM);
        assert_eq!(full.body(), "value=1");
        assert_eq!(request(head(), None, None).unwrap().headers().len(), 1);
    }

    #[test]
    fn a_missing_or_malformed_index_is_none() {
        let mut headers = HeaderMap::new();
        assert_eq!(index::<u64>(&headers), None);
        for (text, expected) in [("7", Some(7)), ("seven", None)] {
            headers.insert("x-etcd-index", text.parse().unwrap());
            assert_eq!(index::<u64>(&headers), expected);
        }
    }
}
