//! Readable texts for failed handshakes, for which rustls prints the names of its enum variants.

use std::fmt::Debug;
use std::io;

use rustls::{AlertDescription, Error, PeerIncompatible};

use super::certificate_errors;

/// An alert with which the other end refuses our certificate. The texts are Go's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateAlert {
    #[error("certificate required")]
    Required,
    #[error("bad certificate")]
    Bad,
    /// Our servers send it for a certificate that may not be used by a client.
    #[error("unsupported certificate")]
    Unsupported,
    #[error("revoked certificate")]
    Revoked,
    #[error("expired certificate")]
    Expired,
    /// Any cause that has no alert of its own.
    #[error("unknown certificate")]
    Unknown,
    #[error("unknown certificate authority")]
    UnknownCa,
    #[error("access denied")]
    AccessDenied,
}

impl CertificateAlert {
    pub(super) fn of(alert: AlertDescription) -> Option<Self> {
        Some(match alert {
            AlertDescription::CertificateRequired => Self::Required,
            AlertDescription::BadCertificate => Self::Bad,
            AlertDescription::UnsupportedCertificate => Self::Unsupported,
            AlertDescription::CertificateRevoked => Self::Revoked,
            AlertDescription::CertificateExpired => Self::Expired,
            AlertDescription::CertificateUnknown => Self::Unknown,
            AlertDescription::UnknownCA => Self::UnknownCa,
            AlertDescription::AccessDenied => Self::AccessDenied,
            _ => return None,
        })
    }
}

/// The text for an error of a TLS connection.
pub(crate) fn describe(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    cause.map_or_else(|| error.to_string(), of_rustls)
}

pub(super) fn of_rustls(error: &Error) -> String {
    let text = match error {
        Error::AlertReceived(alert) => return format!("remote error: tls: {}", of_alert(*alert)),
        Error::InvalidCertificate(problem) => {
            format!("failed to verify certificate: {}", certificate_errors::describe(problem))
        }
        Error::PeerIncompatible(why) => of_incompatibility(why),
        Error::PeerMisbehaved(why) => {
            format!("the other end violates the protocol: {}", in_words(why))
        }
        Error::InvalidMessage(why) => {
            format!("the other end sent something that is not valid TLS: {}", in_words(why))
        }
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "the other end sent an unexpected message".to_owned()
        }
        other => other.to_string(),
    };
    format!("tls: {text}")
}

pub(super) fn of_alert(alert: AlertDescription) -> String {
    match CertificateAlert::of(alert) {
        Some(alert) => alert.to_string(),
        None if alert == AlertDescription::ProtocolVersion => {
            "protocol version not supported".to_owned()
        }
        None => in_words(&alert),
    }
}

pub(super) fn of_incompatibility(why: &PeerIncompatible) -> String {
    let text = match why {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "no cipher suite supported by both client and server"
        }
        PeerIncompatible::NoKxGroupsInCommon => {
            "no key exchange group supported by both client and server"
        }
        PeerIncompatible::NoSignatureSchemesInCommon => {
            "the other end supports no signature algorithm for this certificate's key"
        }
        PeerIncompatible::ServerDoesNotSupportTls12Or13 => {
            "the server supports neither TLS 1.2 nor TLS 1.3"
        }
        other => &in_words(other),
    };
    text.to_owned()
}

/// The name of an enum variant as words, for the rare errors that have no text of their own.
pub(super) fn in_words(variant: &impl Debug) -> String {
    let mut words = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::{CertificateError, InvalidMessage, OtherError, PeerMisbehaved};

    use super::*;

    #[test]
    fn no_error_is_printed_as_the_name_of_a_variant() {
        let of_webpki = |error: webpki::Error| CertificateError::Other(OtherError(Arc::new(error)));
        let errors: [(Error, &str); 8] = [
            (
                Error::AlertReceived(AlertDescription::UnknownCA),
                "remote error: tls: unknown certificate authority",
            ),
            (Error::AlertReceived(AlertDescription::DecryptError), "tls: decrypt error"),
            (PeerIncompatible::NoKxGroupsInCommon.into(), "by both client and server"),
            (PeerMisbehaved::TooManyEmptyFragments.into(), ": too many empty fragments"),
            (InvalidMessage::MissingData("u8").into(), "not valid TLS: missing data"),
            (CertificateError::UnknownIssuer.into(), "certificate signed by unknown authority"),
            (CertificateError::Expired.into(), "x509: expired"),
            (of_webpki(webpki::Error::InvalidSerialNumber).into(), "(invalid serial number)"),
        ];
        for (error, expected) in errors {
            let text = describe(&io::Error::new(io::ErrorKind::InvalidData, error));
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
