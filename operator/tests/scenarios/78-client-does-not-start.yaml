fact: "A client that ends again and again stalls the cluster, and the status has the reason."
spec: {servers: 3, clients: 1}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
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
  clients:
    demo-client-0:
      process:
        running: {trouble: "CrashLoopBackOff: Invalid log level"}
expect:
  stalled:
    stuck: {agent: demo-client-0, error: "CrashLoopBackOff: Invalid log level"}
says: "demo-client-0 does not start: CrashLoopBackOff: Invalid log level"
