//! `agent snapshot inspect`.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::Args;
use serde_json::json;

use super::{KeyFlags, LEFT_OUT, S3_HELP, S3Flags, one_file};
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line, escape, table};
use agent_backup::{Error, decode};
use agent_client::archive::About;
use agent_consul_snapshot::{LeftOutItem, unwrap_own};
use agent_data_dir::consul_snapshot;

/// Prints the contents of a snapshot saved by consulcluster or by Consul: its index and term, and
/// the size of each table. For a Consul snapshot, also prints what a restore would skip. Needs no
/// running agent.
#[derive(Args)]
#[command(after_help = S3_HELP)]
pub(crate) struct Flags {
    /// Print the sizes of keys, grouped by prefix
    #[arg(long)]
    kvdetails: Option<bool>,
    /// With -kvdetails: number of path segments in the prefix of a group
    #[arg(long, default_value_t = 2)]
    kvdepth: usize,
    /// With -kvdetails: only keys with this prefix
    #[arg(long, default_value = "")]
    kvfilter: String,
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty")]
    format: String,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    key: KeyFlags,
    /// Snapshot file, or s3://BUCKET/KEY
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

/// A table of the state, or a group of keys: name, number of entries, size in bytes.
type Size = (String, usize, usize);

/// Number of entries and size in bytes, by name.
#[derive(Default)]
struct Sizes(BTreeMap<String, (usize, usize)>);

impl Sizes {
    fn add(&mut self, name: String, size: usize) {
        let (count, bytes) = self.0.entry(name).or_default();
        *count += 1;
        *bytes += size;
    }

    /// The sizes, largest first.
    fn sorted(self) -> Vec<Size> {
        let sizes = self.0.into_iter();
        let mut sizes: Vec<Size> = sizes
            .map(|(name, (count, bytes))| (name, count, bytes))
            .collect();
        sizes.sort_by(|a, b| b.2.cmp(&a.2).then_with(|| a.0.cmp(&b.0)));
        sizes
    }
}

/// The information that is printed about a snapshot.
struct Contents {
    about: About,
    kinds: Vec<Size>,
    /// Sizes of the key groups; only with `-kvdetails`.
    keys: Option<Vec<Size>>,
    left_out: Vec<LeftOutItem>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(
        line,
        &[Rule::without("-kvdepth -kvfilter", "-kvdetails")],
        io,
    )?;
    let file = one_file(&flags.file)?;
    let bytes = flags.key.open(file, &flags.s3, io).await?;
    let bytes = unwrap_own(&bytes, agent_env::bounded_file::snapshot_bytes_max())
        .map_err(Failure::because("Error reading snapshot"))?;
    let contents = if consul_snapshot::is_archive(&bytes) {
        of_consul(&bytes, &flags)
    } else {
        own(&bytes, &flags)
    };
    let contents = contents.map_err(Failure::because("Error reading snapshot"))?;
    let text = match flags.format.as_str() {
        "pretty" => pretty(&contents),
        "json" => as_json(&contents),
        other => {
            let text = format!("invalid format {other:?}: expected pretty or json");
            return Err(Failure::Usage(text));
        }
    };
    writeln!(io.out, "{text}")?;
    Ok(0)
}

fn own(bytes: &Bytes, flags: &Flags) -> Result<Contents, Error> {
    let (about, store) = decode(bytes)?;
    let kinds = store.sizes().into_iter();
    let mut groups = Sizes::default();
    for entry in store.kv_entries() {
        if let Some(group) = group(entry.key(), flags) {
            groups.add(group, entry.key().len() + entry.value().len());
        }
    }
    Ok(Contents {
        about,
        kinds: kinds
            .map(|(kind, count, bytes)| (kind.to_owned(), count, bytes))
            .collect(),
        keys: (flags.kvdetails == Some(true)).then(|| groups.sorted()),
        left_out: Vec::new(),
    })
}

/// Inspects a Consul snapshot. The sizes are those of Consul's records, as Consul's own command prints them.
fn of_consul(bytes: &Bytes, flags: &Flags) -> Result<Contents, Error> {
    let mut kinds = Sizes::default();
    let mut groups = Sizes::default();
    let snapshot = consul_snapshot::read_with(bytes, |record| {
        kinds.add(record.type_name().into_owned(), record.size());
        if let Some(group) = record.key().and_then(|key| group(key, flags)) {
            groups.add(group, record.size());
        }
    })?;
    Ok(Contents {
        about: snapshot.about,
        kinds: kinds.sorted(),
        keys: (flags.kvdetails == Some(true)).then(|| groups.sorted()),
        left_out: snapshot.left_out,
    })
}

/// The group of a key, which is the first segments of its path. `None` without `-kvdetails`, or if `-kvfilter` excludes the key.
fn group(key: &str, flags: &Flags) -> Option<String> {
    if flags.kvdetails != Some(true) || !key.starts_with(&flags.kvfilter) {
        return None;
    }
    let parts: Vec<&str> = key.split('/').take(flags.kvdepth.max(1)).collect();
    Some(parts.join("/"))
}

fn pretty(contents: &Contents) -> String {
    let about = &contents.about;
    let mut lines = Vec::new();
    for (name, value) in [
        ("ID", about.id.clone()),
        ("Size", about.size.to_string()),
        ("Index", about.index.to_string()),
        ("Term", about.term.to_string()),
        ("Version", about.version.to_string()),
    ] {
        lines.push(format!(" {name:<12} {value}"));
    }
    lines.extend(sizes("Type", &contents.kinds));
    if let Some(keys) = &contents.keys {
        lines.extend(sizes("Key Name", keys));
    }
    if !contents.left_out.is_empty() {
        lines.extend([String::new(), format!(" {LEFT_OUT}")]);
    }
    let left_out = contents.left_out.iter();
    lines.extend(left_out.map(|item| format!("   {}", escape::line(&item.to_string()))));
    lines.join("\n")
}

/// The lines of a table with a total. As in Consul, columns are six spaces apart.
fn sizes(title: &str, rows: &[Size]) -> Vec<String> {
    let total = rows.iter().map(|(_, _, bytes)| bytes).sum();
    let rule = || table::row(["----"; 3]);
    let row = |(name, count, bytes): &Size| vec![name.clone(), count.to_string(), readable(*bytes)];
    let mut cells = vec![table::row([title, "Count", "Size"]), rule()];
    cells.extend(rows.iter().map(row));
    cells.extend([rule(), table::row(["Total", "", &readable(total)])]);
    let text = table::print_apart(&cells, 6);
    let lines = text.lines().map(|line| format!(" {line}"));
    [String::new()].into_iter().chain(lines).collect()
}

/// Formats a size like Consul: `1.5KB`.
pub(super) fn readable(bytes: usize) -> String {
    const UNITS: [(&str, usize); 3] = [("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10)];
    match UNITS.iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => {
            let number = format!("{:.1}", bytes as f64 / *size as f64);
            format!("{}{unit}", number.trim_end_matches(".0"))
        }
        None if bytes == 0 => "0".to_owned(),
        None => format!("{bytes}B"),
    }
}

fn as_json(contents: &Contents) -> String {
    let list = |rows: &[Size]| -> Vec<_> {
        let row = |(name, count, bytes): &Size| json!({"Name": name, "Sum": bytes, "Count": count});
        rows.iter().map(row).collect()
    };
    let total = |rows: &[Size]| rows.iter().map(|(_, _, bytes)| bytes).sum::<usize>();
    let keys = contents.keys.as_deref();
    let mut value = json!({
        "Meta": contents.about,
        "Stats": list(&contents.kinds),
        "StatsKV": keys.map(list),
        "TotalSize": total(&contents.kinds),
        "TotalSizeKV": keys.map_or(0, total),
    });
    if !contents.left_out.is_empty() {
        value["LeftOut"] = json!(contents.left_out);
    }
    serde_json::to_string_pretty(&value).expect("strings and numbers always serialize to JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_with_units() {
        for (bytes, wanted) in [
            (0, "0"),
            (1023, "1023B"),
            (1024, "1KB"),
            (1536, "1.5KB"),
            (102_476, "100.1KB"),
            (3 << 20, "3MB"),
        ] {
            assert_eq!(readable(bytes), wanted);
        }
    }

    #[test]
    fn size_table_ends_with_a_total() {
        let contents = Contents {
            about: About::new(2, 26, 1_795_430_149_179, 3000),
            kinds: vec![("KVS".to_owned(), 3, 2048), ("Session".to_owned(), 1, 100)],
            keys: None,
            left_out: Vec::new(),
        };
        let text = pretty(&contents);
        assert!(text.starts_with(" ID           2-26-1795430149179\n"));
        assert!(text.contains("\n KVS          3          2KB\n"), "{text}");
        assert!(text.ends_with("\n Total                   2.1KB"), "{text}");
    }

    /// What Consul's own command prints for this file.
    const PRINTED_BY_CONSUL: &str = " ID           2-20-1798069033494
 Size         8091
 Index        20
 Term         2
 Version      1

 Type                        Count      Size
 ----                        ----       ----
 Register                    6          4.1KB
 ConnectCA                   1          1.2KB
 ConnectCAProviderState      1          1.1KB
 Index                       22         664B
 Autopilot                   1          199B
 ConnectCAConfig             1          195B
 SystemMetadata              3          191B
 FederationState             1          139B
 KVS                         1          101B
 ChunkingState               1          12B
 ----                        ----       ----
 Total                                  7.9KB

 Key Name      Count      Size
 ----          ----       ----
 greeting      1          101B
 ----          ----       ----
 Total                    101B
";

    #[test]
    fn consul_snapshot_is_printed_in_consuls_own_format() {
        let file = include_bytes!("../../../../tests/consul-snapshots/without-acls.snap");
        let args = ["-kvdetails".to_owned()];
        let flags: Flags = crate::flags::parse(&args).expect("flags");
        let contents = of_consul(&Bytes::from_static(file), &flags).expect("readable");
        let text = pretty(&contents);
        let rest = text.strip_prefix(PRINTED_BY_CONSUL).expect(&text);
        assert!(rest.starts_with(&format!("\n {LEFT_OUT}\n   1 FederationState: ")));
    }
}
