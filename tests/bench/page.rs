//! Writes the generated sections of the benchmarks page. Each has the table, and a description of the versions and the machine.

use std::fs;
use std::time::Duration;

use crate::cores;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../docs/reference/benchmarks.md"
);

/// The date, software and hardware of a run.
struct Run {
    /// The date, formatted like `2026-07-01`.
    date: String,
    took: Duration,
    /// Names and versions.
    programs: Vec<String>,
    processor: String,
    cores: usize,
    /// The number of cores that are reserved for the load generator.
    generator_cores: usize,
    memory_bytes: u64,
    kernel: String,
}

/// Describes a run on this machine. `took` is its duration.
pub(crate) fn describe(took: Duration, programs: Vec<String>) -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let processor = field(&read("/proc/cpuinfo"), "model name");
    let memory = field(&read("/proc/meminfo"), "MemTotal");
    let kilobytes = memory.and_then(|text| text.split(' ').next()?.parse().ok());
    sentence(&Run {
        date: jiff::Timestamp::now().strftime("%Y-%m-%d").to_string(),
        took,
        programs,
        // On some architectures, `/proc/cpuinfo` has no model name.
        processor: processor.unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
        cores: cores::count(),
        generator_cores: cores::of_generator(),
        memory_bytes: kilobytes.unwrap_or(0_u64) * 1024,
        kernel: rustix::system::uname()
            .release()
            .to_string_lossy()
            .into_owned(),
    })
}

/// The value of the first line `NAME : VALUE`.
fn field(text: &str, name: &str) -> Option<String> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = fields.find(|(found, _)| found.trim() == name)?;
    Some(value.trim().to_owned())
}

fn sentence(run: &Run) -> String {
    let use_of_cores = match run.generator_cores {
        0 => "shared by the servers and the load generator".to_owned(),
        count => format!("{count} of them for the load generator alone"),
    };
    let duration = match run.took.as_secs().div_ceil(60) {
        1 => "1 minute".to_owned(),
        minutes => format!("{minutes} minutes"),
    };
    format!(
        "Measured on {}. The run took {duration} and used {}.\nMachine: {}, {} cores, {use_of_cores}; {} GB of memory, Linux {}.",
        run.date,
        run.programs.join(", "),
        run.processor,
        run.cores,
        // Round up to the nominal size, because `MemTotal` excludes the memory that the kernel reserves.
        run.memory_bytes.div_ceil(1 << 30),
        run.kernel,
    )
}

/// Writes a section into the page.
pub(crate) fn write(section: &str, text: &str) {
    let written = fs::read_to_string(PAGE)
        .map_err(|error| error.to_string())
        .and_then(|page| replace(&page, section, text))
        .and_then(|page| fs::write(PAGE, page).map_err(|error| error.to_string()));
    match written {
        Ok(()) => eprintln!("written to {PAGE}"),
        Err(why) => panic!("{PAGE} was not changed: {why}"),
    }
}

/// Replaces the text between the markers of a section, and leaves the rest of the page unchanged.
fn replace(page: &str, section: &str, text: &str) -> Result<String, String> {
    let [begin, end] = ["begin", "end"].map(|side| format!("<!-- {section}: {side} -->\n"));
    let once = |mark: &str| match page.matches(mark).count() {
        1 => Ok(()),
        count => Err(format!(
            "it has the line {:?} {count} times instead of once",
            mark.trim_end()
        )),
    };
    once(&begin)?;
    once(&end)?;
    let parts = page.split_once(&begin).and_then(|(before, rest)| {
        let (_, after) = rest.split_once(&end)?;
        Some((before, after))
    });
    let (before, after) =
        parts.ok_or_else(|| format!("the section {section:?} ends before it begins"))?;
    Ok(format!("{before}{begin}\n{}\n\n{end}{after}", text.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = "# Benchmarks\n\nMethod.\n\n<!-- all: begin -->\nold\n<!-- all: end -->\n\n<!-- kube: begin -->\n<!-- kube: end -->\nThe end.\n";

    #[test]
    fn replacing_a_section_leaves_the_rest_of_the_page_unchanged() {
        let new = replace(EXAMPLE, "all", "| new |\n").expect("both marks");
        let wanted = EXAMPLE.replace("old\n", "\n| new |\n\n");
        assert_eq!(new, wanted);
        assert_eq!(replace(&new, "all", "| new |\n"), Ok(wanted));
    }

    #[test]
    fn an_empty_section_is_filled() {
        let new = replace(EXAMPLE, "kube", "new").expect("both marks");
        assert!(new.ends_with("<!-- kube: begin -->\n\nnew\n\n<!-- kube: end -->\nThe end.\n"));
        assert!(new.contains("\nold\n"));
    }

    #[test]
    fn a_page_with_missing_or_misplaced_markers_is_refused() {
        for page in [
            "nothing",
            "<!-- all: begin -->\n",
            "<!-- all: end -->\n<!-- all: begin -->\n",
            "<!-- all: begin -->\n<!-- all: begin -->\n<!-- all: end -->\n",
        ] {
            assert!(replace(page, "all", "new").is_err(), "{page}");
        }
    }

    #[test]
    fn the_benchmark_page_has_markers_for_every_generated_section() {
        for section in crate::ALONE
            .iter()
            .map(|(name, _)| *name)
            .chain(["summary"])
        {
            let page = fs::read_to_string(PAGE).expect("the page");
            replace(&page, section, "new").expect(section);
        }
    }

    #[test]
    fn the_description_of_a_run_names_the_versions_and_the_machine() {
        let mut run = Run {
            date: "2026-07-01".to_owned(),
            took: Duration::from_secs(725),
            programs: vec!["consulcluster 0.2.0".to_owned(), "etcd 3.6.4".to_owned()],
            processor: "Some CPU".to_owned(),
            cores: 2,
            generator_cores: 0,
            memory_bytes: 24_000_000_000,
            kernel: "6.1.0".to_owned(),
        };
        assert_eq!(
            sentence(&run),
            "Measured on 2026-07-01. The run took 13 minutes and used consulcluster 0.2.0, etcd 3.6.4.\n\
             Machine: Some CPU, 2 cores, shared by the servers and the load generator; 23 GB of memory, Linux 6.1.0."
        );
        run.generator_cores = 1;
        assert!(sentence(&run).contains("1 of them for the load generator alone"));
    }

    #[test]
    fn fields_of_proc_files_are_parsed() {
        let text = "processor\t: 0\nmodel name\t: AMD EPYC\nmodel name\t: other\n";
        assert_eq!(field(text, "model name").as_deref(), Some("AMD EPYC"));
        assert_eq!(field(text, "absent"), None);
    }
}
