//! Plain HTTP requests to the client port, for `/version`, `/metrics` and the like.

use std::time::SystemTime;

use http::header::{DATE, HOST};
use http::request::Builder;
use http::{Method, Request, Version};

use super::Client;
use crate::transport::http_client;
use etcd_base::types::url::Url;

/// The largest page, such as `/metrics`, that is read.
const MAX_PAGE_BYTES: usize = 16 << 20;

impl Client {
    /// Fetches a path from an endpoint with `GET` and returns the body as text.
    ///
    /// # Errors
    /// The connection failed, or the status is not 2xx.
    pub async fn page(&self, path: &str) -> Result<String, String> {
        Ok(self.dated_page(path).await?.0)
    }

    /// Like [`Self::page`], with the server's time in whole seconds.
    #[doc(hidden)]
    pub async fn dated_page(&self, path: &str) -> Result<(String, Option<SystemTime>), String> {
        let request = self.get_request(path)?.body(String::new());
        let request = request.map_err(|error| error.to_string())?;
        let response = http_client::send(self.connection().await?, request).await?;
        let response = http_client::read_body(response, MAX_PAGE_BYTES).await?;
        if !response.status().is_success() {
            return Err(format!("the response was {}", response.status()));
        }
        let date = response.headers().get(DATE);
        let date = date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        Ok((String::from_utf8_lossy(response.body()).into_owned(), date))
    }

    /// Starts a `GET` request for [`Self::connection`], which negotiates HTTP/2 over TLS. Plaintext
    /// connections use HTTP/1.1, because the Go etcd serves only gRPC over plaintext HTTP/2.
    #[doc(hidden)]
    pub fn get_request(&self, target: &str) -> Result<Builder, String> {
        let url = &self.endpoints().first().ok_or("there is no endpoint")?.url;
        if !url.scheme.is_tls() {
            return Ok(request_head(Method::GET, url, target));
        }
        let target = format!("https://{}{target}", host(url));
        Ok(request_head(Method::GET, url, &target).version(Version::HTTP_2))
    }
}

/// Starts an HTTP/1.1 request to the server at `url`.
pub fn request_head(method: Method, url: &Url, target: &str) -> Builder {
    Request::builder().method(method).uri(target).header(HOST, host(url))
}

fn host(url: &Url) -> &str {
    if url.scheme.is_unix() { "localhost" } else { url.authority.as_str() }
}
