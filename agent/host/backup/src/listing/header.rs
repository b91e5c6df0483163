//! Identifies a file by its name, its size and its first bytes. Pure.

use super::State;
use crate::Error;
use crate::contents::label;
use crate::destination::File;
use agent_client::archive;
use agent_consul_snapshot::Start;
use agent_encryption::{Header, Label, is_encrypted};
use agent_state::Store;

/// A file with one of these endings counts as a damaged snapshot if its first bytes are not those of a snapshot.
const ENDINGS: [&str; 2] = [".snap", ".snap.age"];

/// `None` for a file that has nothing of a snapshot.
pub(super) fn identify(file: &File, first: &[u8]) -> Option<State> {
    let sized = |label, file_bytes| {
        if file_bytes == file.size {
            State::Complete(label)
        } else {
            State::WrongSize(label)
        }
    };

    if is_encrypted(first) {
        let why = "its header is damaged, or another program encrypted it";
        return Some(match Header::read(first) {
            Some(header) => sized(header.label, header.file_bytes),
            None => State::Unknown(why.to_owned()),
        });
    }

    // Consul's container is compressed, so its header does not tell the size of the file.
    let found = match agent_consul_snapshot::read_start(first) {
        Some(Start::Consul(about)) => Ok(State::Complete(label(&about, None))),
        Some(Start::Own(inside)) => plain(&inside).map(|(label, _)| State::Complete(label)),
        None => plain(first).map(|(label, file_bytes)| sized(label, file_bytes)),
    };
    match found {
        Ok(state) => Some(state),
        Err(Error::Archive(archive::Error::Foreign | archive::Error::OfConsul)) => {
            let is_hidden = file.name.starts_with('.');
            let is_named = ENDINGS.iter().any(|ending| file.name.ends_with(ending));
            let why = "it has no snapshot header";
            (is_named && !is_hidden).then(|| State::Unknown(why.to_owned()))
        }
        Err(error) => Some(State::Unknown(format!("it cannot be read ({error})"))),
    }
}

/// The label of a snapshot in this project's format, and the size that its file must have.
fn plain(first: &[u8]) -> Result<(Label, u64), Error> {
    let start = archive::read_start(first)?;
    let cluster = Store::decode_cluster_id(&first[start.header_bytes..]).map_err(Error::State)?;
    Ok((label(&start.about, cluster), start.file_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_client::archive::About;

    fn identified(name: &str, bytes: &[u8]) -> Option<State> {
        let file = File {
            name: name.to_owned(),
            size: bytes.len() as u64,
            modified: None,
        };
        identify(
            &file,
            &bytes[..bytes.len().min(super::super::FIRST_READ_BYTES)],
        )
    }

    #[test]
    fn every_format_is_identified_by_its_first_bytes() {
        let state = Store::default().encode();
        let about = About::new(1, 20, 300, state.len() as u64);
        let pieces = archive::write(&about, vec![state.into()]);
        let plain = pieces.concat();
        let wrapped = agent_consul_snapshot::wrap(&about, &pieces).unwrap();
        let own = label(&about, None);
        assert_eq!((own.index, own.unix_ms), (20, 300));
        assert_eq!(identified("a", &plain), Some(State::Complete(own)));
        assert_eq!(identified("a", &wrapped), Some(State::Complete(own)));
        let cut = &plain[..plain.len() - 1];
        assert_eq!(identified("a", cut), Some(State::WrongSize(own)));

        let file = include_bytes!("../../../../../tests/consul-snapshots/without-acls.snap");
        let of_consul = Label {
            cluster: None,
            index: 20,
            unix_ms: 1_798_069_033_494,
        };
        assert_eq!(identified("a", file), Some(State::Complete(of_consul)));
    }

    #[test]
    fn file_with_the_name_or_the_start_of_a_snapshot_is_not_foreign() {
        for (name, bytes, is_foreign) in [
            ("README", &b"text"[..], true),
            ("a.snap.sha256", b"0f", true),
            ("._a.snap", b"metadata of macOS", true),
            ("etc.tar.gz", b"\x1f\x8b\x08\x00", true),
            ("a.snap", b"", false),
            ("a.snap", b"\x1f\x8b\x08\x00", false),
            ("a", b"CCSTATE\nand nothing else", false),
            ("a", b"age-encryption.org/v1\n-> X25519 a", false),
        ] {
            let found = identified(name, bytes);
            assert_eq!(found.is_none(), is_foreign, "{name}");
            assert!(matches!(found, None | Some(State::Unknown(_))), "{name}");
        }
    }
}
