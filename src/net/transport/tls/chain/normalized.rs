//! Copies of certificates in a form that webpki accepts, with signatures verified over the originals.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use super::extensions::{self, Extension};
use etcd_base::types::der;

/// A certificate without the fields that webpki refuses although Go accepts them.
pub(crate) struct Normalized<'a> {
    /// The original certificate, unless it had such fields.
    pub(crate) der: CertificateDer<'a>,
    original: &'a [u8],
}

impl<'a> Normalized<'a> {
    /// A leaf may be a CA, so its copy also lacks the basic constraints.
    pub(crate) fn leaf(certificate: &'a CertificateDer<'_>) -> Self {
        Self::without(certificate, |extension| {
            extension.is_beyond_webpki()
                || (extension.id == extensions::BASIC_CONSTRAINTS
                    && extension.value != [der::SEQUENCE, 0])
        })
    }

    fn without(original: &'a [u8], is_dropped: fn(&Extension<'_>) -> bool) -> Self {
        let der = rewritten(original, is_dropped).map_or_else(|| original.into(), Into::into);
        Self { der, original }
    }
}

/// The certificates that a peer has presented.
pub(super) struct NormalizedChain<'a> {
    pub(super) leaf: Normalized<'a>,
    intermediates: Vec<Normalized<'a>>,
}

impl<'a> NormalizedChain<'a> {
    pub(super) fn of(
        leaf: &'a CertificateDer<'_>,
        intermediates: &'a [CertificateDer<'_>],
    ) -> Self {
        let intermediates = intermediates
            .iter()
            .map(|ca| Normalized::without(ca, |extension| extension.is_beyond_webpki()));
        Self { leaf: Normalized::leaf(leaf), intermediates: intermediates.collect() }
    }

    pub(super) fn intermediates(&self) -> Vec<CertificateDer<'_>> {
        self.intermediates.iter().map(|ca| CertificateDer::from(&*ca.der)).collect()
    }

    /// The original of a normalized `tbsCertificate`. A peer can present several certificates with
    /// the same copy, so signatures and constraints must both be checked on what this returns.
    pub(super) fn original(&self, normalized: &[u8]) -> Option<&'a [u8]> {
        let mut all = std::iter::once(&self.leaf).chain(&self.intermediates);
        signed_part(all.find(|one| signed_part(&one.der) == Some(normalized))?.original)
    }
}

/// The `tbsCertificate` of a certificate, with its tag and length.
pub(super) fn signed_part(certificate: &[u8]) -> Option<&[u8]> {
    let (_, content, _) = der::read(certificate)?;
    let (_, _, behind) = der::read(content)?;
    content.get(..content.len() - behind.len())
}

/// Re-encodes a certificate as v3 without unique IDs and the dropped extensions; `None` if nothing
/// changes or the input is malformed.
fn rewritten(certificate: &[u8], is_dropped: fn(&Extension<'_>) -> bool) -> Option<Vec<u8>> {
    const VERSION: u8 = 0xa0;
    const VERSION_3: &[u8] = &[2, 1, 2];
    /// The tags of `issuerUniqueID` and `subjectUniqueID`, which Go ignores.
    const IDENTIFIERS: [u8; 4] = [0x81, 0x82, 0xa1, 0xa2];
    let (_, content, _) = der::read(certificate)?;
    let (_, fields, behind) = der::read(content)?;
    let mut inner = Vec::with_capacity(fields.len() + 8);
    der::write(&mut inner, VERSION, VERSION_3);
    let mut is_changed = true;
    for (tag, field) in der::all(fields)? {
        match tag {
            VERSION if field == VERSION_3 => is_changed = false,
            VERSION => {}
            tag if IDENTIFIERS.contains(&tag) => is_changed = true,
            extensions::TAG => {
                let mut kept = Vec::with_capacity(field.len());
                for (tag, extension) in der::sequence(field)? {
                    if is_dropped(&Extension::read(extension)?) {
                        is_changed = true;
                    } else {
                        der::write(&mut kept, tag, extension);
                    }
                }
                if !kept.is_empty() {
                    der::write(&mut inner, tag, &in_sequence(&kept));
                }
            }
            _ => der::write(&mut inner, tag, field),
        }
    }
    is_changed.then(|| in_sequence(&[&in_sequence(&inner), behind].concat()))
}

fn in_sequence(content: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(content.len() + 8);
    der::write(&mut whole, der::SEQUENCE, content);
    whole
}

/// A signature algorithm that verifies the original `tbsCertificate` when webpki passes the
/// normalized one.
pub(super) struct OriginalBytes<'a> {
    pub(super) inner: &'static dyn SignatureVerificationAlgorithm,
    pub(super) chain: &'a NormalizedChain<'a>,
}

impl std::fmt::Debug for OriginalBytes<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(out)
    }
}

impl SignatureVerificationAlgorithm for OriginalBytes<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = self.chain.original(message).ok_or(InvalidSignature)?;
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
