fact: "A voter that the leader cannot reach does not count, whatever it says itself."
spec: {servers: 3}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process: {running: {}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: follower, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-1:
      process: {running: {}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: leader, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
        unhealthy: [demo-server-0]
    demo-server-2:
      process: {running: {}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: follower, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
expect:
  wait: {notReady: {server: demo-server-0, reason: "the leader's autopilot reports it as unhealthy"}}
says: "unhealthy"
