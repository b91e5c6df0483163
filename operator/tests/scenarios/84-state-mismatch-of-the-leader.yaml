fact: "A leader whose state differs hands over before its data is moved aside."
spec: {servers: 3, recovery: {moveAside: {server: demo-server-1, token: t}}}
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
        alarms: {state_mismatch.demo-server-1: text}
    demo-server-2:
      process: {running: {}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: follower, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
expect:
  transferLeader: {from: demo-server-1, to: demo-server-0, toId: ""}
says: "transfer the leadership"
