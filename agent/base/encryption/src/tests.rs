use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use age::secrecy::ExposeSecret as _;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;

const LABEL: Label = Label {
    cluster: Some(Uuid::from_u128(7)),
    index: 42,
    unix_ms: 1_800_000_000_000,
};

struct Pair {
    public: String,
    path: PathBuf,
    _directory: TempDir,
}

impl Pair {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        Self {
            public: generate_key_file(&path).unwrap().to_string(),
            path,
            _directory: directory,
        }
    }

    fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let recipients = Recipients::parse(&[&self.public]).unwrap();
        encrypt(plain.to_vec(), &recipients, LABEL).unwrap()
    }

    fn decrypt(&self, file: &[u8]) -> Result<Vec<u8>, Error> {
        decrypt(file.to_vec(), &PrivateKeys::read(&self.path)?)
    }
}

#[test]
fn key_file_is_private_and_never_overwritten() {
    let pair = Pair::new();
    let mode = fs::metadata(&pair.path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let before = fs::read(&pair.path).unwrap();
    let again = generate_key_file(&pair.path);
    assert!(matches!(again, Err(Error::KeyFileExists(_))));
    assert_eq!(fs::read(&pair.path).unwrap(), before);
}

#[test]
fn both_directions_reuse_the_buffer_and_the_header_has_the_size_of_the_file() {
    let pair = Pair::new();
    let recipients = Recipients::parse(&[&pair.public]).unwrap();
    let keys = PrivateKeys::read(&pair.path).unwrap();
    for size in [0, 1, 65_535, 65_536, 65_537, 131_072] {
        let plain: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
        let mut buffer = Vec::with_capacity(size + overhead_bytes_max(size));
        buffer.extend(&plain);
        let address = buffer.as_ptr();

        let file = encrypt(buffer, &recipients, LABEL).unwrap();
        assert!(is_encrypted(&file));
        let header = Header::read(&file).unwrap();
        assert_eq!(header.label, LABEL);
        assert_eq!(header.file_bytes, file.len() as u64);

        let decrypted = decrypt(file, &keys).unwrap();
        assert!(decrypted == plain, "{size} bytes");
        assert_eq!(decrypted.as_ptr(), address);
    }
}

#[test]
fn header_has_room_for_the_most_post_quantum_recipients() {
    let pair = Pair::new();
    let key = age::pq::Identity::generate();
    fs::write(&pair.path, key.to_string().expose_secret()).unwrap();
    let public = key.to_public().to_string();

    let recipients = Recipients::parse(&[&public; RECIPIENTS_MAX]).unwrap();
    let file = encrypt(b"state".to_vec(), &recipients, LABEL).unwrap();
    assert!(file.len() < HEADER_BYTES_MAX);
    assert_eq!(pair.decrypt(&file).unwrap(), b"state");

    let too_many = Recipients::parse(&[&public; RECIPIENTS_MAX + 1]);
    assert!(matches!(too_many, Err(Error::RecipientCount(_))));
    let mixed = Recipients::parse(&[&public, &pair.public]);
    assert!(matches!(mixed, Err(Error::MixedRecipients)));
}

#[test]
fn truncated_or_changed_file_is_not_decrypted() {
    let pair = Pair::new();
    let file = pair.encrypt(&[1; 65_540]);
    // Without its last chunk of 4 + 16 bytes, the file ends at a chunk boundary.
    for size in [30, 200, file.len() - 20, file.len() - 1] {
        let cut = pair.decrypt(&file[..size]);
        assert!(matches!(cut, Err(Error::Damaged)), "{size} bytes");
    }
    for at in [45, 2000, file.len() - 1] {
        let mut changed = file.clone();
        changed[at] ^= 1;
        let changed = pair.decrypt(&changed);
        assert!(matches!(changed, Err(Error::Damaged)), "byte {at}");
    }
    assert!(matches!(Pair::new().decrypt(&file), Err(Error::WrongKey)));
}

#[test]
fn changed_label_is_detected_without_a_key() {
    let mut file = Pair::new().encrypt(b"state");
    let at = file.windows(4).position(|word| word == b" 42 ").unwrap();
    file[at + 1] = b'1';
    assert_eq!(Header::read(&file), None);
}

#[test]
fn key_file_may_have_a_byte_order_mark_crlf_comments_and_several_keys() {
    let [old, new] = [Pair::new(), Pair::new()];
    let files = [&old, &new].map(|pair| pair.encrypt(b"state"));
    let [first, second] = [&old, &new].map(|pair| fs::read_to_string(&pair.path).unwrap());
    let both = format!("\u{feff}{first}\n  {second}").replace('\n', " \r\n");
    fs::write(&new.path, both).unwrap();
    for file in files {
        assert_eq!(new.decrypt(&file).unwrap(), b"state");
    }
}

#[test]
fn mistaken_keys_are_refused_without_printing_them() {
    let pair = Pair::new();
    let text = fs::read_to_string(&pair.path).unwrap();
    let private = text.lines().last().unwrap();
    fs::write(&pair.path, format!("# key\n{}", &private[..60])).unwrap();
    let locked = pair.path.with_extension("age");
    fs::write(&locked, pair.encrypt(text.as_bytes())).unwrap();
    let huge = pair.path.with_extension("huge");
    fs::write(&huge, text.repeat((8 << 20) / text.len() + 1)).unwrap();
    let zero = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z";
    for (error, wanted) in [
        (Recipients::parse(&[zero]).err(), "whole key"),
        (Recipients::parse(&[private]).err(), "is a private key"),
        (Recipients::parse(&[&pair.public[..60]]).err(), "whole key"),
        (PrivateKeys::read(private.as_ref()).err(), "file name"),
        (PrivateKeys::read(&pair.path).err(), "key:2 is not"),
        (PrivateKeys::read(&locked).err(), "'age --decrypt'"),
        (PrivateKeys::read(&huge).err(), "larger than 8 MiB"),
    ] {
        let said = error.unwrap().to_string();
        assert!(said.contains(wanted), "{said}");
        assert!(!said.contains(&private[16..40]), "{said}");
    }
}
