//! Two processes with one node id.

use agent_types::alarm::AlarmKind;

use super::*;

/// Settings for a process with the identity and the snapshot of `original`, at another address.
fn copy_of(original: &Peer) -> (Settings, Arc<TempDir>) {
    let folder = Arc::new(tempfile::tempdir().unwrap());
    let mut settings = settings(&original.settings.name, &folder);
    settings.id = original.settings.id;
    std::fs::create_dir(folder.path().join("serf")).unwrap();
    std::fs::copy(&original.settings.snapshot, &settings.snapshot).unwrap();
    (settings, folder)
}

#[tokio::test]
async fn agent_on_a_copied_directory_refuses_to_start_while_the_original_runs() {
    let original = Peer::new("A").await;
    let (settings, _folder) = copy_of(&original);
    let refused = check_not_running(&Env::real(), &settings)
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains(&original.address()),
        "{refused}"
    );
    let seen = original.gossip.conflicts();
    assert_eq!(seen[0].alarm.kind, AlarmKind::DuplicateIdentity);

    original.gossip.shutdown().await;
    check_not_running(&Env::real(), &settings).await.unwrap();
}

#[tokio::test]
async fn copy_with_an_old_snapshot_format_asks_other_members_for_the_originals_address() {
    let peers = pool(&["A", "B"]).await;
    let (settings, _folder) = copy_of(&peers[0]);
    let mut snapshot = snapshot::Snapshot::new();
    let known = KnownMember {
        name: "B".to_owned(),
        addr: peers[1].settings.advertise,
        seen: 0,
    };
    snapshot.members.insert(peers[1].settings.id, known);
    std::fs::write(&settings.snapshot, snapshot.encode()).unwrap();
    let refused = check_not_running(&Env::real(), &settings).await;
    assert!(matches!(refused, Err(StartError::Duplicate { .. })));
}

#[tokio::test]
async fn address_change_is_refused_for_a_running_member_but_accepted_for_a_stopped_one() {
    let peers = pool(&["A", "B"]).await;
    let a = &peers[0];
    let b = &peers[1];
    let (settings, folder) = copy_of(b);
    let copy = Peer::start(settings, folder).await;
    let refusal = copy.join(a).await.unwrap_err().to_string();
    assert!(refusal.contains("is in use by 'B'"), "{refusal}");
    assert_eq!(a.member(b).unwrap().addr, b.settings.advertise);
    for side in [a, &copy] {
        assert_eq!(side.gossip.conflicts()[0].addr, copy.settings.advertise);
    }

    b.gossip.shutdown().await;
    copy.join(a).await.unwrap();
    assert_eq!(a.member(b).unwrap().addr, copy.settings.advertise);
}

#[tokio::test]
async fn join_is_refused_if_the_joining_pool_contains_a_copy_of_a_member() {
    let peers = pool(&["A", "B"]).await;
    let (settings, folder) = copy_of(&peers[1]);
    let copy = Peer::start(settings, folder).await;
    let newcomer = Peer::new("C").await;
    newcomer.join(&copy).await.unwrap();
    let refusal = newcomer.join(&peers[0]).await.unwrap_err().to_string();
    assert!(refusal.contains("is in use by 'B'"), "{refusal}");
    assert_eq!(peers[0].gossip.members().len(), 2);
}

#[tokio::test]
async fn member_can_change_its_address_while_the_old_address_still_reaches_it() {
    // Probe rarely, so that SWIM does not declare the old address dead.
    let slow = |s: &mut Settings| s.probe_interval = Duration::from_secs(600);
    let a = Peer::with("A", slow).await;
    let b = Peer::with("B", slow).await;
    b.join(&a).await.unwrap();
    b.gossip.shutdown().await;
    let public = tokio::net::TcpListener::bind((b.settings.bind.ip(), 0));
    let public = public.await.unwrap();
    let advertise = public.local_addr().unwrap();
    let b = b.restart(|settings| settings.advertise = advertise).await;
    let private = b.settings.bind;
    tokio::spawn(async move {
        while let Ok((mut from, _)) = public.accept().await {
            let mut to = tokio::net::TcpStream::connect(private).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut from, &mut to).await;
        }
    });
    b.join(&a).await.unwrap();
    assert_eq!(a.member(&b).unwrap().addr, advertise);
    assert_eq!(b.gossip.conflicts(), []);
}
