use super::super::versions::Versions;
use super::*;

/// A list on a server, for the tokens with one set of permissions.
struct ServerList {
    id: Uuid,
    versions: Versions,
}

impl ServerList {
    fn new(id: u128, answer: Answer) -> Self {
        Self {
            id: Uuid::from_u128(id),
            versions: Versions::new(answer, 0),
        }
    }

    fn reply(&self, offered: Option<&ListCopy>) -> WatchReply {
        let offered = offered.filter(|copy| copy.version.list == self.id);
        let number = offered.map(|copy| copy.version.number);
        WatchReply {
            version: ListVersion {
                list: self.id,
                number: self.versions.number(),
            },
            update: self.versions.update_from(number),
            index: 1,
            known_leader: true,
            last_contact: Duration::ZERO,
            filtered: false,
        }
    }
}

fn keys(numbers: std::ops::Range<u32>) -> Answer {
    let keys = numbers.map(|number| format!("{number:04}").into());
    Answer::Keys(keys.collect())
}

fn watch(token: u32) -> Watch {
    Watch {
        query: Uuid::nil(),
        token_checksum: token,
    }
}

async fn offer(copies: &Copies, token: u32) -> Option<Arc<ListCopy>> {
    copies.likely_list(watch(token))?.lock().await.clone()
}

/// The answer that a token gets, and whether the server has sent the whole list.
async fn read(copies: &Copies, token: u32, list: &ServerList) -> (Answer, bool) {
    let offered = offer(copies, token).await;
    let reply = list.reply(offered.as_deref());
    let is_whole = matches!(reply.update, ListUpdate::Whole(_));
    let reply = copies.receive(watch(token), offered, reply).await;
    (reply.unwrap().answer, is_whole)
}

#[tokio::test]
async fn each_token_follows_the_copy_that_the_server_names() {
    let copies = Copies::new(|| None);
    let all = ServerList::new(1, keys(0..9));
    let some = ServerList::new(2, keys(0..3));
    assert_eq!(read(&copies, 1, &all).await, (keys(0..9), true));
    assert_eq!(read(&copies, 2, &all).await, (keys(0..9), false));
    assert_eq!(read(&copies, 3, &some).await, (keys(0..3), true));
    assert_eq!(read(&copies, 1, &all).await, (keys(0..9), false));

    // The first token loses permissions.
    assert_eq!(read(&copies, 1, &some).await, (keys(0..3), true));
    assert_eq!(read(&copies, 2, &all).await, (keys(0..9), false));
    assert_eq!(read(&copies, 1, &some).await, (keys(0..3), false));
}

#[tokio::test]
async fn late_reply_gets_its_own_version_and_not_the_newer_copy() {
    let copies = Copies::new(|| None);
    let mut list = ServerList::new(1, keys(0..7));
    read(&copies, 1, &list).await;
    let offered = offer(&copies, 2).await;
    list.versions.push(keys(0..8));
    let late = list.reply(offered.as_deref());

    list.versions.push(keys(0..9));
    assert_eq!(read(&copies, 1, &list).await, (keys(0..9), false));
    let late = copies.receive(watch(2), offered, late).await;
    assert_eq!(late.unwrap().answer, keys(0..8));
    assert_eq!(read(&copies, 1, &list).await, (keys(0..9), false));
}

#[tokio::test]
async fn patches_are_not_applied_to_the_copy_of_another_list() {
    let copies = Copies::new(|| None);
    let list = ServerList::new(1, keys(0..9));
    read(&copies, 1, &list).await;

    let offered = offer(&copies, 2).await;
    let mut reply = list.reply(offered.as_deref());
    reply.version.list = Uuid::from_u128(2);
    assert!(copies.receive(watch(2), offered, reply).await.is_none());
}

#[tokio::test]
async fn list_that_exceeds_the_memory_limit_is_transferred_whole() {
    let copies = Copies::new(|| Some(1 << 20));
    let mut list = ServerList::new(1, keys(0..10));
    read(&copies, 1, &list).await;

    for (rows, is_whole) in [(1000, false), (1001, true), (10, true), (11, false)] {
        list.versions.push(keys(0..rows));
        assert_eq!(read(&copies, 1, &list).await, (keys(0..rows), is_whole));
    }
}
