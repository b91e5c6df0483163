//! The tables of `operator local status`.

use agent_types::colour::{Palette, Tone};
use agent_types::table::{self, Cell};

use super::{Output, display_path};
use operator_api::crd::{ConsulClusterStatus, MemberRole, MemberStatus, Phase};
use operator_local::Local;
use operator_plan::observe::{Agent, Observed};

/// Renders the cluster summary, one line per agent and per alarm, and the location of data and logs.
pub(super) fn paint(
    local: &Local,
    status: &ConsulClusterStatus,
    observed: &Observed,
    output: Output,
    palette: Palette,
) -> String {
    let head = [
        "NODE",
        "ADDRESS",
        "PROCESS",
        "ROLE",
        "LAST-LOG-INDEX",
        "BOOTSTRAP",
        "PID",
    ];
    let mut agents = vec![table::toned(Tone::Heading, head)];
    for member in &status.members {
        agents.push(server_row(member, local.pid(&member.name)));
    }
    for (name, agent) in &observed.clients {
        agents.push(client_row(name, agent, local.pid(name)));
    }

    let mut text = table::paint(&cluster_table(local, status, output), palette);
    text.push('\n');
    text.push_str(&table::paint(&agents, palette));
    for alarm in &status.alarms {
        let label = palette.paint(Tone::Warning, "alarm");
        text.push_str(&format!("\n{label}: {alarm}\n"));
    }
    let dir = display_path(local.cluster_dir().path());
    text + &format!("\nfiles        data in {dir}/NODE, log in {dir}/NODE.log\n")
}

/// The cluster, with the columns that the resource has on Kubernetes.
fn cluster_table(local: &Local, status: &ConsulClusterStatus, output: Output) -> [Vec<Cell>; 2] {
    let cluster = local.cluster();
    let clients = format!("{}/{}", status.clients, cluster.spec.clients);
    let mut columns = vec![
        ("NAME", cell(cluster.metadata.name.as_ref())),
        ("READY", cell(status.ready.as_ref())),
        ("PHASE", status.phase.map_or_else(dash, phase_cell)),
        ("LEADER", cell(status.leader.as_ref())),
        ("VOTERS", plain(status.voters)),
        ("CLIENTS", plain(clients)),
        ("VERSION", cell(status.version.as_ref())),
    ];
    if output == Output::Wide {
        columns.extend([
            ("CLUSTER-ID", cell(status.cluster_id.as_ref())),
            ("FLAGGED", cell(status.flagged.as_ref())),
            ("MESSAGE", cell(status.message.as_ref())),
        ]);
    }

    let (head, row): (Vec<_>, _) = columns.into_iter().unzip();
    let head = head
        .into_iter()
        .map(|name| (Tone::Heading, name.to_owned()));
    [head.collect(), row]
}

fn server_row(member: &MemberStatus, pid: Option<i32>) -> Vec<Cell> {
    let bootstrap = if member.bootstrap_flag {
        (Tone::Warning, "yes".to_owned())
    } else {
        plain("no")
    };
    vec![
        plain(&member.name),
        cell(member.address.as_ref()),
        process_cell(pid),
        member.role.map_or_else(dash, role_cell),
        cell(member.last_log_index),
        bootstrap,
        cell(pid),
    ]
}

fn client_row(name: &str, agent: &Agent, pid: Option<i32>) -> Vec<Cell> {
    let address = agent.answers.as_ref().map(|answers| &answers.address);
    let host = address.and_then(|address| Some(address.rsplit_once(':')?.0));
    vec![
        plain(name),
        cell(host),
        process_cell(pid),
        plain("client"),
        dash(),
        dash(),
        cell(pid),
    ]
}

fn phase_cell(phase: Phase) -> Cell {
    let tone = match phase {
        Phase::Running => Tone::Good,
        Phase::Stalled => Tone::Bad,
        _ => Tone::Warning,
    };
    (tone, format!("{phase:?}"))
}

fn role_cell(role: MemberRole) -> Cell {
    let tone = if role == MemberRole::Leader {
        Tone::Good
    } else {
        Tone::Normal
    };
    (tone, format!("{role:?}").to_lowercase())
}

fn process_cell(pid: Option<i32>) -> Cell {
    match pid {
        Some(_) => plain("running"),
        None => (Tone::Bad, "stopped".to_owned()),
    }
}

/// The value, or `-`.
fn cell(value: Option<impl ToString>) -> Cell {
    value.map_or_else(dash, plain)
}

fn plain(value: impl ToString) -> Cell {
    (Tone::Normal, value.to_string())
}

fn dash() -> Cell {
    plain("-")
}
