//! The parameters of a request, from its query and its body.

use std::fmt;

use axum::extract::{Form as Body, FromRequest, Query, Request};
use axum::http::Method;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};

use super::error::{Code, V2Error};
use etcd_base::types::go_formats::syntax::boolean;

type Pairs = Vec<(String, String)>;

const NAMES: [&str; 13] = [
    "dir",
    "noValueOnSuccess",
    "prevExist",
    "prevIndex",
    "prevValue",
    "quorum",
    "recursive",
    "refresh",
    "stream",
    "ttl",
    "value",
    "wait",
    "waitIndex",
];

/// The first value of each of [`NAMES`]. All pairs of a form could take thirty times its size.
#[derive(Default)]
struct Known(Pairs);

impl<'de> Deserialize<'de> for Known {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Known {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a form")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, String>()? {
            if NAMES.contains(&name.as_str()) && self.0.iter().all(|(other, _)| *other != name) {
                self.0.push((name, value));
            }
        }
        Ok(self)
    }
}

/// The parameters of a `/v2/keys` request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Form {
    pub(super) value: Option<String>,
    /// The v2 key's TTL in seconds; zero means none.
    pub(super) ttl: Option<u64>,
    pub(super) dir: bool,
    pub(super) prev_exist: Option<bool>,
    pub(super) prev_value: Option<String>,
    pub(super) prev_index: Option<i64>,
    pub(super) recursive: bool,
    pub(super) wait: bool,
    pub(super) wait_index: i64,
    pub(super) stream: bool,
    pub(super) quorum: bool,
    pub(super) refresh: bool,
    pub(super) no_value_on_success: bool,
}

impl Form {
    /// Parses the query and the form body. The body takes precedence.
    pub(super) async fn read(request: Request) -> Result<Self, V2Error> {
        let method = request.method().clone();
        let invalid = |error: &dyn ToString| V2Error::new(Code::InvalidForm, error.to_string());
        let Query(query) =
            Query::<Known>::try_from_uri(request.uri()).map_err(|error| invalid(&error))?;
        let has_form = request
            .headers()
            .get("content-type")
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-www-form-urlencoded"));
        let mut pairs = Vec::new();
        if has_form && matches!(method, Method::PUT | Method::POST) {
            let body = Body::<Known>::from_request(request, &()).await;
            let Body(known) = body.map_err(|error| invalid(&error))?;
            pairs = known.0;
        }
        pairs.extend(query.0);
        Self::of(&pairs, &method)
    }

    fn of(pairs: &Pairs, method: &Method) -> Result<Self, V2Error> {
        let find = |name: &str| {
            debug_assert!(NAMES.contains(&name));
            let found = pairs.iter().find(|(other, _)| other == name);
            found.map(|(_, value)| value.as_str())
        };
        let is_on = |name: &str| match find(name) {
            None | Some("") => Ok(None),
            Some(text) => boolean(text).map(Some).ok_or_else(|| invalid(Code::InvalidField, name)),
        };
        let index = |name: &str| {
            let text = find(name).filter(|text| !text.is_empty());
            let read = text.map(str::parse::<u64>).transpose();
            let read = read.map_err(|_| invalid(Code::IndexNotANumber, name))?;
            Ok(read.map(|index| i64::try_from(index).unwrap_or(i64::MAX)))
        };
        let ttl = find("ttl").filter(|text| !text.is_empty()).map(str::parse).transpose();
        let form = Self {
            value: find("value").map(str::to_owned),
            ttl: ttl.map_err(|_| invalid(Code::TtlNotANumber, "ttl"))?,
            dir: is_on("dir")?.unwrap_or_default(),
            // etcd does not quote the parameter name in the error for an invalid `prevExist`.
            prev_exist: is_on("prevExist")
                .map_err(|error| V2Error { cause: error.cause.replace('"', ""), ..error })?,
            prev_value: find("prevValue").map(str::to_owned),
            prev_index: index("prevIndex")?.filter(|index| *index != 0),
            recursive: is_on("recursive")?.unwrap_or_default(),
            wait: is_on("wait")?.unwrap_or_default(),
            wait_index: index("waitIndex")?.unwrap_or_default(),
            stream: is_on("stream")?.unwrap_or_default(),
            quorum: is_on("quorum")?.unwrap_or_default(),
            refresh: is_on("refresh")?.unwrap_or_default(),
            no_value_on_success: is_on("noValueOnSuccess")?.unwrap_or_default(),
        };
        form.check(method)?;
        Ok(form)
    }

    fn check(&self, method: &Method) -> Result<(), V2Error> {
        let refuse = |code, why: &str| Err(V2Error::new(code, why));
        if self.prev_value.as_deref() == Some("") {
            return refuse(Code::PrevValueRequired, "\"prevValue\" cannot be empty");
        }
        if self.wait && method != Method::GET {
            return refuse(Code::InvalidField, "\"wait\" can only be used with GET requests");
        }
        if self.refresh && self.value.is_some() {
            return refuse(Code::ValueOnRefresh, "A value was provided on a refresh");
        }
        if self.refresh && self.ttl.is_none() {
            return refuse(Code::RefreshWithoutTtl, "No TTL value set");
        }
        Ok(())
    }
}

fn invalid(code: Code, name: &str) -> V2Error {
    V2Error::new(code, format!("invalid value for {name:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_repeated_parameters_are_not_kept() {
        let uri = "/?a&value=1&b=2&value=3".parse().unwrap();
        let Query(known) = Query::<Known>::try_from_uri(&uri).unwrap();
        assert_eq!(known.0, [("value".to_owned(), "1".to_owned())]);
    }

    #[test]
    fn what_is_wrong_has_etcds_number() {
        for (pairs, code) in [
            ([("ttl", "x")].as_slice(), Code::TtlNotANumber),
            (&[("prevIndex", "x")], Code::IndexNotANumber),
            (&[("prevExist", "x")], Code::InvalidField),
            (&[("prevValue", "")], Code::PrevValueRequired),
            (&[("wait", "true")], Code::InvalidField),
            (&[("refresh", "true"), ("ttl", "1"), ("value", "")], Code::ValueOnRefresh),
            (&[("refresh", "true")], Code::RefreshWithoutTtl),
        ] {
            let pairs = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into()));
            let refused = Form::of(&pairs.collect(), &Method::PUT).unwrap_err();
            assert_eq!(refused.code, code, "{refused:?}");
        }
    }
}
