//! Settings of authentication: `--auth-token` and password hashing.

use std::path::PathBuf;
use std::time::Duration;

use super::discovery::Password;
use crate::schema::settings;
use crate::value::{Text, Uint};
use etcd_base::types::go_formats::syntax as go_syntax;
pub use etcd_base::types::jwt_settings::Jwt;

/// etcd's default for the `ttl` option of JWTs.
const JWT_TTL: Duration = Duration::from_secs(5 * 60);
const BCRYPT_COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// The values of the `sign-method` option (RFC 7518 section 3.1, RFC 8037).
const METHODS: [&str; 13] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "HS256", "HS384",
    "HS512", "EdDSA", ES512,
];
/// A JWT signing algorithm that etcd accepts and this server does not support.
const ES512: &str = "ES512";

settings! {
    /// Authentication tokens and password hashing.
    pub struct Auth in Security {
        /// Type of the authentication tokens: simple, or jwt with its options, such as
        /// jwt,sign-method=ES256,priv-key=FILE,pub-key=FILE,ttl=5m. Changed key files are reloaded.
        pub token: Token = Text("auth-token", "simple") => |text| token(&text);
        /// Number of seconds after which an unused simple token expires.
        pub ttl: Duration = Uint("auth-token-ttl", "300") as TTL => |seconds| Ok(ttl(seconds));
        /// Cost of the bcrypt algorithm that hashes passwords, 4 to 31; each step doubles the work.
        pub bcrypt_cost: u32 = Uint("bcrypt-cost", "10") as BCRYPT_COST => |n| Ok(cost(n).0);
    }
    derived {
        /// If set, the server enables authentication before it serves clients.
        pub root_password: Option<RootPassword>,
    }
}

/// Where the password comes from that root gets if authentication is not enabled yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RootPassword {
    /// The value of `ETCD_ROOT_PASSWORD`.
    Text(Password),
    /// The file in `ETCD_ROOT_PASSWORD_FILE`.
    File(PathBuf),
    /// No password is given, so the server starts only if authentication is enabled already.
    Missing,
}

/// The token type that `--auth-token` selects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Token {
    /// Simple auth tokens: random strings that the members keep in memory.
    #[default]
    Simple,
    /// No tokens: only a client certificate identifies a user.
    Nothing,
    /// JSON Web Tokens, signed by the member that issues them.
    Jwt(Jwt),
}

/// Parses `--auth-token`.
pub(crate) fn token(text: &str) -> Result<Token, String> {
    let invalid =
        |reason: String| format!("auth: invalid auth options: --auth-token={text}: {reason}");
    let (kind, options) = text.split_once(',').unwrap_or((text, ""));
    let mut jwt = Jwt { ttl: JWT_TTL, ..Jwt::default() };
    let mut names = Vec::new();
    for option in options.split(',').filter(|_| !options.is_empty()) {
        let pair = option.split_once('=').filter(|(_, value)| !value.contains('='));
        let Some((name, value)) = pair else {
            return Err(invalid(format!("expected name=value, got {option:?}")));
        };
        if names.contains(&name) {
            return Err(invalid(format!("{name} is given twice")));
        }
        names.push(name);
        let file = Some(value).filter(|file| !file.is_empty()).map(PathBuf::from);
        match name {
            "sign-method" => value.clone_into(&mut jwt.method),
            "pub-key" => jwt.public_key = file,
            "priv-key" => jwt.private_key = file,
            "ttl" if !value.is_empty() => {
                let ttl = go_syntax::duration(value).ok().and_then(|ttl| u64::try_from(ttl).ok());
                let ttl = ttl.filter(|ttl| *ttl >= 1_000_000_000);
                let ttl = ttl.ok_or_else(|| {
                    invalid(format!(
                        "ttl: expected a duration of 1s or more such as 5m, got {value:?}"
                    ))
                })?;
                jwt.ttl = Duration::from_nanos(ttl);
            }
            // etcd ignores unknown options of `--auth-token`.
            _ => {}
        }
    }
    match kind {
        "simple" => Ok(Token::Simple),
        "" => Ok(Token::Nothing),
        "jwt" => validate_jwt(jwt).map(Token::Jwt).map_err(invalid),
        _ => Err(invalid(format!("expected simple, jwt or an empty value, got {kind:?}"))),
    }
}

fn validate_jwt(jwt: Jwt) -> Result<Jwt, String> {
    let method = jwt.method.as_str();
    if !METHODS.contains(&method) {
        let known = METHODS.iter().filter(|known| **known != ES512).copied();
        let known: Vec<&str> = known.collect();
        return Err(format!("sign-method: expected one of {}, got {method:?}", known.join(", ")));
    }
    if method == ES512 {
        return Err(
            "sign-method: ES512 needs the curve P-521, which this server does not support for \
             JWT tokens; use ES384 or EdDSA"
                .to_owned(),
        );
    }
    if method.starts_with("HS") {
        return match jwt.private_key {
            Some(_) => Ok(jwt),
            None => {
                Err(format!("priv-key: {method} needs the path of a file that contains the secret"))
            }
        };
    }
    match (&jwt.public_key, &jwt.private_key) {
        (None, None) => Err(format!(
            "{method} needs a key file: set priv-key to sign tokens, or pub-key to only verify \
             tokens"
        )),
        _ => Ok(jwt),
    }
}

/// The bcrypt cost to use. As in etcd, one out of range is replaced by the default, with a warning.
pub(crate) fn cost(configured: u64) -> (u32, Option<String>) {
    let valid = |cost: u64| u32::try_from(cost).ok().filter(|cost| BCRYPT_COSTS.contains(cost));
    if let Some(cost) = valid(configured) {
        return (cost, None);
    }
    let min = BCRYPT_COSTS.start();
    let max = BCRYPT_COSTS.end();
    let default = valid(Auth::BCRYPT_COST.default_value()).unwrap_or(*min);
    let warning =
        format!("--bcrypt-cost={configured} is not between {min} and {max}; using {default}");
    (default, Some(warning))
}

/// The auth token TTL; zero selects the default. A cap of a century keeps deadlines from overflow.
fn ttl(seconds: u64) -> Duration {
    const MAX_SECONDS: u64 = 100 * 365 * 86_400;
    let seconds = if seconds == 0 { Auth::TTL.default_value() } else { seconds };
    Duration::from_secs(seconds.min(MAX_SECONDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_etcd_reads_them() {
        assert_eq!(token("simple"), Ok(Token::Simple));
        assert_eq!(token(""), Ok(Token::Nothing));
        let read = token("jwt,pub-key=/a.pem,priv-key=/b.pem,sign-method=RS256,ttl=10m,other=x");
        assert_eq!(
            read,
            Ok(Token::Jwt(Jwt {
                method: "RS256".into(),
                public_key: Some("/a.pem".into()),
                private_key: Some("/b.pem".into()),
                ttl: Duration::from_secs(600),
            }))
        );
        let read = token("jwt,priv-key=k,sign-method=HS512");
        assert!(matches!(read, Ok(Token::Jwt(jwt)) if jwt.ttl == JWT_TTL && jwt.method == "HS512"));
    }

    #[test]
    fn invalid_options_get_a_one_line_error() {
        for (text, reason) in [
            ("bogus", "expected simple, jwt or an empty value, got \"bogus\""),
            ("jwt,priv-key=a,sign-method", "expected name=value, got \"sign-method\""),
            ("jwt,priv-key=a=b,sign-method=RS256", "expected name=value, got \"priv-key=a=b\""),
            ("jwt,priv-key=a,priv-key=b", "priv-key is given twice"),
            ("jwt,priv-key=a", "sign-method: expected one of RS256, RS384"),
            ("jwt,priv-key=a,sign-method=ES512", "ES512 needs the curve P-521"),
            ("jwt,priv-key=a,sign-method=none", "sign-method: expected one of"),
            ("jwt,sign-method=RS256", "RS256 needs a key file"),
            (
                "jwt,pub-key=a,sign-method=HS256",
                "HS256 needs the path of a file that contains the secret",
            ),
            ("jwt,priv-key=a,sign-method=RS256,ttl=soon", "got \"soon\""),
            ("jwt,priv-key=a,sign-method=RS256,ttl=-1s", "got \"-1s\""),
        ] {
            let error = token(text).unwrap_err();
            assert!(error.starts_with("auth: invalid auth options: "), "{error}");
            assert!(error.contains(reason) && error.lines().count() == 1, "{text}: {error}");
        }
    }

    #[test]
    fn a_bcrypt_cost_out_of_range_becomes_the_default() {
        assert_eq!(cost(4), (4, None));
        for invalid in [0, 3, 32, u64::MAX] {
            let (used, warning) = cost(invalid);
            assert!(
                used == 10 && warning.is_some_and(|warning| warning.contains("using 10")),
                "{invalid}"
            );
        }
        assert_eq!((ttl(0).as_secs(), ttl(7).as_secs()), (300, 7));
    }
}
