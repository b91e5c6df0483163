//! Writes the generated sections of the benchmarks page. Each has a table, and a caption with the date and the versions.

use std::fs;

use crate::cores;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../docs/reference/benchmarks.md"
);

/// Returns the sentence below a table. `programs` are names with versions.
pub(crate) fn caption(programs: &[String]) -> String {
    let date = jiff::Timestamp::now().strftime("%Y-%m-%d");
    let kernel = rustix::system::uname();
    let kernel = kernel.release().to_string_lossy();
    format!(
        "Measured on {date} with {}, on Linux {kernel}.",
        programs.join(", ")
    )
}

/// Describes this machine.
pub(crate) fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    // On some architectures, `/proc/cpuinfo` has no model name.
    let processor = field(&read("/proc/cpuinfo"), "model name")
        .unwrap_or_else(|| std::env::consts::ARCH.to_owned());
    let use_of_cores = match cores::of_generator() {
        0 => "shared by the servers and the load generator".to_owned(),
        count => format!("{count} of them for the load generator alone"),
    };
    let memory = field(&read("/proc/meminfo"), "MemTotal");
    let kilobytes = memory.and_then(|text| text.split(' ').next()?.parse::<u64>().ok());
    format!(
        "Machine: {processor}, {} cores, {use_of_cores}; {} GB of memory.",
        cores::count(),
        // Round up to the nominal size, because `MemTotal` excludes the memory that the kernel reserves.
        kilobytes.unwrap_or(0).div_ceil(1 << 20),
    )
}

/// The value of the first line `NAME : VALUE`.
fn field(text: &str, name: &str) -> Option<String> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = fields.find(|(found, _)| found.trim() == name)?;
    Some(value.trim().to_owned())
}

/// Writes a section into the page.
pub(crate) fn write(section: &str, text: &str, machine: &str) {
    let written = fs::read_to_string(PAGE)
        .map_err(|error| error.to_string())
        .and_then(|page| replace(&page, section, &with_machine(&page, text, machine)))
        .and_then(|page| fs::write(PAGE, page).map_err(|error| error.to_string()));
    match written {
        Ok(()) => eprintln!("written to {PAGE}"),
        Err(why) => panic!("{PAGE} was not changed: {why}"),
    }
}

/// Appends the description of the machine to a section's text, unless the introduction of the page already has it.
fn with_machine(page: &str, text: &str, machine: &str) -> String {
    let mut introduction = page.lines().take_while(|line| !line.starts_with("## "));
    if introduction.any(|line| line == machine) {
        text.to_owned()
    } else {
        format!("{text}\n{machine}")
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
    fn a_table_names_its_machine_only_if_the_introduction_describes_another() {
        let page = "# Benchmarks\nMachine: A.\n\n## Summary\nMachine: B.\n";
        assert_eq!(with_machine(page, "table", "Machine: A."), "table");
        assert_eq!(
            with_machine(page, "table", "Machine: B."),
            "table\nMachine: B."
        );
    }

    #[test]
    fn fields_of_proc_files_are_parsed() {
        let text = "processor\t: 0\nmodel name\t: AMD EPYC\nmodel name\t: other\n";
        assert_eq!(field(text, "model name").as_deref(), Some("AMD EPYC"));
        assert_eq!(field(text, "absent"), None);
    }
}
