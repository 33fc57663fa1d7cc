//! A request of version 2 beyond a limit is refused with status 400, and leaves nothing behind.

use crate::support::http::{request, send_form};
use crate::support::server::{Kind, Server};

#[test]
fn a_v2_write_beyond_a_limit_is_refused_before_it_can_fill_the_quota() {
    let flags = ["--enable-v2", "--quota-backend-bytes=2000000", "--max-request-bytes=100000"];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    let write = |method: &str, path: &str, form: &str| {
        send_form(server.address(), method, &format!("/v2/keys{path}"), form)
    };
    let deepest = "/a".repeat(128);
    let wide = format!("/{}{}", "w".repeat(40_000), "/a".repeat(100));
    let large = format!("value={}", "v".repeat(100_000));
    for (method, path, form, cause) in [
        ("PUT", "/a".repeat(20_000), "ttl=60", "20000 levels, but --max-txn-ops allows 128"),
        ("POST", deepest.clone(), "value=1", "129 levels"),
        ("PUT", wide, "value=1", "--max-request-bytes allows 100000"),
        ("PUT", "/k".to_owned(), large.as_str(), "request is too large"),
        ("PUT", "/k".to_owned(), "ttl=18446744073709551615", "too large lease TTL"),
    ] {
        let response = write(method, &path, form);
        assert_eq!(response.status, 400, "{}", response.body);
        assert!(response.body.contains(cause), "{}", response.body);
        assert_eq!(request(server.address(), "GET", &format!("/v2/keys{path}")).status, 404);
    }
    assert_eq!(write("PUT", &deepest, "value=first&other&value=second").status, 201);
    let listing = request(server.address(), "GET", "/v2/keys/?recursive=true").body;
    assert!(listing.contains(&format!(r#""key":"{deepest}","value":"first""#)), "{listing}");
}

fn with_directory_of_29_megabytes(memory_limit: &str) -> Server {
    let flags = ["--enable-v2", "--memory-limit", memory_limit];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    let form = format!("value={}&noValueOnSuccess=true", "v".repeat(1_450_000));
    for _ in 0..20 {
        assert_eq!(send_form(server.address(), "POST", "/v2/keys/d", &form).status, 201);
    }
    server
}

#[test]
fn a_large_v2_directory_is_listed_while_memory_is_free() {
    let server = with_directory_of_29_megabytes("512MiB");
    let listing = request(server.address(), "GET", "/v2/keys/d");
    assert_eq!((listing.status, listing.body.matches(r#""value":"v"#).count()), (200, 20));
}

#[test]
fn a_v2_directory_that_is_too_large_to_list_can_be_deleted() {
    let server = with_directory_of_29_megabytes("128MiB");
    let listing = request(server.address(), "GET", "/v2/keys/d");
    assert_eq!(listing.status, 400);
    assert!(
        listing.body.contains("read its keys and subdirectories separately"),
        "{}",
        listing.body
    );
    assert_eq!(request(server.address(), "DELETE", "/v2/keys/d?dir=true").status, 403);
    assert_eq!(request(server.address(), "DELETE", "/v2/keys/d?recursive=true").status, 200);
}
