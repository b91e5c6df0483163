fact: "An agent that repeatedly fails to start stalls the operator."
spec: {servers: 3}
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
        exited:
          failedStarts: 3
          error: "bind 127.0.0.3:8300: address already in use"
      raftData: present
expect:
  stalled:
    startFails: {agent: demo-server-2, times: 3, error: "bind 127.0.0.3:8300: address already in use"}
says: "exited 3 times without responding: bind 127.0.0.3:8300"
