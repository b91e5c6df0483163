//! Signs certificates so that their issuer name is byte-identical to the CA's subject.
//!
//! Verifiers compare names byte for byte, and rcgen cannot encode a name that repeats an attribute, such as `DC=example,DC=com`.
//! So rcgen builds an unsigned draft, and this module replaces the names in it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    CertificateParams, Error, KeyIdMethod, KeyPair, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::extensions::ParsedExtension;

use super::signing_key::der_element;

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;

/// A CA with its private key.
pub struct Issuer {
    key: KeyPair,
    /// The CA's subject in DER.
    name: Vec<u8>,
    key_id: KeyIdMethod,
}

impl Issuer {
    /// Creates an issuer from a CA certificate in DER and its key.
    ///
    /// # Errors
    /// If the certificate cannot be parsed.
    pub fn new(der: &[u8], key: KeyPair) -> Result<Self, Error> {
        let (_, cert) = x509_parser::parse_x509_certificate(der)
            .map_err(|_| Error::CouldNotParseCertificate)?;
        let key_id =
            cert.iter_extensions()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
                    _ => None,
                });
        Ok(Self {
            key,
            name: cert.subject().as_raw().to_vec(),
            key_id: key_id.map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified),
        })
    }

    /// The CA's private key.
    pub fn key(&self) -> &KeyPair {
        &self.key
    }

    /// Issues a certificate in PEM. `raw_subject` is a name in DER that replaces the one in `params`.
    ///
    /// # Errors
    /// If the parameters are invalid.
    pub fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
        raw_subject: Option<&[u8]>,
    ) -> Result<String, Error> {
        let mut own = CertificateParams::default();
        own.key_identifier_method = self.key_id.clone();
        let draft = params.signed_by(key, &rcgen::Issuer::new(own, DraftKey(&self.key)))?;
        // The fields are those of RFC 5280, section 4.1.
        let [body, algorithm, _] = elements(draft.der())?[..] else {
            return Err(Error::CouldNotParseCertificate);
        };
        let mut fields = elements(body)?;
        let [_, _, _, issuer, _, subject, ..] = &mut fields[..] else {
            return Err(Error::CouldNotParseCertificate);
        };
        *issuer = self.name.as_slice();
        *subject = raw_subject.unwrap_or(*subject);
        let body = der_element(SEQUENCE, &fields.concat());
        // The first byte of a BIT STRING is the number of unused bits.
        let signature = der_element(BIT_STRING, &[vec![0], self.key.sign(&body)?].concat());
        Ok(to_pem(&der_element(
            SEQUENCE,
            &[&body[..], algorithm, &signature[..]].concat(),
        )))
    }
}

/// A signing key that produces an empty signature, so that rcgen builds an unsigned draft of a certificate.
struct DraftKey<'a>(&'a KeyPair);

impl PublicKeyData for DraftKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for DraftKey<'_> {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(Vec::new())
    }
}

/// The elements of a DER sequence, with their headers.
fn elements(sequence: &[u8]) -> Result<Vec<&[u8]>, Error> {
    let read = |der| Any::from_der(der).map_err(|_| Error::CouldNotParseCertificate);
    let mut rest = read(sequence)?.1.data;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (after, _) = read(rest)?;
        found.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Ok(found)
}

fn to_pem(der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    )
}
