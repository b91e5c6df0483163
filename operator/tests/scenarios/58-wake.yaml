fact: "A cluster wakes with the servers that it had. Volumes that other servers left are not used yet."
spec: {servers: 5}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  hibernation: {servers: 3}
  servers:
    demo-server-0:
      process:
        running: {}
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
        running: {}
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
        running: {}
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
    demo-server-3:
      process: {exited: {}}
      raftData: present
    demo-server-4:
      process: {exited: {}}
      raftData: present
expect: endHibernation
says: "hibernation has ended"
