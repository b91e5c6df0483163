//! TLS for health checks with `tls_skip_verify`. The server is not authenticated, so the client accepts what old appliances
//! offer: any certificate and key, and CBC cipher suites.

use std::sync::{Arc, LazyLock};

use aes::{Aes128, Aes256};
use cbc::cipher::{BlockModeDecrypt as _, BlockModeEncrypt as _, KeyIvInit as _};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio_rustls::rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, KeyBlockShape, MessageDecrypter,
    MessageEncrypter, OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload,
    Tls12AeadAlgorithm, UnsupportedOperationError, make_tls12_aad,
};
use tokio_rustls::rustls::{
    CipherSuite, CipherSuiteCommon, ClientConfig, ConnectionTrafficSecrets, Error as TlsError,
    SupportedCipherSuite, Tls12CipherSuite,
};

use super::{ChainVerifier, Error, builder, crypto_provider};

/// Lengths of an AES block and of HMAC-SHA1, in bytes.
const BLOCK_LEN: usize = 16;
const MAC_LEN: usize = 20;

/// The CBC cipher suites that Go's client offers. Each is derived from a GCM suite, since only the encryption of records differs.
static CBC_SUITES: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
    use CipherSuite as S;
    let rsa = S::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256;
    let ecdsa = S::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
    let suites: [(S, S, &'static Cbc); 4] = [
        (S::TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, ecdsa, &Cbc(16)),
        (S::TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, rsa, &Cbc(16)),
        (S::TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA, ecdsa, &Cbc(32)),
        (S::TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA, rsa, &Cbc(32)),
    ];
    let known = crypto_provider().cipher_suites;
    let suite = |(suite, like, aead_alg): (S, S, &'static Cbc)| {
        let SupportedCipherSuite::Tls12(like) =
            known.iter().find(|candidate| candidate.suite() == like)?
        else {
            return None;
        };
        let common = CipherSuiteCommon {
            suite,
            ..like.common
        };
        Some(Tls12CipherSuite {
            common,
            aead_alg,
            ..**like
        })
    };
    suites.into_iter().filter_map(suite).collect()
});

/// A TLS configuration that accepts any server.
///
/// # Errors
/// When rustls rejects the configuration.
pub fn unverified() -> Result<Arc<ClientConfig>, Error> {
    let mut provider = crypto_provider();
    let cbc = CBC_SUITES.iter().map(SupportedCipherSuite::Tls12);
    provider.cipher_suites.extend(cbc);
    let provider = Arc::new(provider);
    let config = builder(Arc::clone(&provider))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ChainVerifier::unchecked(provider)))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

/// AES-CBC with HMAC-SHA1 (RFC 5246, section 6.2.3.2). The field is the AES key length in bytes. The implementation is not
/// constant-time, and must not be used for a connection whose server is verified.
///
/// rustls expects an AEAD cipher, so this type reinterprets the TLS key block: the AEAD keys hold the MAC keys, and the AEAD IVs
/// hold the AES keys.
struct Cbc(usize);

impl Tls12AeadAlgorithm for Cbc {
    fn encrypter(&self, mac_key: AeadKey, key: &[u8], _: &[u8]) -> Box<dyn MessageEncrypter> {
        Box::new(Keys::new(&mac_key, key))
    }

    fn decrypter(&self, mac_key: AeadKey, key: &[u8]) -> Box<dyn MessageDecrypter> {
        Box::new(Keys::new(&mac_key, key))
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: MAC_LEN,
            fixed_iv_len: self.0,
            explicit_nonce_len: 0,
        }
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: &[u8],
        _: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

/// The MAC and AES keys for one direction of a connection.
struct Keys {
    mac: hmac::Key,
    aes: Vec<u8>,
}

impl Keys {
    fn new(mac_key: &AeadKey, aes: &[u8]) -> Self {
        Self {
            mac: hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, mac_key.as_ref()),
            aes: aes.to_vec(),
        }
    }
}

impl MessageEncrypter for Keys {
    fn encrypt(
        &mut self,
        message: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, TlsError> {
        let mut iv = [0; BLOCK_LEN];
        let filled = SystemRandom::new().fill(&mut iv);
        filled.map_err(|_| TlsError::FailedToGetRandomBytes)?;

        let mut data = message.payload.to_vec();
        let head = make_tls12_aad(sequence, message.typ, message.version, data.len());
        data.extend_from_slice(hmac::sign(&self.mac, &[&head[..], &data].concat()).as_ref());
        let padding = BLOCK_LEN - data.len() % BLOCK_LEN;
        data.resize(data.len() + padding, padding as u8 - 1);

        let (blocks, _) = aes::Block::slice_as_chunks_mut(&mut data);
        let encrypted = match self.aes.len() {
            16 => cbc::Encryptor::<Aes128>::new_from_slices(&self.aes, &iv)
                .map(|mut cipher| cipher.encrypt_blocks(blocks)),
            _ => cbc::Encryptor::<Aes256>::new_from_slices(&self.aes, &iv)
                .map(|mut cipher| cipher.encrypt_blocks(blocks)),
        };
        encrypted.map_err(|_| TlsError::EncryptError)?;

        let mut payload = PrefixedPayload::with_capacity(BLOCK_LEN + data.len());
        payload.extend_from_slice(&iv);
        payload.extend_from_slice(&data);
        Ok(OutboundOpaqueMessage::new(
            message.typ,
            message.version,
            payload,
        ))
    }

    fn encrypted_payload_len(&self, len: usize) -> usize {
        BLOCK_LEN + (len + MAC_LEN + 1).next_multiple_of(BLOCK_LEN)
    }
}

impl MessageDecrypter for Keys {
    fn decrypt<'a>(
        &mut self,
        mut message: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, TlsError> {
        let split = message.payload.split_at_mut_checked(BLOCK_LEN);
        let (iv, data) = split.ok_or(TlsError::DecryptError)?;
        let (blocks, []) = aes::Block::slice_as_chunks_mut(data) else {
            return Err(TlsError::DecryptError);
        };

        let decrypted = match self.aes.len() {
            16 => cbc::Decryptor::<Aes128>::new_from_slices(&self.aes, iv)
                .map(|mut cipher| cipher.decrypt_blocks(blocks)),
            _ => cbc::Decryptor::<Aes256>::new_from_slices(&self.aes, iv)
                .map(|mut cipher| cipher.decrypt_blocks(blocks)),
        };
        decrypted.map_err(|_| TlsError::DecryptError)?;

        let padding = data.last().map_or(0, |last| usize::from(*last) + 1);
        let len = data.len().checked_sub(padding + MAC_LEN);
        let len = len.ok_or(TlsError::DecryptError)?;
        let head = make_tls12_aad(sequence, message.typ, message.version, len);
        let signed = [&head[..], &data[..len]].concat();
        let verified = hmac::verify(&self.mac, &signed, &data[len..len + MAC_LEN]);
        verified.map_err(|_| TlsError::DecryptError)?;
        Ok(message.into_plain_message_range(BLOCK_LEN..BLOCK_LEN + len))
    }
}
