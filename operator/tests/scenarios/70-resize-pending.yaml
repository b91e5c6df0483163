fact: "The next server waits until one has its new resources."
spec: {servers: 3}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process:
        running:
          revision: old
          resize: due
          uptimeSeconds: 60.0
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          lastLogIndex: 100
          term: 2
          numPeers: 2
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1:
      process:
        running:
          revision: old
          resize: {pending: "Deferred: no room"}
          uptimeSeconds: 60.0
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          role: leader
          lastLogIndex: 100
          term: 2
          numPeers: 2
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-2:
      process:
        running:
          revision: old
          resize: due
          uptimeSeconds: 60.0
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          lastLogIndex: 100
          term: 2
          numPeers: 2
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
expect:
  wait:
    resize: {server: demo-server-1, reason: "Deferred: no room"}
says: "is not resized yet: Deferred"
